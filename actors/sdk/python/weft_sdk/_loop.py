"""An event loop for asyncio without sockets or threads. It waits for timers, awaited calls and outgoing requests."""

import asyncio.base_events
import asyncio.runners
import math
import sys
import time
import weakref
from collections.abc import Callable, Coroutine
from typing import Any

from . import _host
from ._bindings import module_of
from ._host import T, after_switch

_clock = module_of("imports", "wasi:clocks/monotonic-clock@0.2.10")
_poll = module_of("imports", "wasi:io/poll@0.2.10")

# After its handler, an invocation waits for its requests, and for the timers that are due within this time.
_AFTER_RESPONSE_S = 60
# A call returns only after that wait, so a forgotten timeout must not delay it.
_BEFORE_RETURN_S = 1
# Weft fires a timer of this duration when the client leaves. On other hosts, it lasts 146 years.
_UNTIL_DEPARTURE_NS = (1 << 62) + 1


class _Selector:
    def __init__(self) -> None:
        self.pollables: dict[asyncio.Future[None], Any] = {}
        # Gets the timeout before each wait, and returns whether the wait must not begin.
        self.ends_wait: Callable[[float | None], bool] | None = None

    def select(self, timeout: float | None) -> list[asyncio.Future[None]]:
        """Waits for at most `timeout` seconds, and returns the futures whose pollables are ready."""
        if self.ends_wait and self.ends_wait(timeout):
            return []

        if not self.pollables:
            if timeout is None:
                raise RuntimeError(
                    "all tasks wait for each other, or for a thread or a socket, which an actor does not have"
                )
            if timeout > 0:
                time.sleep(timeout)
            return []

        futures = list(self.pollables)
        if timeout is None:
            positions = _poll.poll(list(self.pollables.values()))
        else:
            with _clock.subscribe_duration(math.ceil(timeout * 1e9)) as timer:
                positions = _poll.poll([*self.pollables.values(), timer])
        return [futures[at] for at in positions if at < len(futures)]


def _switch_to(callback: Callable[..., object], *args: object) -> None:
    for update in after_switch:
        update()
    callback(*args)


class Loop(asyncio.base_events.BaseEventLoop):
    def __init__(self) -> None:
        super().__init__()
        self._selector = _Selector()
        self.tasks: weakref.WeakSet[Any] = weakref.WeakSet()

    def create_task(self, coro: Any, **options: Any) -> Any:
        task = super().create_task(coro, **options)
        self.tasks.add(task)
        return task

    def call_soon(self, callback: Any, *args: Any, context: Any = None) -> Any:  # type: ignore[override]
        """Each step of a task passes through this method."""
        if after_switch:
            return super().call_soon(_switch_to, callback, *args, context=context)
        return super().call_soon(callback, *args, context=context)

    def _process_events(self, futures: list[asyncio.Future[None]]) -> None:
        for future in futures:
            del self._selector.pollables[future]
            if not future.cancelled():
                future.set_result(None)

    def _write_to_self(self) -> None:
        """There are no other threads to wake the loop."""

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> Any:  # type: ignore[override]
        future = self.create_future()
        try:
            future.set_result(func(*args))
        except Exception as error:
            future.set_exception(error)
        return future


async def ready(pollable: Any) -> None:
    """Waits until a pollable of the host is ready, and drops it."""
    loop: Any = asyncio.get_running_loop()
    future = loop.create_future()

    with pollable:
        loop._selector.pollables[future] = pollable
        try:
            await future
        finally:
            loop._selector.pollables.pop(future, None)


def departure() -> Any:
    """Returns a pollable that is ready once the client of the current request has left."""
    return _clock.subscribe_duration(_UNTIL_DEPARTURE_NS)


def has_client_left() -> bool:
    with departure() as pollable:
        return bool(pollable.ready())


def _is_of_sleep(timer: Any) -> bool:
    return timer._callback is vars(asyncio.futures)["_set_result_unless_cancelled"]


def pending_work(loop: Any) -> set[object]:
    """The tasks of a loop, and its timers apart from those of `asyncio.sleep`."""
    timers = {timer for timer in loop._scheduled if not timer.cancelled() and not _is_of_sleep(timer)}
    return asyncio.all_tasks(loop) | timers


def _idle_tasks(loop: Any) -> set[Any]:
    """The tasks that wait for another task, and neither for a timer nor for the host."""
    busy = {None, *loop._selector.pollables, *(timer._args[0] for timer in loop._scheduled if _is_of_sleep(timer))}
    tasks: set[Any] = asyncio.all_tasks(loop)
    return {task for task in tasks if task._fut_waiter not in busy and not task._fut_waiter.done()}


class EarlierWork:
    """The work that a lifespan has started. Its tasks usually never end."""

    def __init__(self, loop: Any) -> None:
        self._loop = loop
        self._work = pending_work(loop)
        self._idle = _idle_tasks(loop)

    def untouched(self) -> set[object]:
        """Leaves out the tasks that the handler has woken, such as the reader of a queue, until they wait again."""
        return self._work - (self._idle - _idle_tasks(self._loop))


async def finish_work(earlier: Callable[[], set[object]] = set, limit_s: float = _AFTER_RESPONSE_S) -> None:
    """Waits for the tasks and the timers that a handler has left. `earlier` returns those that it has not started."""
    loop: Any = asyncio.get_running_loop()
    own = asyncio.current_task()

    def has_work() -> bool:
        return not pending_work(loop) <= earlier() | {own}

    if not has_work():
        return

    deadline = loop.time() + limit_s
    ended = loop.create_future()

    def ends_wait(timeout: float | None) -> bool:
        is_due = timeout is not None and loop.time() + timeout <= deadline
        if (is_due or loop._selector.pollables) and has_work():
            return False

        loop._selector.ends_wait = None
        ended.set_result(None)
        return True

    loop._selector.ends_wait = ends_wait
    await ended


def _count_dropped(loop: Any) -> None:
    """A task that nothing can wake does not count."""
    from . import _report

    if any(not future.cancelled() for future in loop._selector.pollables):
        _report.dropped("task")
    elif any(not timer.cancelled() for timer in loop._scheduled):
        _report.dropped("timer")


def _close(loop: Loop) -> None:
    """Cancels the tasks and the timers that are left, and names each of them."""
    tasks = asyncio.all_tasks(loop)
    if not _host.is_starting:
        _count_dropped(loop)

    for task in tasks:
        if not task.cancelling():
            frames = task.get_stack(limit=1)
            place = f" in {frames[0].f_code.co_filename[1:]}:{frames[0].f_lineno}" if frames else ""
            name = getattr(task.get_coro(), "__qualname__", task.get_name())
            print(f"the task {name}{place} is cancelled, because its invocation ends: use a job", file=sys.stderr)

    # asyncio reports a failure when it collects the task, which may not happen before the invocation ends.
    for task in list(loop.tasks):
        if task._log_traceback:
            context = {"message": "Task exception was never retrieved", "exception": task.exception(), "future": task}
            loop.call_exception_handler(context)

    if tasks:
        vars(asyncio.runners)["_cancel_all_tasks"](loop)

    for timer in pending_work(loop):
        print(f"the timer {timer} is cancelled, because its invocation ends: use a job", file=sys.stderr)
    loop.close()


def run(work: Coroutine[Any, Any, T]) -> T:
    """Runs `work`, and then cancels the tasks that are left."""
    loop = Loop()
    try:
        return loop.run_until_complete(work)
    finally:
        _close(loop)


def run_handler(
    handler: Coroutine[Any, Any, T], respond: Callable[[T, bool], None], limit_s: float = _AFTER_RESPONSE_S
) -> None:
    """Runs `handler`, and then the work that it has left. `respond` gets the result, and whether such work follows."""
    loop = Loop()
    try:
        response = loop.run_until_complete(handler)
        has_work = bool(pending_work(loop))
        respond(response, has_work)
        if has_work:
            loop.run_until_complete(finish_work(limit_s=limit_s))
    finally:
        _close(loop)


def run_call(call: Coroutine[Any, Any, T]) -> T:
    """Runs an export other than the HTTP handler, and then the work that it has left."""
    results: list[T] = []
    run_handler(call, lambda result, _: results.append(result), _BEFORE_RETURN_S)
    return results[0]
