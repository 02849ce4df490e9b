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
        "REMOTE_ADDR": client_of(request),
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
        key, value = header.upper().replace("-", "_"), raw.decode("latin-1")
        key = key if key in ("CONTENT_TYPE", "CONTENT_LENGTH") else f"HTTP_{key}"
        environ[key] = f"{environ[key]}{'; ' if header == 'cookie' else ','}{value}" if key in environ else value
    # A route with `stripPrefix` passes its path in this header, which the app needs to write its own URLs.
    environ["SCRIPT_NAME"] = environ.get("HTTP_X_FORWARDED_PREFIX", "")
    return environ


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
            for data in filter(None, body):
                write(data)
            write(b"")
            writer.end()
        finally:
            if hasattr(body, "close"):
                body.close()

    return serve
