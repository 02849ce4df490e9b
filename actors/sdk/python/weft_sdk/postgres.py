"""Postgres with its own types, through the API of psycopg 3. Parameters are written `%s` or `%(name)s`.

A list is sent as an array. A value in a row has the type of its column, and an exception has the server's `sqlstate`
and `diag`.
"""

import contextlib
import enum
import itertools
import re
import urllib.parse
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

from . import _postgres_errors as errors
from ._options import BY_PROVIDER, refuse, warn_of_ignored
from ._postgres_errors import DatabaseError, Error, IntegrityError
from ._postgres_parameters import Parameters, bound
from ._postgres_session import Result, Session
from ._postgres_statements import split
from ._postgres_values import OIDS, PARSERS, UNKNOWN_OID, Json, Jsonb, parse_rows
from .links import Link

__all__ = ["Connection", "Cursor", "DatabaseError", "Error", "IntegrityError", "IsolationLevel", "Json", "Jsonb"]
__all__ += ["Rollback", "connect"]

RowFactory = Callable[["Cursor"], Callable[[list[Any]], Any]]

# The options of a connection that have their effect. The link replaces the password.
_EFFECTIVE = "autocommit database dbname host message_end password port row_factory user writes_literals".split()
# The values of other options that ask for nothing more than the link does.
_HARMLESS = {"client_encoding": ("utf8", "utf-8"), "sslmode": ("allow", "disable", "prefer")}
_WHOLE_RESULTS = "the host prepares the statements, and returns whole results"


class IsolationLevel(enum.IntEnum):
    READ_UNCOMMITTED = 1
    READ_COMMITTED = 2
    REPEATABLE_READ = 3
    SERIALIZABLE = 4


class Rollback(Exception):
    """Ends the block of `Connection.transaction` with a rollback, and without an error."""


class Column(NamedTuple):
    name: str
    type_code: int
    display_size: None = None
    internal_size: None = None
    precision: None = None
    scale: None = None
    null_ok: None = None


def text_of(query: Any) -> str:
    return query.decode() if isinstance(query, bytes) else query if isinstance(query, str) else query.as_string()


class Cursor:
    arraysize = 1
    # Use RETURNING to get the id of a new row.
    lastrowid = None

    def __init__(self, connection: "Connection", row_factory: RowFactory | None = None) -> None:
        self.connection, self.row_factory = connection, row_factory or connection.row_factory
        self.description: list[Column] | None = None
        self.rowcount, self.statusmessage, self.closed = -1, "", False
        self._rows: Iterator[Any] | None = None

    def execute(self, query: Any, params: Parameters | None = None, **options: object) -> "Cursor":
        warn_of_ignored("psycopg", options, _WHOLE_RESULTS)
        if self.closed or self.connection.closed:
            raise errors.InterfaceError("the cursor or its connection is closed")
        text = text_of(query)
        text, values = (text, []) if params is None else bound(text, params, self.connection._writes_literals)
        statements = split(text)
        if values and len(statements) > 1:
            raise errors.ProgrammingError("a query with parameters can have only one statement")

        self.description, self._rows = None, None
        self.connection._prepare_statement()
        self._receive(self.connection._session.run_all(statements, values))
        return self

    def _receive(self, result: Result) -> None:
        count = (
            "" if result.changed < 0 else f" 0 {result.changed}" if result.verb == "INSERT" else f" {result.changed}"
        )
        self.rowcount, self.statusmessage = result.changed, result.verb + count
        if not (table := result.table):
            return

        columns = zip(table["columns"], table["types"], strict=True)
        self.description = [Column(name, OIDS.get(of_type, UNKNOWN_OID)) for name, of_type in columns]
        try:
            parse_rows(table["rows"], table["types"], self.connection._session.in_own_zone(self.connection._parsers))
        except ValueError as error:
            raise errors.DataError(f"Python cannot hold a value of the result: {error}") from None
        self._rows = map(self.row_factory(self), table["rows"])

    def executemany(self, query: Any, all_params: Iterable[Parameters], *, returning: bool = False) -> None:
        if returning:
            raise errors.NotSupportedError("executemany returns no rows on Weft: call execute for each row")
        self.rowcount = sum(self.execute(query, params).rowcount for params in all_params)

    def __iter__(self) -> Iterator[Any]:
        if self._rows is None:
            raise errors.ProgrammingError("no results to fetch")
        return self._rows

    def fetchone(self) -> Any:
        return next(iter(self), None)

    def fetchmany(self, size: int | None = None) -> list[Any]:
        return list(itertools.islice(self, size or self.arraysize))

    def fetchall(self) -> list[Any]:
        return list(self)

    def setinputsizes(self, *_: object) -> None:
        """The host needs no sizes."""

    setoutputsize = setinputsizes

    def __enter__(self) -> "Cursor":
        return self

    def close(self, *_: object) -> None:
        self.closed = True

    __exit__ = close


def _parsed(conninfo: str) -> dict[str, Any]:
    """Reads an address as a URL, or as `key=value` pairs."""
    if "://" not in conninfo:
        pairs = re.findall(r"(\w+)\s*=\s*(?:'((?:\\.|[^'\\])*)'|(\S*))", conninfo)
        return {key: re.sub(r"\\(.)", r"\1", quoted or plain) for key, quoted, plain in pairs}

    url = urllib.parse.urlsplit(conninfo)
    host, port = re.fullmatch(r"(.*?)(?::(\d+))?", url.netloc.rpartition("@")[2]).groups()  # type: ignore[union-attr]
    names = {"user": url.username or "", "dbname": url.path[1:], "host": host}
    address = {key: urllib.parse.unquote(value) for key, value in names.items()}
    return address | {"port": port} | dict(urllib.parse.parse_qsl(url.query))


class Connection:
    """A `with` block commits at its end, rolls back after an exception, and closes the connection."""

    # The host passes no notices on.
    notices = ()
    _parsers = PARSERS

    def __init__(self, conninfo: str = "", link: Link | None = None, **options: Any) -> None:
        address = _parsed(conninfo or "") | {key: value for key, value in options.items() if value is not None}
        address["dbname"] = address.get("database") or address.get("dbname")
        if address.get("options") or address.get("server_settings"):
            raise errors.NotSupportedError("a connection cannot set `options`: put them into the `url` of the provider")

        others = (name for name in address if name not in _EFFECTIVE)
        ignored = {name: str(address[name]).lower() not in _HARMLESS.get(name, ("false", "0")) for name in others}
        of_tls = {name: is_set for name, is_set in ignored.items() if name.startswith(("ssl", "channel_binding"))}
        refuse("psycopg", of_tls, "the provider decides about TLS: move the option into the provider's `url`")
        warn_of_ignored("psycopg", ignored, BY_PROVIDER)

        self._session = Session(address, link)
        self._session.message_end = options.get("message_end", "")
        self._writes_literals: bool = options.get("writes_literals", False)
        self._savepoints = itertools.count(1)

        self.autocommit: bool = options.get("autocommit", False)
        self.row_factory: RowFactory = options.get("row_factory") or (lambda _: tuple)
        self.isolation_level: Any = None
        self.read_only: bool | None = None
        self.closed = False

    def __setattr__(self, name: str, value: Any) -> None:
        is_mode = name in ("autocommit", "isolation_level", "read_only")
        if is_mode and self._session.is_in_transaction and value != getattr(self, name):
            raise errors.ProgrammingError(f"{name} cannot change within a transaction: commit or roll back first")
        if name in ("deferrable", "prepare_threshold", "prepared_max"):
            warn_of_ignored("psycopg", {name: value}, "the host begins the transactions, and prepares the statements")
        super().__setattr__(name, value)

    def _level(self) -> str | None:
        return self.isolation_level and IsolationLevel(self.isolation_level).name

    def _modes(self) -> str:
        modes = [f"ISOLATION LEVEL {level}".replace("_", " ")] if (level := self._level()) else []
        return ", ".join(modes + ["READ ONLY"] * bool(self.read_only))

    def _prepare_statement(self) -> None:
        if not self.autocommit and not self._session.is_in_transaction:
            self._session.begin(self._modes())

    def _end_reads(self) -> None:
        self._session.end_reads()

    def _keep_jobs(self) -> None:
        self._session.keep_jobs()

    def begin(self) -> None:
        """Begins the transaction before its first statement, so that durable calls are part of it."""
        if not self._session.is_in_transaction:
            self._session.begin(self._modes())
        self._session.end_reads()

    def cursor(self, name: str = "", *, row_factory: RowFactory | None = None, **options: object) -> Cursor:
        """A named cursor reads its whole result at once too."""
        warn_of_ignored("psycopg", options, _WHOLE_RESULTS)
        return Cursor(self, row_factory)

    def execute(self, query: Any, params: Parameters | None = None, **options: object) -> Cursor:
        return self.cursor().execute(query, params, **options)

    def commit(self) -> None:
        """Fails if a statement of the transaction has failed."""
        if self.closed:
            raise errors.InterfaceError("connection already closed")
        self._session.end(commits=True)

    def rollback(self) -> None:
        self._session.end(commits=False)

    @contextlib.contextmanager
    def transaction(self, savepoint_name: str | None = None, force_rollback: bool = False) -> Iterator[None]:
        """The block is a transaction, or a savepoint within an open transaction."""
        own_name = '"' + savepoint_name.replace('"', '""') + '"' if savepoint_name else None
        name = (own_name or f"weft_{next(self._savepoints)}") if self._session.is_in_transaction else None
        keep, undo = f"RELEASE {name}", f"ROLLBACK TO {name}; RELEASE {name}"
        if name:
            self.execute(f"SAVEPOINT {name}")
        else:
            keep, undo = "COMMIT", "ROLLBACK"
            self.begin()

        try:
            yield
        except BaseException as error:
            self._session.run_all(split(undo), [])
            if not isinstance(error, Rollback):
                raise
        else:
            self._session.run_all(split(undo if force_rollback else keep), [])

    def close(self) -> None:
        self._keep_jobs()
        self.rollback()
        self.closed = True

    def __class_getitem__(cls, _: object) -> type:
        return cls

    def __enter__(self) -> "Connection":
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        try:
            if kind is None and not self.closed:
                self.commit()
        finally:
            self.close()


def connect(conninfo: str = "", *, link: Link | None = None, **options: Any) -> Connection:
    """Returns a connection, whose first statement begins a transaction unless `autocommit` is set.

    The link decides about the server and the login. If `conninfo` names another database or user, statements fail.
    """
    return Connection(conninfo, link, **options)
