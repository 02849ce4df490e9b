"""Keeps the jobs of a session that has only read. SQLAlchemy also rolls back when it releases a connection."""

from typing import Any

from sqlalchemy.engine.base import RootTransaction
from sqlalchemy.engine.default import DefaultDialect

_real_rollback = RootTransaction.rollback


def _rollback(transaction: RootTransaction) -> None:
    """The program has asked for this rollback, so it discards the jobs."""
    connection = transaction.connection
    if transaction.is_active and not connection.closed and not connection.invalidated:
        getattr(connection.connection.dbapi_connection, "_end_reads", lambda: None)()
    _real_rollback(transaction)


def _release(_: DefaultDialect, dbapi_connection: Any) -> None:
    getattr(dbapi_connection, "_keep_jobs", lambda: None)()
    dbapi_connection.rollback()


RootTransaction.rollback = _rollback  # type: ignore[method-assign, assignment]
DefaultDialect.do_rollback = _release  # type: ignore[method-assign]
