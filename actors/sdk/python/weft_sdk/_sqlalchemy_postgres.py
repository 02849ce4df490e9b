"""Makes SQLAlchemy's usual addresses for Postgres use the SQL link, whichever driver they name."""

import importlib
from typing import Any

from sqlalchemy.dialects import registry
from sqlalchemy.dialects.postgresql.psycopg2 import PGDialect_psycopg2
from sqlalchemy.pool import NullPool

from . import _sqlalchemy_jobs, postgres  # noqa: F401
from ._options import BY_PROVIDER, warn_of_ignored

DRIVERS = ["", ".asyncpg", ".pg8000", ".psycopg", ".psycopg2", ".psycopg_async"]


class _Pool(NullPool):
    """The host keeps the connections, so the options for the size of a pool have no effect."""

    def __init__(
        self,
        creator: Any,
        pool_size: int = 0,
        max_overflow: int = 0,
        timeout: float = 0,
        use_lifo: bool = False,
        **more: Any,
    ) -> None:
        sizes = {"pool_size": pool_size, "max_overflow": max_overflow, "pool_timeout": timeout}
        warn_of_ignored("SQLAlchemy", sizes | {"pool_use_lifo": use_lifo}, BY_PROVIDER)
        super().__init__(creator, **more)


class Dialect(PGDialect_psycopg2):
    supports_statement_cache = True
    supports_server_side_cursors = False
    server_version_info = (14, 0)
    default_schema_name = "public"
    _backslash_escapes = False
    # A host accepts 16 MiB of parameters in a statement. With SQLAlchemy's defaults, 1,000 rows of 20 KB exceed that.
    insertmanyvalues_page_size = 500
    insertmanyvalues_max_parameters = 2000

    def __init__(self, **options: Any) -> None:
        super().__init__(**{**options, "use_native_hstore": False})  # type: ignore[no-untyped-call]

    @classmethod
    def import_dbapi(cls) -> Any:
        return importlib.import_module("psycopg2")

    @classmethod
    def get_pool_class(cls, url: Any) -> Any:
        return _Pool

    @classmethod
    def get_async_dialect_cls(cls, url: Any) -> Any:
        return AsyncDialect

    def create_connect_args(self, url: Any) -> Any:
        args, options = super().create_connect_args(url)  # type: ignore[no-untyped-call]
        is_psycopg2 = url.drivername in ("postgresql", "postgresql+psycopg2")
        # This dialect writes its statements for psycopg2, so they have no casts.
        return args, {**options, "message_end": "\n" * is_psycopg2, "writes_literals": True}

    def connect(self, *args: Any, **options: Any) -> Any:
        return postgres.connect(*args, **options)

    def initialize(self, connection: Any) -> None:
        """Asks the database nothing, because every request would ask again."""

    def on_connect(self) -> None:
        """The connection knows all types already."""

    def do_ping(self, dbapi_connection: Any) -> bool:
        """The host checks its own connections."""
        return True

    def do_executemany(self, cursor: Any, statement: str, parameters: Any, context: Any = None) -> None:
        cursor.executemany(statement, parameters)

    def is_disconnect(self, *_: Any) -> bool:
        return False

    def set_isolation_level(self, dbapi_connection: Any, level: Any) -> None:
        dbapi_connection.autocommit = level == "AUTOCOMMIT"
        dbapi_connection.isolation_level = postgres.IsolationLevel.__members__.get(str(level).replace(" ", "_"))

    def reset_isolation_level(self, dbapi_connection: Any) -> None:
        self.set_isolation_level(dbapi_connection, self._on_connect_isolation_level)

    def set_readonly(self, connection: Any, value: bool) -> None:
        connection.read_only = value

    def get_readonly(self, connection: Any) -> bool:
        return bool(connection.read_only)


class _AsyncCursor(postgres.Cursor):
    async def _async_soft_close(self) -> None:
        """SQLAlchemy calls this method after each statement. The cursor has all of its rows already."""


class _AsyncConnection(postgres.Connection):
    def cursor(self, *_: Any, **options: Any) -> postgres.Cursor:
        return _AsyncCursor(self)


class AsyncDialect(Dialect):
    supports_statement_cache = True
    is_async = True

    def connect(self, *args: Any, **options: Any) -> Any:
        return _AsyncConnection(*args, **options)


for _driver in DRIVERS:
    registry.register(f"postgresql{_driver}", __name__, "Dialect")
# The first connection would import this module in each request.
Dialect.import_dbapi()
