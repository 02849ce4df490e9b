"""Keeps the jobs of a transaction that a driver has begun only for reads.

Programs do not commit after a read, so such a transaction ends with a rollback that nobody has asked for.
"""

import sys
from collections.abc import Callable

from . import _host, sql
from .errors import StoreError

# The text of a statement does not show whether its functions write, but the locks of its transaction do.
_CHANGED = """SELECT 1 FROM pg_locks LEFT JOIN pg_class ON pg_class.oid = relation
    WHERE pid = pg_backend_pid() AND locktype = 'relation'
    AND mode NOT IN ('AccessShareLock', 'RowShareLock', 'SIReadLock')
    AND coalesce(relkind NOT IN ('i', 'I', 'S', 't') AND relname !~ '^weft_jobs', true)"""


def has_changed_postgres(transaction: sql.Transaction) -> bool:
    """Whether `transaction` has changed anything but the table of jobs, or has failed."""
    try:
        return bool(transaction.query(_CHANGED))
    except StoreError:
        return True


class Reads:
    """Watches one transaction. `commit` commits it, and `has_changes` says whether it has done more than to read."""

    def __init__(self, commit: Callable[[], None], has_changes: Callable[[], bool]) -> None:
        self._commit, self._has_changes = commit, has_changes
        self._has_jobs = False
        self._earlier_exception = sys.exception()
        _host.after_job.append(self._note_job)

    def _note_job(self) -> None:
        self._has_jobs = True
        _host.before_end.append(self.keep_jobs)

    def end(self) -> None:
        """Notes that the transaction has ended, or that the program itself decides about its end."""
        self._has_jobs = False
        if self._note_job in _host.after_job:
            _host.after_job.remove(self._note_job)

    def keep_jobs(self) -> None:
        """Commits the transaction if it has jobs and no other changes, unless an exception is ending it."""
        if self._has_jobs and sys.exception() in (None, self._earlier_exception) and not self._has_changes():
            self._commit()
