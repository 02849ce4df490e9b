"""Dialects for SQLAlchemy 2. After this module is imported, `sqlite+weft://` and `postgresql+weft://` are valid URLs.

An engine uses the dialect of the database that its link leads to. The dialect in the URL applies only in top-level
code, and if the host does not name the backend.

A named link is the URL's database, as in `sqlite+weft:///reports`. The app must then also import `weft_sdk.links`.
"""

import contextlib
import datetime
import decimal
import importlib
import re
from collections.abc import Callable
from typing import Any

import sqlalchemy
from sqlalchemy import event, orm
from sqlalchemy.dialects import registry
from sqlalchemy.dialects.postgresql import INTERVAL
from sqlalchemy.dialects.postgresql.base import PGDialect
from sqlalchemy.dialects.sqlite.base import SQLiteDialect
from sqlalchemy.engine.default import DefaultDialect
from sqlalchemy.pool import NullPool
from sqlalchemy.sql.compiler import InsertmanyvaluesSentinelOpts

from . import _host, _postgres_values, _sqlalchemy_jobs, config, dbapi  # noqa: F401

_has_connected = False


def _backend_of(link_name: str | None) -> str | None:
    # The link may lead to another database later, so a state that requests share must not depend on it. Each request
    # repeats a start-up that uses the database.
    if _host.is_starting and not _has_connected:
        return None
    return config.get("weft.link.sql-backend" + (f"#{link_name}" if link_name not in (None, "default") else ""))


class _Dialect(DefaultDialect):
    driver = "weft"
    default_paramstyle = "numeric_dollar"
    postfetch_lastrowid = False
    supports_statement_cache = True
    begins_at_write = False

    def __init__(self, **options: Any) -> None:
        options["paramstyle"] = self.default_paramstyle
        super().__init__(**options)
        self._options = options
        self._link_name: str | None = None
        # The dialects for the same URL, by the name of their backend.
        self._twins: dict[str | None, _Dialect] = {}

    @classmethod
    def engine_created(cls, engine: sqlalchemy.Engine) -> None:
        """Prepares the other dialect during the build, so that requests need not."""
        own = vars(engine)["dialect"]
        for backend, kind in (("sqlite", Sqlite), ("postgres", _PostgresAfterSqlite if cls is Sqlite else Postgres)):
            own._twins[backend] = own if kind is cls else kind(**own._options)

    @property
    def of_link(self) -> "_Dialect":
        return self._twins.get(_backend_of(self._link_name), self)

    @classmethod
    def import_dbapi(cls) -> Any:
        return _Module

    @classmethod
    def get_pool_class(cls, url: sqlalchemy.URL) -> Any:
        return NullPool

    def create_connect_args(self, url: sqlalchemy.URL) -> Any:
        name = url.database and url.database != ":memory:" and url.database
        link = importlib.import_module("weft_sdk.links").Link(name) if name else None
        self._link_name = name or None
        return [link], {}

    def connect(self, *args: Any, **options: Any) -> Any:
        return dbapi.connect(*args, **{"begins_at_write": self.of_link.begins_at_write, **options})

    def initialize(self, connection: Any) -> None:
        """Asks the database nothing, because every request would ask again."""

    def get_isolation_level_values(self, dbapi_connection: Any) -> Any:
        return ["AUTOCOMMIT", "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"]

    def set_isolation_level(self, dbapi_connection: Any, level: Any) -> None:
        dbapi_connection.autocommit = level == "AUTOCOMMIT"
        dbapi_connection.isolation = None if level == "AUTOCOMMIT" else level.lower().replace(" ", "-")

    def reset_isolation_level(self, dbapi_connection: Any) -> None:
        dbapi_connection.autocommit, dbapi_connection.isolation = False, None


# SQLite's dialect chooses its features by this version.
_Module = type("dbapi", (), {**vars(dbapi), "sqlite_version_info": (3, 45, 0), "connect": staticmethod(dbapi.connect)})


class Sqlite(_Dialect, SQLiteDialect):
    supports_statement_cache = True
    begins_at_write = True
    server_version_info = (3, 45, 0)
    default_schema_name = "main"


def _parsed(base: Any, parse: Callable[[str], Any]) -> Any:
    """Returns a type that parses the text in which the host returns the values of `base`."""

    def result_processor(*_: object) -> Callable[[Any], Any]:
        return lambda value: None if value is None else parse(value)

    return type(base.__name__, (base,), {"result_processor": result_processor})


def _number(base: Any) -> Any:
    """Like `_parsed`, for a type whose values are decimals or floats, as the column chooses."""

    def result_processor(self: Any, *_: object) -> Callable[[Any], Any]:
        convert = (lambda value: decimal.Decimal(str(value))) if self.asdecimal else float
        return lambda value: None if value is None else convert(value)

    return type(base.__name__, (base,), {"bind_processor": lambda *_: None, "result_processor": result_processor})


_EPOCH = datetime.datetime(1970, 1, 1)


def _interval_of(text: str) -> datetime.timedelta:
    """Reads an interval of Postgres, or a time after 1970, which is how SQLAlchemy stores an interval on SQLite."""
    if re.match(r"\d{4}-", text):
        return datetime.datetime.fromisoformat(text).replace(tzinfo=None) - _EPOCH
    return _postgres_values.interval_of(text)


def _interval(base: Any, write: Callable[[datetime.timedelta], object]) -> Any:
    """Like `_parsed`, for a type whose values are intervals."""

    def bind_processor(*_: object) -> Callable[[Any], Any]:
        return lambda value: write(value) if isinstance(value, datetime.timedelta) else value

    return type(base.__name__, (_parsed(base, _interval_of),), {"bind_processor": bind_processor})


_IntervalAsTime = _interval(sqlalchemy.Interval, lambda value: _EPOCH + value)
_NativeInterval = _interval(
    INTERVAL, lambda value: f"{value.days} days {value.seconds}.{value.microseconds:06} seconds"
)
# The methods of `INTERVAL` would choose SQLAlchemy's own classes, which convert nothing.
_NativeInterval.adapt_emulated_to_native = lambda interval, **_: _NativeInterval(precision=interval.second_precision)
_NativeInterval.adapt_native_to_emulated = lambda _interval, **_: _IntervalAsTime(native=False)


class Postgres(_Dialect, PGDialect):
    supports_statement_cache = True
    supports_native_uuid = False
    server_version_info = (14, 0)
    default_schema_name = "public"
    _backslash_escapes = False
    colspecs = {
        **PGDialect.colspecs,
        sqlalchemy.DateTime: _parsed(sqlalchemy.DateTime, datetime.datetime.fromisoformat),
        sqlalchemy.Date: _parsed(sqlalchemy.Date, datetime.date.fromisoformat),
        sqlalchemy.Time: _parsed(sqlalchemy.Time, datetime.time.fromisoformat),
        sqlalchemy.Numeric: _number(sqlalchemy.Numeric),
        sqlalchemy.Float: _number(sqlalchemy.Float),
        sqlalchemy.Interval: _NativeInterval,
        INTERVAL: _NativeInterval,
    }


class _PostgresAfterSqlite(Postgres):
    """The dialect of an engine for SQLite whose link leads to Postgres.

    A copy keeps the types of the columns, so UUIDs, enums and intervals keep the forms that they have on SQLite.
    """

    supports_statement_cache = True
    supports_native_enum = False
    # This form of `INSERT` would cast each value to the native type of Postgres.
    insertmanyvalues_implicit_sentinel = InsertmanyvaluesSentinelOpts.NOT_SUPPORTED
    colspecs = {
        **Postgres.colspecs,
        sqlalchemy.Enum: sqlalchemy.Enum,
        sqlalchemy.Interval: _IntervalAsTime,
        sqlalchemy.Uuid: sqlalchemy.Uuid,
    }


def _begin(connection: sqlalchemy.Connection) -> None:
    """Begins the host's transaction now. SQLAlchemy waits for a statement, which would leave earlier jobs outside."""
    raw = connection.connection.dbapi_connection if isinstance(connection.dialect, _Dialect) else None
    if isinstance(raw, dbapi.Connection):
        try:
            raw.begin()
        except dbapi.Error as error:
            raise sqlalchemy.exc.DBAPIError.instance("BEGIN", None, error, dbapi.Error) from error


@event.listens_for(orm.Session, "after_transaction_create")
def _begin_session(session: orm.Session, transaction: orm.SessionTransaction) -> None:
    if transaction.origin is orm.SessionTransactionOrigin.BEGIN:
        # A session with several engines has no connection before its first statement.
        with contextlib.suppress(sqlalchemy.exc.UnboundExecutionError):
            if isinstance(session.get_bind().dialect, _Dialect):
                _begin(session.connection())


def _enter(transaction: sqlalchemy.RootTransaction) -> sqlalchemy.RootTransaction:
    _begin(transaction.connection)
    return sqlalchemy.Transaction.__enter__(transaction)


def _connect(engine: sqlalchemy.Engine) -> sqlalchemy.Connection:
    global _has_connected
    _has_connected |= isinstance(vars(engine)["dialect"], _Dialect)
    return _real_connect(engine)


_real_connect = sqlalchemy.Engine.connect
sqlalchemy.Engine.connect = _connect  # type: ignore[method-assign, assignment]


def _dialect_of(engine: sqlalchemy.Engine) -> Any:
    declared = vars(engine)["dialect"]
    return declared.of_link if isinstance(declared, _Dialect) else declared


# An engine is usually created during the build, before its link is known.
sqlalchemy.Engine.dialect = property(_dialect_of, lambda engine, dialect: vars(engine).update(dialect=dialect))  # type: ignore[assignment]
# No event distinguishes a `with` block from the transaction that a connection begins automatically for a read.
sqlalchemy.RootTransaction.__enter__ = _enter  # type: ignore[method-assign, assignment]

registry.register("sqlite.weft", __name__, "Sqlite")
registry.register("postgresql.weft", __name__, "Postgres")
