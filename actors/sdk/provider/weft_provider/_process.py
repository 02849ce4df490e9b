"""The life cycle of a provider: it connects, becomes healthy, serves, and hands over its work."""

import asyncio
import contextlib
import logging
import os
import secrets
import signal
import ssl
import sys
import time
from collections.abc import Callable, Coroutine, Sequence
from typing import Any

import nats.errors
from nats.aio.client import Client
from nats.aio.subscription import Subscription

from . import wit
from ._context import Context, Lattice
from ._dispatch import PROCESS, UNHEALTHY, Dispatcher, Threads, invoke, log

# How long a stopping process waits for its calls and for its tasks. A host kills the process after 35 s.
DRAIN_WAIT_S = 32
TASK_WAIT_S = 5
# A host uses a process for 2 s after its last accepted request, and the last request may be in transit for a second.
LINGER_S = 3
# The time limit of a health check.
CHECK_WAIT_S = 4
# The pause after a check that passed, after a check that failed, and the shortest pause however many calls fail.
HEALTHY_PAUSE_S = 5
UNHEALTHY_PAUSE_S = 0.5
PAUSE_MIN_S = 0.1
CONNECT_WAIT_S = 10

Task = Callable[[Context], Coroutine[Any, Any, None]]
Check = Callable[[], Any]


def run(*handlers: wit.Exports, check: Check | None = None, tasks: Sequence[Task] = ()) -> None:
    """Serves the interfaces of `handlers` until SIGTERM or Ctrl-C, and then finishes the calls in progress.

    `check` raises an exception or returns False if the provider's backend is unavailable. The process gets calls only
    while the check passes. Each of `tasks` starts when the check has passed once. If a task fails, the process exits.
    """
    for handler in handlers:
        if not isinstance(handler, wit.Exports):
            raise TypeError(f"expected an instance of a subclass of a generated Handler, but found {handler!r}")
    # The NATS client causes this harmless warning whenever a connection with TLS is closed.
    logging.getLogger("asyncio").addFilter(lambda record: "eof_received()" not in record.getMessage())
    asyncio.run(Process(check).run(handlers, tasks))


def _required(name: str, example: str) -> str:
    remedy = f"let a host start this program, or set it to a value such as {example}"
    return os.environ.get(name) or sys.exit(f"{name} is not set: {remedy}")


class Process(wit.Exports):
    """Runs a provider, and implements `weft:provider/process`."""

    _SERVED = wit.result_of(wit.list_of(wit.tuple_of(wit.STRING, wit.STRING, wit.STRING)), wit.STRING)
    _functions = {
        "find": wit.Function(PROCESS, "find", wit.tuple_of(), wit.STRING),
        "ping": wit.Function(PROCESS, "ping", wit.tuple_of(), None),
        "check": wit.Function(PROCESS, "check", wit.tuple_of(), _SERVED, raises=True),
    }

    def __init__(self, check: Check | None) -> None:
        self._servers = _required("WEFT_NATS", "nats://127.0.0.1:4222").split(",")
        provider = _required("WEFT_PROVIDER", "default/shop/mail")
        if provider.count("/") != 2:
            sys.exit(f"WEFT_PROVIDER is `{provider}`, but must have the form namespace/app/name")
        self._lattice = Lattice(Client(), os.environ.get("WEFT_LATTICE") or "default", provider)
        self._subject = f"weft.{self._lattice.name}.p.{provider.replace('/', '.')}"
        self._run = os.environ.get("WEFT_RUN") or f"run-{secrets.token_hex(8)}"
        self._dispatcher = Dispatcher(self._lattice)
        self._check = check
        # Health checks have their own threads, so that they do not wait behind slow calls.
        self._check_threads = Threads(8)
        self._check_error: str | None = None
        self._shared: Subscription | None = None
        self._tasks: list[asyncio.Task[None]] = []
        self._failure: str | None = None

    async def find(self, _: Context) -> str:
        return self._run

    async def ping(self, _: Context) -> None:
        pass

    async def check(self, _: Context) -> list[tuple[str, str, str]]:
        if not self._dispatcher.is_serving:
            raise wit.Err(UNHEALTHY)
        return [(*key, function.signature) for key, (function, _) in self._dispatcher.functions.items()]

    async def run(self, handlers: Sequence[wit.Exports], tasks: Sequence[Task]) -> None:
        for handler in (self, *handlers):
            self._dispatcher.add(handler)
        self._lattice.loop = asyncio.get_running_loop()
        await self._connect()
        for number in (signal.SIGINT, signal.SIGTERM):
            asyncio.get_running_loop().add_signal_handler(number, self._lattice.stopping.set)
        start = asyncio.create_task(self._start(tasks))
        start.add_done_callback(self._task_ended)
        await self._lattice.stopping.wait()
        start.cancel()
        try:
            await asyncio.wait_for(self._drain(), DRAIN_WAIT_S)
        except asyncio.TimeoutError:
            log.warning("stopping although calls are still running after %d s", DRAIN_WAIT_S)
        # Closing fails only if the connection is already lost.
        with contextlib.suppress(nats.errors.Error, OSError):
            await self._lattice.client.close()
        if self._failure:
            sys.exit(self._failure)

    def _fail(self, reason: str) -> None:
        if not self._lattice.stopping.is_set():
            self._failure = reason
            self._lattice.stopping.set()

    async def _connect(self) -> None:
        async def on_error(error: Exception) -> None:
            log.warning("NATS: %s", str(error) or type(error).__name__)
            if "permissions violation for subscription" in str(error).lower():
                self._fail(f"the NATS user lacks the permissions of the provider {self._lattice.provider}")

        async def on_close() -> None:
            self._fail("the NATS server has closed the connection permanently")

        authority = os.environ.get("WEFT_NATS_CA")
        connected = self._lattice.client.connect(
            self._servers,
            name=self._lattice.provider,
            inbox_prefix=f"_INBOX_weft_provider.{self._lattice.provider.replace('/', '.')}",
            user_credentials=os.environ.get("WEFT_NATS_CREDS") or None,
            token=os.environ.get("WEFT_NATS_TOKEN") or None,
            tls=ssl.create_default_context(cafile=authority) if authority else None,
            error_cb=on_error,
            closed_cb=on_close,
            max_reconnect_attempts=-1,
            reconnect_time_wait=1,
            ping_interval=2,
            max_outstanding_pings=3,
        )
        try:
            await asyncio.wait_for(connected, CONNECT_WAIT_S)
        except (asyncio.TimeoutError, nats.errors.Error, OSError):
            sys.exit("failed to connect to NATS: check that the server is running and that the credentials are right")

    async def _start(self, tasks: Sequence[Task]) -> None:
        client = self._lattice.client
        await client.subscribe(f"{self._subject}.{self._run}", "weft", self._dispatcher.receive)
        await self._join_when_healthy()
        for task in tasks:
            self._tasks.append(asyncio.create_task(task(Context(self._lattice))))
            self._tasks[-1].add_done_callback(self._task_ended)
        while True:
            await asyncio.sleep(PAUSE_MIN_S)
            with contextlib.suppress(asyncio.TimeoutError):
                await asyncio.wait_for(self._lattice.call_failed.wait(), HEALTHY_PAUSE_S)
            self._lattice.call_failed.clear()
            if not await self._is_healthy():
                await self._leave()
                await self._join_when_healthy()

    async def _join_when_healthy(self) -> None:
        while not await self._is_healthy():
            await asyncio.sleep(UNHEALTHY_PAUSE_S)
        self._shared = await self._lattice.client.subscribe(self._subject, "weft", self._dispatcher.receive)
        self._dispatcher.is_serving = True

    async def _leave(self) -> None:
        self._dispatcher.is_serving = False
        if self._shared:
            with contextlib.suppress(nats.errors.Error):
                await self._shared.unsubscribe()

    def _task_ended(self, task: "asyncio.Task[None]") -> None:
        if not task.cancelled() and (error := task.exception()):
            log.error("a task of the provider failed", exc_info=error)
            self._fail("the process exits because a task has failed")

    async def _is_healthy(self) -> bool:
        reason = None
        try:
            if self._dispatcher.threads.are_stuck():
                reason = "all threads run calls that have timed out: give the provider's own requests a timeout"
            elif self._check:
                result = await asyncio.wait_for(invoke(self._check_threads, self._check), CHECK_WAIT_S)
                reason = "it returned False" if result is False else None
        except Exception as error:
            reason = f"{type(error).__name__}: {error}"
        if reason != self._check_error:
            log.warning(f"the health check fails: {reason}" if reason else "the health check passes again")
        self._check_error = reason
        return reason is None

    async def _drain(self) -> None:
        await self._leave()
        if self._tasks:
            for task in (await asyncio.wait(self._tasks, timeout=TASK_WAIT_S))[1]:
                task.cancel()
        await asyncio.sleep(max(0, self._dispatcher.leased + LINGER_S - time.monotonic()))
        while self._lattice.work:
            await asyncio.wait(self._lattice.work)
