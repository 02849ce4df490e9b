"""Passes the calls of hosts to a provider's functions, and rejects new work while the process stops or is unhealthy."""

import asyncio
import heapq
import inspect
import logging
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import cbor2
from nats.aio.msg import Msg

from ._context import CallError, Context, Lattice
from .wit import Err, Exports, Function, Mismatch

PROCESS = "weft:provider/process@1.0.0"
MESSAGING = "weft:provider/messaging@1.0.0"
# The functions that a stopping process still serves.
CONTINUING = {(PROCESS, "ping"), (MESSAGING, "next"), (MESSAGING, "unsubscribe")}
# The most calls that run at once, and the most calls that run in threads.
RUNNING_MAX = 1024
THREADS_MAX = 64
# The most ids that are kept to detect duplicate requests, and the longest time for which an id is kept.
IDS_MAX = 1 << 20
ID_KEPT_S = 60
# The part of a NATS message that is reserved for the envelope of a reply.
ENVELOPE_MAX = 9 << 10
# What hosts are told about a failed health check. The real reason can quote secrets.
UNHEALTHY = "the health check of the process fails"

log = logging.getLogger("weft_provider")


class Threads(ThreadPoolExecutor):
    """Threads that know the calls which still run although their callers have stopped waiting."""

    def __init__(self, count: int) -> None:
        super().__init__(count)
        self.count = count
        self.abandoned: set[Future[Any]] = set()

    def are_stuck(self) -> bool:
        self.abandoned = {running for running in self.abandoned if not running.done()}
        return len(self.abandoned) >= self.count


async def invoke(threads: Threads, function: Callable[..., Any], *args: Any) -> Any:
    """Awaits an `async` function, or runs a plain function in a thread."""
    if inspect.iscoroutinefunction(function):
        return await function(*args)

    def call() -> Any:
        try:
            return function(*args)
        except StopIteration as error:
            # A future cannot hold this exception, and would never complete.
            raise RuntimeError("the function raised StopIteration") from error

    running = threads.submit(call)
    try:
        result = await asyncio.wrap_future(running)
    except asyncio.CancelledError:
        if not running.cancel():
            threads.abandoned.add(running)
        raise
    return await result if inspect.isawaitable(result) else result


class Dispatcher:
    def __init__(self, lattice: Lattice) -> None:
        self.lattice = lattice
        self.functions: dict[tuple[str, str], tuple[Function, Callable[..., Any]]] = {}
        # When the last request was accepted that gave a host a lease.
        self.leased = float("-inf")
        self.is_serving = False
        self.threads = Threads(THREADS_MAX)
        self._running = 0
        self._ids: set[bytes] = set()
        self._expiries: list[tuple[float, bytes]] = []

    def add(self, handler: Exports) -> None:
        for cls in type(handler).__mro__:
            for method, function in vars(cls).get("_functions", {}).items():
                self.functions[function.interface, function.name] = (function, getattr(handler, method))

    async def receive(self, message: Msg) -> None:
        # The sender chooses the reply subject, so only an inbox gets a reply.
        if message.reply.startswith("_INBOX"):
            self.lattice.track(asyncio.create_task(self._answer(message)))

    async def _answer(self, message: Msg) -> None:
        reply: dict[str, Any] = {"v": 1, "id": bytes(16), "load": 0}
        try:
            request = _request(message.data)
            reply["id"] = request["id"]
            if self._is_duplicate(request):
                return
            reply["ok"] = await self._call(request)
        except CallError as error:
            reply |= {"err": error.kind, "started": error.may_have_run, "detail": str(error)[:250]}
        await self.lattice.client.publish(message.reply, cbor2.dumps(reply))

    def _is_duplicate(self, request: dict[str, Any]) -> bool:
        now = time.monotonic()
        while self._expiries and self._expiries[0][0] <= now:
            self._ids.discard(heapq.heappop(self._expiries)[1])
        if request["id"] in self._ids:
            return True
        if len(self._ids) >= IDS_MAX:
            raise CallError("overloaded", "the provider's table for detecting duplicate calls is full")
        self._ids.add(request["id"])
        heapq.heappush(self._expiries, (now + min(request["ttl"] / 1000, ID_KEPT_S), request["id"]))
        return False

    async def _call(self, request: dict[str, Any]) -> bytes:
        interface, name = key = (request["if"], request["fn"])
        if key not in CONTINUING:
            if self.lattice.stopping.is_set():
                raise CallError("unavailable", "the provider's process is stopping")
            if not self.is_serving and key != (PROCESS, "check"):
                raise CallError("unavailable", UNHEALTHY)
            self.leased = time.monotonic()
        if key not in self.functions:
            raise CallError("not-found", f"the running program does not serve `{name}` of {interface}")
        function, handler = self.functions[key]
        try:
            args = function.read_arguments(request["args"])
        except (Mismatch, cbor2.CBORDecodeError) as error:
            raise CallError("refused-by-guest", f"the arguments of `{name}` have other types: {error}") from None
        weight = int(key not in CONTINUING and interface != PROCESS)
        if self._running + weight > RUNNING_MAX:
            raise CallError("overloaded", f"the provider's process already runs {RUNNING_MAX} calls")
        seconds = request["ttl"] / 1000
        trace: dict[str, Any] = {field: request[field] for field in ("trace", "state", "baggage") if field in request}
        context = Context(self.lattice, request["by"], trace, time.monotonic() + seconds)
        self._running += weight
        try:
            results = await asyncio.wait_for(self._run(function, handler, context, *args), seconds)
        except asyncio.TimeoutError:
            raise CallError("deadline", f"`{name}` ran out of time", may_have_run=True) from None
        finally:
            self._running -= weight
        if len(results) > (limit := self.lattice.client.max_payload - ENVELOPE_MAX):
            detail = f"the result of `{name}` has {len(results)} bytes, but NATS limits it to {limit} bytes"
            raise CallError("unavailable", detail, may_have_run=True)
        return results

    async def _run(self, function: Function, handler: Callable[..., Any], *args: Any) -> bytes:
        try:
            try:
                value = await invoke(self.threads, handler, *args)
            except Err as error:
                if not function.raises:
                    raise
                value = error
            return function.write_result(value)
        except Exception:
            self.lattice.call_failed.set()
            # The reason can quote secrets, which the host removes only from the output of the process.
            log.exception("`%s` failed", function.name)
            detail = f"`{function.name}` failed; the output of the process has the reason"
            raise CallError("trap", detail, may_have_run=True) from None


def _request(message: bytes) -> dict[str, Any]:
    try:
        request = cbor2.loads(message)
    except cbor2.CBORDecodeError:
        request = None
    types = {"id": bytes, "if": str, "fn": str, "args": bytes, "ttl": int, "by": str}
    if not isinstance(request, dict) or request.get("v") != 1:
        raise CallError("unavailable", "the message is not a request of protocol version 1")
    if not all(isinstance(request.get(field), kind) for field, kind in types.items()):
        raise CallError("unavailable", "the request lacks a required field")
    return request
