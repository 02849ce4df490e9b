"""Awaited calls of other actors, which overlap with each other, with timers and with outgoing requests."""

from collections.abc import Awaitable, Callable
from typing import Any, Literal, ParamSpec

from componentize_py_types import Err
from wit_world.imports import awaited_calls

from ._bindings import imports
from ._host import T
from ._loop import ready

P = ParamSpec("P")
Kind = Literal["trap", "timeout", "overloaded", "unavailable"]


class CallError(Exception):
    """An awaited call has no result, because its callee has failed, was too slow or could not be reached."""

    def __init__(self, message: str, kind: Kind = "trap", may_have_run: bool = True) -> None:
        super().__init__(message)
        self.kind = kind
        self.may_have_run = may_have_run
        """Whether the function may have run, in part or completely."""


def _or_call_error(action: Callable[[], T]) -> T:
    try:
        return action()
    except Err as error:
        failure: Any = error.value
    raise CallError(failure.message, failure.kind.name.lower(), failure.may_have_run)


async def call(imported: Callable[P, T], /, *args: P.args, **named: P.kwargs) -> T:
    """Calls a function that the actor imports from another actor, as in `await call(prices.quote, item)`.

    Raises `CallError` if the callee has not answered, and `Err` if it has returned an `err`. Cancelling the task
    cancels the call.
    """
    if not imports:
        # A unit test has no host, and may have replaced the function.
        value = imported(*args, **named)
        return await value if isinstance(value, Awaitable) else value
    if not callable(imported) or imported not in imports:
        raise TypeError("pass an imported function of another actor and its arguments, as in call(prices.quote, item)")
    check_arguments, unchecked = imports[imported]
    checked = check_arguments(*args, **named)

    # As `weft:awaited` requires, the import is called once to start the call, and once more for its result.
    with _or_call_error(lambda: awaited_calls.prepare(None)) as handle:
        unchecked(*checked)
        await ready(handle.subscribe())

        _or_call_error(handle.collect)
        return unchecked(*checked)
