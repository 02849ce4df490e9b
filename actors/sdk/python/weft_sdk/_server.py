"""Serves the handler of wasi:http with a plain function, a WSGI app or an ASGI app."""

import inspect
import os
import re
from collections.abc import Callable, Iterator
from typing import Any

from componentize_py_types import Err, Ok
from wit_world.imports import http_types as wasi

from . import _report
from ._streams import write_all
from .http import _OF_HOST, Request, Response, encoded, fields_of, header_bytes

# A longer body is streamed, so that the host can send its start meanwhile.
_PACKED_LEN_MAX = 256 << 10
# The headers that wasi:http is certain to accept, in the format of the packed handler.
_VALID_HEADERS = re.compile(rb"(?:(?![Pp]roxy-)[\w-]+\n[\t -~\x80-\xff]*\n)*")

# The handles of a packed request. The host drops them, which is cheaper than two calls.
kept: list[Any] = []


class Writer:
    """Sends one response."""

    def __init__(self, response_out: Any, may_pack: bool = False) -> None:
        self._out = response_out
        self.may_pack = may_pack
        # The result of the packed handler.
        self.packed = b""
        self._body: Any = None
        self._stream: Any = None
        self.has_started = False
        self.has_failed = False

    @property
    def is_open(self) -> bool:
        return self._body is not None

    def pack(self, status: int, headers: list[tuple[str, bytes]], content: bytes) -> bool:
        """Keeps a whole response until the handler returns, if possible. Call it only if no slow work follows."""
        if not self.may_pack or len(content) > _PACKED_LEN_MAX or not 200 <= status <= 999:
            return False

        lines: list[bytes] = []
        for name, value in headers:
            lower = name.lower()
            if lower == "content-length" and value != b"%d" % len(content):
                return False
            if lower not in _OF_HOST:
                lines += name.encode(), value
        head = b"\n".join([*lines, b""])
        # A line break within a value would start another header.
        if head.count(b"\n") != len(lines) or not _VALID_HEADERS.fullmatch(head):
            return False

        self.packed = b"%d%b\0%b" % (status, head, content)
        self.has_started = True
        return True

    def start(self, status: int, headers: list[tuple[str, bytes]]) -> None:
        if not 200 <= int(status) <= 999:
            raise ValueError(f"the status {status} is invalid")
        head = wasi.OutgoingResponse(fields_of(headers))
        if status != 200:
            head.set_status_code(int(status))
        self._body = head.body()
        wasi.ResponseOutparam.set(self._out, Ok(head))
        self.has_started = True
        self._stream = self._body.write()

    def write(self, data: bytes) -> None:
        try:
            if data:
                write_all(self._stream, bytes(data))
            return
        except Err:
            self.has_failed = True
        raise BrokenPipeError("the client is gone, or the body is longer than its content-length")

    def end(self, is_complete: bool = True) -> None:
        """The client sees an error at the end of a body that is not complete."""
        stream, body = self._stream, self._body
        if body is None:
            return
        self._stream = self._body = None
        stream.__exit__(None, None, None)
        if not is_complete:
            body.__exit__(None, None, None)
            return
        try:
            wasi.OutgoingBody.finish(body, None)
        except Err:
            # The body is shorter than its content-length, which is right for HEAD. The host reports other cases.
            pass


def respond(response: Response, writer: Writer) -> None:
    body = response.body
    is_stream = not isinstance(body, str) and isinstance(body, Iterator)
    content, kind = (b"", "application/octet-stream") if is_stream else encoded(body)
    pairs = [("content-type", kind.encode())]
    if response._headers:
        own = [(name, header_bytes(value)) for name, value in response.headers.multi_items()]
        pairs = own if "content-type" in response.headers else pairs + own
    if not is_stream and writer.pack(int(response.status), pairs, content):
        return
    writer.start(response.status, pairs)
    if is_stream:
        for chunk in body:
            writer.write(chunk.encode() if isinstance(chunk, str) else chunk)
    else:
        writer.write(content)


def _send_result(result: object, writer: Writer) -> None:
    if not isinstance(result, Response):
        raise TypeError(f"the handler must return a Response, but it returned a {type(result).__name__}")
    respond(result, writer)


def _asynchronous(app: Callable[..., Any]) -> Callable[[Request, Writer], None]:
    from ._loop import run_handler

    def serve(request: Request, writer: Writer) -> None:
        def send(result: object, has_work: bool) -> None:
            # A packed response would wait for that work.
            writer.may_pack &= not has_work
            _send_result(result, writer)
            writer.end()

        run_handler(app(request), send)

    return serve


class Server:
    """Chooses the protocol of `app` by its number of parameters."""

    def __init__(self, app: Callable[..., Any]) -> None:
        parameters = inspect.signature(app).parameters.values()
        count = sum(one.default is one.empty and one.kind < one.VAR_POSITIONAL for one in parameters)
        is_async = inspect.iscoroutinefunction(app) or inspect.iscoroutinefunction(type(app).__call__)
        if count == 1 and is_async:
            self._serve = _asynchronous(app)
        elif count == 1:
            self._serve = lambda request, writer: _send_result(app(request), writer)
        elif is_async or count == 3:
            from ._asgi import adapter

            self._serve = adapter(app)
        else:
            from ._wsgi import adapter

            self._serve = adapter(app)

    def handle(self, incoming: Any, response_out: Any) -> None:
        request = Request(incoming)
        self.answer(request, Writer(response_out))
        request._close()

    def answer(self, request: Request, writer: Writer) -> None:
        try:
            self._serve(request, writer)
            if not writer.has_started:
                raise RuntimeError("the app returned without a response")
        except Exception as error:
            is_client_gone = writer.has_failed
            if not is_client_gone:
                _report.uncaught(error)
            if not writer.has_started:
                respond(Response("Internal Server Error\n", 500), writer)
            elif writer.is_open:
                writer.end(is_complete=False)
                # The host counts this failure once only if the invocation fails as a whole.
                if not is_client_gone:
                    os._exit(1)
        writer.end()


class PackedServer:
    """Implements weft:http/packed-handler, in which a small request and its response each take one call."""

    def __init__(self, server: Server) -> None:
        self._server = server

    def handle(self, packed: bytes, incoming: Any, response_out: Any) -> bytes:
        _report.is_packed = True
        kept.extend((incoming, response_out))

        writer = Writer(response_out, may_pack=True)
        self._server.answer(Request._unpacked(packed, incoming), writer)
        return writer.packed
