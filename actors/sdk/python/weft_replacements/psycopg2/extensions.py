"""The connections and cursors of psycopg2, where they differ from those of psycopg 3."""

from typing import Any

from psycopg.rows import tuple_row

from weft_sdk import postgres
from weft_sdk._postgres_values import PARSERS

ISOLATION_LEVEL_AUTOCOMMIT, ISOLATION_LEVEL_DEFAULT = 0, None
ISOLATION_LEVEL_READ_COMMITTED, ISOLATION_LEVEL_REPEATABLE_READ, ISOLATION_LEVEL_SERIALIZABLE = 1, 2, 3
ISOLATION_LEVEL_READ_UNCOMMITTED = 4
_LEVELS = [None, "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE", "READ UNCOMMITTED"]

# These types stay strings, unless the app has called `extras.register_uuid`.
parsers = {name: parse for name, parse in PARSERS.items() if name not in ("cidr", "inet", "uuid")}


class cursor(postgres.Cursor):
    make_rows = staticmethod(tuple_row)

    def __init__(self, connection: postgres.Connection) -> None:
        super().__init__(connection, self.make_rows)

    def execute(self, query: Any, vars: Any = None, **_: object) -> Any:  # type: ignore[override]
        # Unlike psycopg 3, this package takes empty parameters for none.
        super().execute(query, vars or None)

    def executemany(self, query: Any, all_params: Any, **_: object) -> None:
        self.rowcount = sum(postgres.Cursor.execute(self, query, params).rowcount for params in all_params)


class connection(postgres.Connection):
    """A `with` block is a transaction, and leaves the connection open."""

    _parsers = parsers

    def __init__(self, dsn: str, cursor_factory: type[cursor] | None = None, **options: Any) -> None:
        super().__init__(dsn, message_end="\n", **options)
        self.cursor_factory = cursor_factory or cursor

    def _level(self) -> str | None:
        level = self.isolation_level
        name = _LEVELS[level] if isinstance(level, int) else level and level.upper()
        if name not in (*_LEVELS, "DEFAULT"):
            raise ValueError(f"bad value for isolation_level: {level!r}")
        return None if name == "DEFAULT" else name

    def cursor(self, name: str = "", cursor_factory: Any = None, **_: Any) -> postgres.Cursor:
        return (cursor_factory or self.cursor_factory)(self)

    def set_isolation_level(self, level: int | None) -> None:
        self.rollback()
        self.autocommit, self.isolation_level = level == ISOLATION_LEVEL_AUTOCOMMIT, level

    def set_session(self, isolation_level: Any = None, readonly: Any = None, autocommit: Any = None) -> None:
        given = {"isolation_level": isolation_level, "read_only": readonly, "autocommit": autocommit}
        vars(self).update({name: value for name, value in given.items() if value is not None})

    def __enter__(self) -> "connection":
        self.begin()
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        (self.commit if kind is None else self.rollback)()
