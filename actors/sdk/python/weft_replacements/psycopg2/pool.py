"""The pools of psycopg2. The host keeps the connections, so a pool only creates handles."""

from typing import Any

from weft_sdk.postgres import Error

from . import connect, extensions


class PoolError(Error):
    """The host makes a statement wait for a connection, so no pool raises this error."""


class SimpleConnectionPool:
    def __init__(self, minconn: int, maxconn: int, *args: Any, **options: Any) -> None:
        self._args, self._options = args, options

    def getconn(self, key: object = None) -> extensions.connection:
        return connect(*self._args, **self._options)

    def putconn(self, connection: extensions.connection, key: object = None, close: bool = False) -> None:
        connection.close()

    def closeall(self) -> None:
        """An invocation that ends gives up its connections."""


ThreadedConnectionPool = SimpleConnectionPool
