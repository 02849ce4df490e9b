"""Keeps the jobs of a session that is closed after it has only read. A driver cannot tell `close` from `rollback`."""

from sqlalchemy.engine.base import RootTransaction

_real_close = RootTransaction.close


def _close(transaction: RootTransaction) -> None:
    connection = transaction.connection
    try:
        if transaction.is_active and not connection.closed and not connection.invalidated:
            getattr(connection.connection.dbapi_connection, "_keep_jobs", lambda: None)()
    finally:
        _real_close(transaction)


RootTransaction.close = _close  # type: ignore[method-assign, assignment]
