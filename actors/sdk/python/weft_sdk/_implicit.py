"""Keeps the jobs of a transaction that a driver has begun only for reads.

Programs do not commit after a read, so such a transaction ends with a rollback that nobody has asked for.
"""

import sys
from collections.abc import Callable

from . import _host


class Reads:
    """Watches one transaction, whose connection commits it with `commit`."""

    def __init__(self, commit: Callable[[], None]) -> None:
        self._commit = commit
        self._has_jobs = False
        self._has_only_read = True
        _host.after_job.append(self._note_job)

    def _note_job(self) -> None:
        self._has_jobs = True
        _host.before_end.append(self.keep_jobs)

    def end(self) -> None:
        """Notes that the transaction has written, has failed or has ended."""
        self._has_only_read = False
        if self._note_job in _host.after_job:
            _host.after_job.remove(self._note_job)

    def keep_jobs(self) -> None:
        """Commits the transaction if it has jobs and no other changes, unless an exception is ending it."""
        if self._has_jobs and self._has_only_read and sys.exception() is None:
            self._commit()
