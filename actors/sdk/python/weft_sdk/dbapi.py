"""SQL databases through Python's DB-API 2.0 (PEP 249). Parameters are written `?`, or `$1`, `$2` and so on."""

import datetime
import itertools
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any

from . import config, sql
from ._host import T
from ._implicit import Reads, has_changed_postgres
from .errors import StoreError

if TYPE_CHECKING:
    from .links import Link

apilevel = "2.0"
threadsafety = 1
paramstyle = "qmark"

Binary = bytes
Date = datetime.date
Time = datetime.time
Timestamp = datetime.datetime


class Warning(Exception): ...


class Error(StoreError): ...


class InterfaceError(Error): ...


class DatabaseError(Error): ...


class DataError(DatabaseError): ...


class IntegrityError(DatabaseError): ...


class InternalError(DatabaseError): ...


class NotSupportedError(DatabaseError): ...


class OperationalError(DatabaseError): ...


class ProgrammingError(DatabaseError): ...


_ERRORS = {"constraint": IntegrityError, "syntax": ProgrammingError, "denied": ProgrammingError, "too-large": DataError}
# Strings, quoted names and comments, in which `?` and keywords mean nothing.
_QUOTED = r"""(?<!\w)[eE]'(?:\\.|''|[^'\\])*'|'[^']*'|"[^"]*"|`[^`]*`|--[^\n]*|/\*.*?\*/|\$([a-zA-Z_]*)\$.*?\$\1\$"""
_QUOTED_OR_MARK = re.compile(_QUOTED + r"|\?", re.DOTALL)
_QUOTED_ONLY = re.compile(_QUOTED, re.DOTALL)
_READS = re.compile(r"[\s(]*(select|values|show|explain|pragma|table|with)\b", re.IGNORECASE)
_WRITES = re.compile(r"\b(insert|update|delete|merge)\b(?!\s*\()", re.IGNORECASE)
_RETURNS = re.compile(r"\breturning\b|\bfor (no key )?update\b", re.IGNORECASE)
_NUMBERED = re.compile(r"\$\d")


def _translated(action: Callable[[], T]) -> T:
    try:
        return action()
    except StoreError as error:
        raise _ERRORS.get(error.code, OperationalError)(str(error), error.code, error.constraint) from None


class Connection:
    """A `with` block is a transaction, which commits at the end of the block and rolls back after an exception."""

    def __init__(self, link: "Link | None", autocommit: bool, begins_at_write: bool) -> None:
        self.autocommit = autocommit
        self.isolation: str | None = None
        """The level of later transactions, as in `sql.transaction`."""
        self._begins_at_write = begins_at_write
        self._database = sql.open(link)
        self._transaction: sql.Transaction | None = None
        self._reads: Reads | None = None
        self._has_written = False
        self._link = link

    def _has_changes(self) -> bool:
        name = f"#{self._link.name}" if self._link and self._link.name != "default" else ""
        if self._transaction and config.get(f"weft.link.sql-backend{name}") == "postgres":
            return has_changed_postgres(self._transaction)
        return self._has_written

    def _end_reads(self) -> None:
        if self._reads:
            self._reads.end()

    def _keep_jobs(self) -> None:
        if self._reads:
            self._reads.keep_jobs()

    def _target(self, writes: bool) -> sql.Statements:
        if self._transaction is None and not self.autocommit and (writes or not self._begins_at_write):
            self._transaction = self._database.transaction(isolation=self.isolation)
            self._reads, self._has_written = Reads(self.commit, self._has_changes), False
        self._has_written |= writes
        return self._transaction or self._database

    def begin(self) -> None:
        """Begins the transaction before its first statement, so that durable calls are part of it."""
        _translated(lambda: self._target(writes=True))
        self._end_reads()

    def cursor(self) -> "Cursor":
        return Cursor(self)

    def execute(self, statement: str, params: Sequence[sql.Parameter] = ()) -> "Cursor":
        return self.cursor().execute(statement, params)

    def commit(self) -> None:
        self._end_reads()
        transaction, self._transaction = self._transaction, None
        if transaction:
            _translated(transaction.commit)

    def rollback(self) -> None:
        self._end_reads()
        transaction, self._transaction = self._transaction, None
        if transaction:
            transaction.rollback()

    def close(self) -> None:
        self._keep_jobs()
        self.rollback()

    def __enter__(self) -> "Connection":
        self.begin()
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        (self.commit if kind is None else self.rollback)()


class Cursor:
    arraysize = 1
    # Use RETURNING to get the id of a new row.
    lastrowid = None

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.description: list[tuple[Any, ...]] | None = None
        self.rowcount = -1
        self._rows: Iterator[tuple[Any, ...]] = iter(())

    def execute(self, statement: str, params: Sequence[sql.Parameter] = ()) -> "Cursor":
        code = _QUOTED_ONLY.sub(" ", statement)
        # In a statement with numbered parameters, or without parameters, `?` is an operator of Postgres.
        if params and not _NUMBERED.search(code):
            numbers = itertools.count(1)
            statement = _QUOTED_OR_MARK.sub(
                lambda found: f"${next(numbers)}" if found[0] == "?" else found[0], statement
            )
        writes = not _READS.match(code) or bool(_WRITES.search(code))
        target = _translated(lambda: self.connection._target(writes))
        self.close()
        if writes and not _RETURNS.search(code):
            self.rowcount = _translated(lambda: target.execute(statement, params))
        else:
            columns, rows = _translated(lambda: target.table(statement, params))
            self.description = [(column, *[None] * 6) for column in columns]
            self.rowcount, self._rows = len(rows), iter(rows)
        return self

    def executemany(self, statement: str, all_params: Iterable[Sequence[sql.Parameter]]) -> "Cursor":
        self.rowcount = sum(self.execute(statement, params).rowcount for params in all_params)
        return self

    def fetchone(self) -> tuple[Any, ...] | None:
        return next(self._rows, None)

    def fetchmany(self, size: int | None = None) -> list[tuple[Any, ...]]:
        return list(itertools.islice(self._rows, self.arraysize if size is None else size))

    def fetchall(self) -> list[tuple[Any, ...]]:
        return list(self._rows)

    def __iter__(self) -> Iterator[tuple[Any, ...]]:
        return self._rows

    def setinputsizes(self, *_: object) -> None:
        """The host needs no sizes."""

    setoutputsize = setinputsizes

    def __enter__(self) -> "Cursor":
        return self

    def close(self, *_: object) -> None:
        self.description, self.rowcount, self._rows = None, -1, iter(())

    __exit__ = close


def connect(link: "Link | None" = None, *, autocommit: bool = False, begins_at_write: bool = False) -> Connection:
    """Returns a connection, whose first statement begins a transaction.

    With `begins_at_write`, only a statement that writes begins a transaction, as in the module sqlite3. That lets
    reads on SQLite run beside each other, because SQLite runs one transaction at a time.
    """
    return Connection(link, autocommit, begins_at_write)
