"""Replaces the package psycopg 3 with `weft_sdk.postgres`."""

import contextlib
from collections.abc import AsyncIterator
from typing import Any

from weft_sdk._postgres_errors import OF_DBAPI
from weft_sdk.postgres import Column, Connection, Cursor, IsolationLevel, Rollback, connect

from . import errors, rows, sql

__all__ = ["AsyncConnection", "AsyncCursor", "Column", "Connection", "Cursor", "IsolationLevel", "Rollback"]
__all__ += ["connect", "errors", "rows", "sql"]
__version__ = "3.2.0"

apilevel, threadsafety, paramstyle = "2.0", 2, "pyformat"
Binary = bytes
globals().update(OF_DBAPI)
Connection.connect = staticmethod(connect)  # type: ignore[attr-defined]


class _Async:
    """Gives an object of `weft_sdk.postgres` the methods of psycopg's async API. Each of them blocks."""

    _AWAITED: tuple[str, ...] = ()

    def __init__(self, inner: Any) -> None:
        vars(self)["_inner"] = inner

    def __getattr__(self, name: str) -> Any:
        member = getattr(self._inner, name)

        async def awaited(*args: Any, **options: Any) -> Any:
            result = member(*args, **options)
            return AsyncCursor(result) if isinstance(result, Cursor) else result

        return awaited if name in self._AWAITED else member

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(self._inner, name, value)

    def __class_getitem__(cls, _: object) -> type:
        return cls

    async def __aenter__(self) -> Any:
        return self

    async def __aexit__(self, *failure: object) -> None:
        self._inner.__exit__(*failure)


class AsyncCursor(_Async):
    _AWAITED = ("execute", "executemany", "fetchone", "fetchmany", "fetchall", "close")

    async def __aiter__(self) -> AsyncIterator[Any]:
        for row in self._inner:
            yield row


class AsyncConnection(_Async):
    _AWAITED = ("execute", "commit", "rollback", "close")

    @classmethod
    async def connect(cls, conninfo: str = "", **options: Any) -> "AsyncConnection":
        return cls(connect(conninfo, **options))

    def cursor(self, *args: Any, **options: Any) -> AsyncCursor:
        return AsyncCursor(self._inner.cursor(*args, **options))

    async def set_autocommit(self, value: bool) -> None:
        self.autocommit = value

    async def set_isolation_level(self, value: IsolationLevel | None) -> None:
        self.isolation_level = value

    @contextlib.asynccontextmanager
    async def transaction(self, *args: Any, **options: Any) -> AsyncIterator[None]:
        with self._inner.transaction(*args, **options):
            yield
