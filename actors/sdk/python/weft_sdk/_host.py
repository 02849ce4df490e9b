"""What all modules of the SDK share to call the host."""

import re
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeVar

from componentize_py_types import Err

from .errors import StoreError

if TYPE_CHECKING:
    from .links import Link

T = TypeVar("T")
Data = str | bytes | bytearray | memoryview
"""A string is stored as UTF-8."""

is_starting = False
"""Whether top-level code is running, during the build or during the start-up."""

after_switch: list[Callable[[], None]] = []
"""The functions that tell the host the state of the task that runs next."""

before_end: list[Callable[[], None]] = []
"""The functions that run once when the current call has succeeded."""

after_job: list[Callable[[], None]] = []
"""The functions that run once after the next call without a result, which may be a job."""

_MESSAGES = {
    "busy": "the database is busy, or the transaction conflicts with another (see the provider's `isolation`)",
    "deadline-exceeded": "the statement did not finish in time",
    "may-have-committed": "the connection was lost, so it is unknown whether the change was committed",
    "no-such-store": "the actor has no link to this store, or the name of the bucket is invalid",
    "access-denied": "the actor may not use this store",
}


def to_bytes(data: Data) -> bytes:
    if isinstance(data, str):
        return data.encode()
    if isinstance(data, bytes | bytearray | memoryview):
        return bytes(data)
    raise TypeError(f"expected a string or bytes, but got {type(data).__name__}")


def text(value: str) -> str:
    """Checks a value, because the bindings end the whole call if it has the wrong type."""
    if not isinstance(value, str):
        raise TypeError(f"expected a string, but got {type(value).__name__}")
    if not value.isascii():
        value.encode()
    return value


def whole(value: int, bits: int) -> int:
    """Like `text`, for an unsigned number."""
    if not isinstance(value, int) or not 0 <= value < 1 << bits:
        raise ValueError(f"expected a whole number from 0 to {(1 << bits) - 1}, but got {value!r}")
    return value


def case_of(variant: object) -> str:
    """Returns the name of a variant's case as WIT writes it."""
    return re.sub(r"(?<=[a-z])(?=[A-Z])", "-", type(variant).__name__.rpartition("_")[2]).lower()


def _error_of(value: Any) -> StoreError:
    if isinstance(value, str):
        return StoreError(value)
    if hasattr(value, "cause"):
        error = _error_of(value.cause)
        if value.statement is not None:
            error.statement = value.statement
            error.args = (f"the statement at index {value.statement} of the batch failed: {error}",)
        return error
    code = case_of(value)
    detail: Any = getattr(value, "value", None)
    if hasattr(detail, "message"):
        return StoreError(detail.message, code, detail.kind.name.lower().replace("_", "-"))
    if hasattr(detail, "to_debug_string"):
        detail = detail.to_debug_string()
    return StoreError(detail or _MESSAGES.get(code, code), code)


def call(action: Callable[[], T], link: "Link | None" = None, interfaces: tuple[str, ...] = ()) -> T:
    """Calls the host, through `link` if there is one. The failure of the interface becomes a `StoreError`."""
    try:
        if link is None:
            return action()
        with link.use(*interfaces):
            return action()
    except Err as error:
        failure = _error_of(error.value)
    raise failure
