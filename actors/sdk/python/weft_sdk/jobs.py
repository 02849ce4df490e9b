"""Controls durable calls, which are the calls of functions without a result on a link with `queue`."""

import math
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime, timedelta
from typing import NamedTuple

from wit_world.imports import weft_jobs

from ._host import call, text, whole


class Job(NamedTuple):
    id: str
    """The id of the job, which is the same in each attempt."""
    attempt: int
    """The number of this attempt, from 1."""
    is_last: bool
    """Whether the job becomes dead if this attempt fails."""


def _millis(seconds: float) -> int:
    if not 0 <= seconds < math.inf:
        raise ValueError(f"expected a delay from 0 or a time after 1970, but got {seconds} seconds")
    return whole(math.ceil(seconds * 1000), 64)


@contextmanager
def schedule(
    *, delay: float | timedelta | None = None, at: datetime | None = None, key: str | None = None
) -> Iterator[None]:
    """Gives these options to the first durable call in the `with` block. A number is a delay in seconds."""
    if at is not None and at.utcoffset() is None:
        raise ValueError("`at` has no time zone: pass a time such as `datetime.now(UTC)`")
    seconds = delay.total_seconds() if isinstance(delay, timedelta) else delay
    options = weft_jobs.Options(
        None if seconds is None else _millis(seconds),
        None if at is None else _millis(at.timestamp()),
        None if key is None else text(key),
    )
    call(lambda: weft_jobs.set_next(options))
    try:
        yield
    finally:
        # If the block made no durable call, its options must not reach a later one.
        weft_jobs.set_next(weft_jobs.Options(None, None, None))


def current() -> Job | None:
    """Returns the job that this invocation runs, or `None` in an ordinary call."""
    job = weft_jobs.current()
    return None if job is None else Job(job.id, job.attempt, job.is_last)


def fail(reason: str) -> None:
    """Makes the current attempt count as failed when its function returns. An uncaught exception also fails it."""
    weft_jobs.fail(text(reason))
