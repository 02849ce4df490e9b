"""Serves a message broker as a provider with `capability: messaging`.

Subclass `Broker`, and pass an instance to `weft_provider.run`. Hosts add the scopes of apps, limits, and requests with
replies. This module buffers the messages of each subscription until its host fetches them.
"""

import asyncio
import contextlib
import secrets
import time
from abc import ABC, abstractmethod
from collections import deque
from dataclasses import dataclass, field
from functools import cached_property

from . import wit
from ._context import Context
from ._dispatch import ENVELOPE_MAX, MESSAGING, log

_SUBSCRIPTIONS_MAX = 16_384
# The most bytes that wait in one subscription, and the most messages in one reply.
_BUFFER_MAX = 16 << 20
_BATCH_MAX = 64
# How long a poll waits for a message, and after how long without a poll the host counts as gone.
_NEXT_WAIT_S = 1
_IDLE_MAX_S = 6


@dataclass(frozen=True)
class Message:
    """A message. Its subjects consist of tokens that are separated by dots, and its headers also carry the trace."""

    subject: str
    body: bytes
    reply_to: str | None = None
    headers: list[tuple[str, str]] = field(default_factory=list)

    @cached_property
    def _size(self) -> int:
        texts = [self.subject, self.reply_to or "", *(name + value for name, value in self.headers)]
        return 128 + len(self.body) + sum(len(text.encode()) + 16 for text in texts)


class Denied(Exception):
    """The broker does not permit a subject. Any other exception counts as an outage of the broker."""


@dataclass
class _Polled:
    messages: list[Message]
    lost: int
    leaving: bool
    ended: bool


_HEADERS = wit.list_of(wit.tuple_of(wit.STRING, wit.STRING))
_MESSAGE = wit.record(
    Message, {"subject": wit.STRING, "body": wit.BYTES, "reply-to": wit.option_of(wit.STRING), "headers": _HEADERS}
)
_POLLED = wit.record(
    _Polled, {"messages": wit.list_of(_MESSAGE), "lost": wit.U64, "leaving": wit.BOOL, "ended": wit.BOOL}
)


class Subscription:
    """One subscription of one host. Use it only in the thread of the event loop.

    In `pattern`, `*` matches one token, and `>` matches all remaining tokens. Each message must go to one subscription
    with this pattern and `group`, among all processes of the provider. `ending` is set when the host has unsubscribed.
    """

    def __init__(self, pattern: str, group: str, reply_max: int) -> None:
        self.pattern = pattern
        self.group = group
        self.ending = asyncio.Event()
        self._reply_max = reply_max
        self._messages: deque[Message] = deque()
        self._size = 0
        self._lost = 0
        self._polled = time.monotonic()
        # The number of the last poll, and its result, which the host may not have received.
        self._number = 0
        self._last = _Polled([], 0, leaving=False, ended=False)
        # The error for the host, which is set when the broker's function has returned.
        self._end: str | None = None
        self._ready = asyncio.Event()
        self._arrived = asyncio.Event()
        self._drained = asyncio.Event()

    def ready(self) -> None:
        """Reports that the broker has confirmed the subscription."""
        self._ready.set()

    def deliver(self, message: Message) -> None:
        """Passes a message to the host. A message that does not fit into the buffer is counted as dropped."""
        _MESSAGE.write(message)
        if message._size > self._reply_max or self._size + message._size > _BUFFER_MAX:
            self._lost += 1
        else:
            self._size += message._size
            self._messages.append(message)
        self._arrived.set()

    async def _next(self, context: Context, number: int) -> _Polled:
        self._polled = time.monotonic()
        if number > self._number and not (self._messages or self._end):
            self._arrived.clear()
            await _wait_briefly(self._arrived)
        if number <= self._number:
            return self._last
        batch: list[Message] = []
        room = self._reply_max
        while self._messages and len(batch) < _BATCH_MAX and self._messages[0]._size <= room:
            batch.append(self._messages.popleft())
            room -= batch[-1]._size
            self._size -= batch[-1]._size
        if self._end and not batch:
            self._drained.set()
        lost, self._lost = self._lost, 0
        self._number, self._last = number, _Polled(batch, lost, context.stopping.is_set(), self._drained.is_set())
        return self._last

    async def _serve(self, broker: "Broker") -> None:
        try:
            await broker.subscribe(self)
        except Exception as error:
            self._end = _logged("a subscription", error)
        finally:
            self._end = self._end or "unavailable"
            if not self._ready.is_set():
                self._drained.set()
            self._ready.set()
            self._arrived.set()

    async def _run(self, broker: "Broker") -> None:
        """Runs the subscription until its host has fetched the last message or has stopped polling."""
        served = asyncio.create_task(self._serve(broker))
        while not self._drained.is_set() and time.monotonic() - self._polled < _IDLE_MAX_S:
            await _wait_briefly(self._drained)
        self.ending.set()
        await asyncio.wait([served], timeout=_NEXT_WAIT_S)
        served.cancel()


async def _wait_briefly(event: asyncio.Event) -> None:
    with contextlib.suppress(asyncio.TimeoutError):
        await asyncio.wait_for(event.wait(), _NEXT_WAIT_S)


def _logged(operation: str, error: Exception) -> str:
    log.error("%s failed: %s: %s", operation, type(error).__name__, error)
    return "denied" if isinstance(error, Denied) else "unavailable"


class Broker(wit.Exports, ABC):
    """A client of a message broker."""

    _functions = {
        "_weft_publish": wit.Function(
            MESSAGING, "publish", wit.tuple_of(_MESSAGE), wit.result_of(wit.BOOL, wit.STRING), raises=True
        ),
        "_weft_subscribe": wit.Function(
            MESSAGING,
            "subscribe",
            wit.tuple_of(wit.STRING, wit.STRING),
            wit.result_of(wit.U64, wit.STRING),
            raises=True,
        ),
        "_weft_next": wit.Function(MESSAGING, "next", wit.tuple_of(wit.U64, wit.U64), _POLLED),
        "_weft_unsubscribe": wit.Function(MESSAGING, "unsubscribe", wit.tuple_of(wit.U64), None),
    }

    @abstractmethod
    async def publish(self, message: Message) -> bool | None:
        """Publishes a message. Returns False only if the broker reports that the message has no subscriber."""

    @abstractmethod
    async def subscribe(self, subscription: Subscription) -> None:
        """Runs one subscription. Join the group, call `ready`, and then deliver messages.

        When `ending` is set, leave the group and return. If you return earlier, the host subscribes again.
        """

    @cached_property
    def _weft_open(self) -> dict[int, Subscription]:
        return {}

    async def _weft_publish(self, context: Context, message: Message) -> bool:
        try:
            return await self.publish(message) is not False
        except Exception as error:
            context._lattice.call_failed.set()
            raise wit.Err(_logged("publishing", error)) from None

    async def _weft_subscribe(self, context: Context, pattern: str, group: str) -> int:
        if len(self._weft_open) >= _SUBSCRIPTIONS_MAX:
            raise RuntimeError(f"a process is limited to {_SUBSCRIPTIONS_MAX} subscriptions")
        number = secrets.randbits(64)
        subscription = Subscription(pattern, group, context._lattice.client.max_payload - ENVELOPE_MAX)
        self._weft_open[number] = subscription
        task = asyncio.create_task(subscription._run(self))
        task.add_done_callback(lambda _: self._weft_open.pop(number))
        context._lattice.track(task)
        await subscription._ready.wait()
        if subscription._end:
            raise wit.Err(subscription._end)
        return number

    async def _weft_next(self, context: Context, number: int, poll: int) -> _Polled:
        subscription = self._weft_open.get(number)
        return await subscription._next(context, poll) if subscription else _Polled([], 0, leaving=False, ended=True)

    async def _weft_unsubscribe(self, _: Context, number: int) -> None:
        if subscription := self._weft_open.get(number):
            subscription.ending.set()
