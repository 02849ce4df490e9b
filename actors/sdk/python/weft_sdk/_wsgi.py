"""Runs a WSGI app (PEP 3333)."""

import io
import sys
from collections.abc import Callable, Iterator
from typing import Any
from urllib.parse import unquote

from ._server import Writer
from .http import Request, header_bytes


class _Input(io.RawIOBase):
    def __init__(self, request: Request) -> None:
        self._request = request
        self._rest = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        chunks: Iterator[bytes] = self._request.chunks
        self._rest = self._rest or memoryview(next(filter(None, chunks), b""))
        count = min(len(buffer), len(self._rest))
        buffer[:count], self._rest = self._rest[:count], self._rest[count:]
        return count


def client_of(request: Request) -> str:
    """The host writes this header itself, and removes a value that a client sends."""
    forwarded = b",".join(value for name, value in request.raw_headers if name == "x-forwarded-for")
    return forwarded.decode("latin-1").rpartition(",")[2].strip()


def _key_of(header: str) -> str:
    key = header.upper().replace("-", "_")
    return key if key in ("CONTENT_TYPE", "CONTENT_LENGTH") else f"HTTP_{key}"


# The keys of the headers that most requests have.
_KEYS = {
    header: _key_of(header)
    for header in """accept accept-encoding accept-language authorization cache-control content-length content-type
    forwarded host if-modified-since if-none-match origin priority referer sec-ch-ua sec-ch-ua-mobile sec-ch-ua-platform
    sec-fetch-dest sec-fetch-mode sec-fetch-site sec-fetch-user traceparent user-agent x-forwarded-for x-forwarded-host
    x-forwarded-proto x-request-id cookie""".split()
}


def server_of(request: Request) -> tuple[str, int]:
    name, _, port = request.host.rpartition(":")
    return (name, int(port)) if name and port.isdigit() else (request.host, 443 if request.scheme == "https" else 80)


def _environ(request: Request) -> dict[str, Any]:
    name, port = server_of(request)
    environ: dict[str, Any] = {
        "REQUEST_METHOD": request.method,
        "SCRIPT_NAME": "",
        "PATH_INFO": unquote(request.raw_path.encode().decode("latin-1"), "latin-1"),
        "QUERY_STRING": request.query_string.encode().decode("latin-1"),
        "SERVER_NAME": name,
        "SERVER_PORT": str(port),
        "SERVER_PROTOCOL": "HTTP/1.1",
        "wsgi.version": (1, 0),
        "wsgi.url_scheme": request.scheme,
        "wsgi.input": io.BufferedReader(_Input(request), 8192),
        # A body without a content-length can be read to its end.
        "wsgi.input_terminated": True,
        "wsgi.errors": sys.stderr,
        "wsgi.multithread": False,
        "wsgi.multiprocess": True,
        "wsgi.run_once": False,
    }
    for header, raw in request.raw_headers:
        # Otherwise a client could forge X-Forwarded-For as X_Forwarded_For. gunicorn drops these headers too.
        if "_" in header:
            continue
        key, value = _KEYS.get(header) or _key_of(header), raw.decode("latin-1")
        environ[key] = f"{environ[key]}{'; ' if header == 'cookie' else ','}{value}" if key in environ else value
    environ["REMOTE_ADDR"] = environ.get("HTTP_X_FORWARDED_FOR", "").rpartition(",")[2].strip()
    # A route with `stripPrefix` passes its path in this header, which the app needs to write its own URLs.
    environ["SCRIPT_NAME"] = environ.get("HTTP_X_FORWARDED_PREFIX", "")
    return environ


def _is_in_memory(body: Any) -> bool:
    """Whether a body is complete, and closing it runs no code of the app, for which the response must not wait."""
    if type(body) in (list, tuple):
        return True
    # Werkzeug wraps each body in an iterator, whose last callback closes the response.
    callbacks: Any = getattr(body, "_callbacks", ())
    response: Any = getattr(callbacks[-1], "__self__", None) if 0 < len(callbacks) <= 2 else None
    return getattr(response, "_on_close", None) == [] and type(response.response) in (list, tuple)


def adapter(app: Callable[..., Any]) -> Callable[[Request, Writer], None]:
    def serve(request: Request, writer: Writer) -> None:
        head: list[Any] = []

        def write(data: bytes) -> None:
            if not writer.has_started:
                status, headers = head
                writer.start(int(status[:3]), [(name, header_bytes(value)) for name, value in headers])
            writer.write(data)

        def start_response(
            status: str, headers: list[tuple[str, str]], exc_info: Any = None
        ) -> Callable[[bytes], None]:
            if exc_info and writer.has_started:
                raise exc_info[1]
            head[:] = status, headers
            return write

        body = app(_environ(request), start_response)
        try:
            pieces = body
            if head and not writer.has_started and _is_in_memory(body):
                pieces = [b"".join(body)]
                if writer.pack(int(head[0][:3]), [(name, header_bytes(value)) for name, value in head[1]], pieces[0]):
                    return
            for data in filter(None, pieces):
                write(data)
            write(b"")
            writer.end()
        finally:
            if hasattr(body, "close"):
                body.close()

    return serve
