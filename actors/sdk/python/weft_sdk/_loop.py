"""An event loop for asyncio without sockets or threads. Calls of the host block, so only timers make it wait."""

import asyncio.base_events
import asyncio.runners
import time
from collections.abc import Callable, Coroutine
from typing import Any

from ._host import T


class _Timers:
    def select(self, timeout: float | None) -> list[object]:
        if timeout is None:
            raise RuntimeError(
                "all tasks wait for each other, or for a thread or a socket, which an actor does not have"
            )
        if timeout > 0:
            time.sleep(timeout)
        return []


class Loop(asyncio.base_events.BaseEventLoop):
    _selector = _Timers()

    def _process_events(self, events: object) -> None:
        """There are no sockets to have events."""

    def _write_to_self(self) -> None:
        """There are no other threads to wake the loop."""

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> Any:  # type: ignore[override]
        future = self.create_future()
        try:
            future.set_result(func(*args))
        except Exception as error:
            future.set_exception(error)
        return future


def run(work: Coroutine[Any, Any, T]) -> T:
    """Runs `work`, and then cancels the tasks that are left."""
    loop = Loop()
    try:
        return loop.run_until_complete(work)
    finally:
        vars(asyncio.runners)["_cancel_all_tasks"](loop)
        loop.close()
