"""The exceptions of psycopg, with the server's own code and details."""

import re
from typing import Any, NamedTuple

from wit_world.imports import sql_server_errors

from .errors import StoreError


class Diagnostic(NamedTuple):
    """The fields of an error of Postgres. They can quote the values of rows."""

    sqlstate: str | None = None
    message_primary: str | None = None
    message_detail: str | None = None
    message_hint: str | None = None
    schema_name: str | None = None
    table_name: str | None = None
    column_name: str | None = None
    constraint_name: str | None = None
    severity: str = "ERROR"


class Warning(Exception): ...


class Error(Exception):
    sqlstate: str | None = None
    diag = Diagnostic()

    @property
    def pgcode(self) -> str | None:
        return self.sqlstate

    @property
    def pgerror(self) -> str:
        return f"ERROR:  {self}"


class InterfaceError(Error): ...


class DatabaseError(Error): ...


class DataError(DatabaseError): ...


class IntegrityError(DatabaseError): ...


class InternalError(DatabaseError): ...


class NotSupportedError(DatabaseError): ...


class OperationalError(DatabaseError): ...


class ProgrammingError(DatabaseError): ...


class TransactionRollbackError(OperationalError): ...


# The DB-API's exception for each class of codes.
_BASES: list[tuple[str, type[Error]]] = [
    ("0A", NotSupportedError),
    ("22", DataError),
    ("23", IntegrityError),
    ("2[01]|3[DF]|4[24]|P0", ProgrammingError),
    ("40", TransactionRollbackError),
    ("08|2[78F]|3[89B]|5|F0|HV", OperationalError),
    ("2[45BD]|XX", InternalError),
]
_NAMES = """0A000 FeatureNotSupported 21000 CardinalityViolation 22001 StringDataRightTruncation
    22003 NumericValueOutOfRange 22007 InvalidDatetimeFormat 22008 DatetimeFieldOverflow 22012 DivisionByZero
    22023 InvalidParameterValue 22P02 InvalidTextRepresentation 23001 RestrictViolation 23502 NotNullViolation
    23503 ForeignKeyViolation 23505 UniqueViolation 23514 CheckViolation 23P01 ExclusionViolation
    25006 ReadOnlySqlTransaction 25P01 NoActiveSqlTransaction 25P02 InFailedSqlTransaction
    3B001 InvalidSavepointSpecification 40001 SerializationFailure 40P01 DeadlockDetected 42501 InsufficientPrivilege
    42601 SyntaxError 42701 DuplicateColumn 42702 AmbiguousColumn 42703 UndefinedColumn 42704 UndefinedObject
    42710 DuplicateObject 42804 DatatypeMismatch 42883 UndefinedFunction 42P01 UndefinedTable 42P07 DuplicateTable
    55P03 LockNotAvailable 57014 QueryCanceled P0001 RaiseException""".split()
# The codes for failures that the host reports itself.
_OF_KIND = {"busy": "40001", "deadline-exceeded": "57014", "denied": "42501", "syntax": "42601", "too-large": "54000"}
_OF_KIND |= {"unavailable": "08006", "may-have-committed": "08007"}


def _base_of(code: str) -> type[Error]:
    return next((base for classes, base in _BASES if re.match(classes, code)), DatabaseError)


_BY_CODE: dict[str, type[Error]] = {
    code: type(name, (_base_of(code),), {"sqlstate": code})
    for code, name in zip(_NAMES[::2], _NAMES[1::2], strict=True)
}
OF_DBAPI = {name: kind for name, kind in list(globals().items()) if isinstance(kind, type) and issubclass(kind, Error)}
OF_DBAPI["Warning"] = Warning  # type: ignore[assignment]
BY_NAME: dict[str, Any] = {kind.__name__: kind for kind in _BY_CODE.values()}


def lookup(code: str) -> type[Error]:
    """Returns the exception for a SQLSTATE."""
    return _BY_CODE.get(code) or _base_of(code)


def converted(error: StoreError, message_end: str = "") -> Error:
    """Call it before any other function of the host."""
    # The server may have described an earlier attempt.
    is_current = error.code not in ("unavailable", "may-have-committed")
    server = sql_server_errors.last_failure(0) if is_current else None
    if server:
        names = (server.schema, server.table, server.column, server.constraint)
        diag = Diagnostic(server.code, server.message, server.detail, server.hint, *names)
    else:
        diag = Diagnostic(_OF_KIND.get(error.code), str(error))

    lines = [("", diag.message_primary), ("DETAIL:  ", diag.message_detail), ("HINT:  ", diag.message_hint)]
    exception = lookup(diag.sqlstate or "")("\n".join(label + text for label, text in lines if text) + message_end)
    # SQLAlchemy's messages name the module, and only psycopg2 has an end of the message.
    type(exception).__module__ = "psycopg2.errors" if message_end else "psycopg.errors"
    exception.sqlstate, exception.diag = diag.sqlstate, diag
    return exception
