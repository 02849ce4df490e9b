"""Runs an ASGI app. Each request is a whole lifespan, because each request has its own instance."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from typing import Any

from ._loop import EarlierWork, departure, finish_work, has_client_left, ready, run
from ._server import Writer
from ._wsgi import client_of, server_of
from .http import Request

Message = dict[str, Any]
_VERSIONS = {"version": "3.0", "spec_version": "2.4"}
# A stream that has not noticed the departure of its client after this time is cancelled, so that its `finally` runs.
_CANCEL_AFTER_S = 1


def _has_lifespan(app: Any) -> bool:
    router = getattr(app, "router", None)
    is_default = type(getattr(router, "lifespan_context", None)).__name__ == "_DefaultLifespan"
    return not is_default or bool(getattr(router, "on_startup", None) or getattr(router, "on_shutdown", None))


@contextlib.asynccontextmanager
async def _lifespan(app: Callable[..., Any], state: dict[str, Any]) -> AsyncIterator[None]:
    events: asyncio.Queue[Message] = asyncio.Queue()
    answers: asyncio.Queue[Message] = asyncio.Queue()

    async def run_app() -> None:
        # An app without a lifespan raises an exception, as the specification allows.
        with contextlib.suppress(Exception):
            await app({"type": "lifespan", "asgi": _VERSIONS, "state": state}, events.get, answers.put)
        for _ in range(2):
            answers.put_nowait({"type": "ended"})

    async def step(name: str) -> None:
        events.put_nowait({"type": name})
        answer = await answers.get()
        if answer["type"].endswith(".failed"):
            raise RuntimeError(f"{name} failed: {answer.get('message', '')}")

    task = asyncio.create_task(run_app())
    await step("lifespan.startup")
    try:
        yield
    finally:
        await step("lifespan.shutdown")
        task.cancel()


class _Client:
    """Watches for the departure of the client, from the first time that this matters."""

    def __init__(self, writer: Writer) -> None:
        self._writer = writer
        self._app = asyncio.current_task()
        self._watch: asyncio.Task[None] | None = None
        self._is_done = asyncio.Event()
        self.has_left = False

    async def _wait(self) -> None:
        await ready(departure())
        self.has_left = True
        self._is_done.set()

        if self._writer.is_open:
            await asyncio.sleep(_CANCEL_AFTER_S)
            if self._app and not self._writer.has_failed:
                self._app.cancel()

    def watch(self) -> None:
        if self._watch is None and not self._is_done.is_set():
            self._watch = asyncio.create_task(self._wait())

    def forget(self) -> None:
        self._is_done.set()
        if self._watch:
            self._watch.cancel()

    async def until_done(self) -> None:
        """Returns when the response has ended or the client has left."""
        # Starlette's `is_disconnected` allows no wait at all.
        if not self._is_done.is_set():
            self.has_left = has_client_left()
        if not self.has_left:
            self.watch()
            await self._is_done.wait()


async def _exchange(app: Callable[..., Any], request: Request, writer: Writer, state: dict[str, Any]) -> None:
    is_read = has_ended = False
    client = _Client(writer)

    async def receive() -> Message:
        nonlocal is_read
        if is_read:
            await client.until_done()
            return {"type": "http.disconnect"}
        try:
            chunk = next(request.chunks, None)
        except OSError:
            is_read = client.has_left = True
            client.forget()
            return {"type": "http.disconnect"}
        is_read = chunk is None
        return {"type": "http.request", "body": chunk or b"", "more_body": not is_read}

    async def send(message: Message) -> None:
        nonlocal has_ended
        if message["type"] == "http.response.start":
            headers = [(bytes(name).decode("latin-1"), bytes(value)) for name, value in message.get("headers", ())]
            writer.start(message["status"], headers)
        elif message["type"] == "http.response.body" and not has_ended:
            writer.write(message.get("body", b""))
            has_ended = not message.get("more_body")
            if has_ended:
                writer.end()
                client.forget()
            else:
                client.watch()

    prefix = next((value.decode("latin-1") for name, value in request.raw_headers if name == "x-forwarded-prefix"), "")
    scope = {
        "type": "http",
        "asgi": _VERSIONS,
        "http_version": "1.1",
        "method": request.method,
        "scheme": request.scheme,
        "path": prefix + request.path,
        "raw_path": (prefix + request.raw_path).encode(),
        "root_path": prefix,
        "query_string": request.query_string.encode(),
        "headers": [(name.encode(), value) for name, value in request.raw_headers],
        "client": (client_of(request), 0),
        "server": server_of(request),
        "state": dict(state),
    }
    try:
        await app(scope, receive, send)
    except (Exception, asyncio.CancelledError):
        # Frameworks turn a failed write into exceptions of their own.
        if not (writer.has_failed or client.has_left and writer.has_started):
            raise
    finally:
        client.forget()
    writer.end(is_complete=has_ended)


def adapter(app: Callable[..., Any]) -> Callable[[Request, Writer], None]:
    has_lifespan = _has_lifespan(app)

    async def serve(request: Request, writer: Writer) -> None:
        state: dict[str, Any] = {}
        async with _lifespan(app, state) if has_lifespan else contextlib.nullcontext():
            earlier = EarlierWork(asyncio.get_running_loop()) if has_lifespan else None
            try:
                await _exchange(app, request, writer, state)
            finally:
                if writer.has_started and not writer.is_open:
                    await finish_work(earlier.untouched if earlier else set)

    return lambda request, writer: run(serve(request, writer))
