"""Requests and responses as plain values, and outgoing requests."""

import base64
import contextlib
import gzip
import json
from collections.abc import Generator, Iterable, Iterator, Mapping, MutableMapping
from functools import cached_property
from typing import Any
from urllib.parse import parse_qsl, quote, unquote, urljoin, urlsplit

from componentize_py_types import Err
from wit_world.imports import http_types as wasi
from wit_world.imports import outgoing_handler

from ._host import case_of
from ._streams import read_all_async, read_chunks, write_all, write_all_async

Pairs = Mapping[str, Any] | Iterable[tuple[str, Any]]
"""A list as a value, or a repeated name, gives that name several values."""

_METHODS = {
    name.upper(): getattr(wasi, f"Method_{name}")
    for name in "Get Head Post Put Delete Connect Options Trace Patch".split()
}
_METHOD_NAMES = {kind: name for name, kind in _METHODS.items()}
# The host sets these headers, and rejects them in a request or a response.
_OF_HOST = frozenset("connection host http2-settings keep-alive proxy-connection te transfer-encoding upgrade".split())
_REDIRECTS_MAX = 20


class MultiDict(MutableMapping[str, str]):
    """Names with values. If a name is repeated, indexing returns its last value, and `getlist` returns all values."""

    def __init__(self, pairs: Pairs = ()) -> None:
        self._pairs: list[tuple[str, str]] = []
        if isinstance(pairs, MultiDict):
            pairs = pairs.multi_items()
        for name, value in pairs.items() if isinstance(pairs, Mapping) else pairs:
            for one in value if isinstance(value, list | tuple) else [value]:
                self.add(name, one)

    def _key(self, name: str) -> str:
        return name

    def add(self, name: str, value: Any) -> None:
        """Adds a value, and keeps the other values of the name."""
        self._pairs.append((self._key(name), value.decode("latin-1") if isinstance(value, bytes) else str(value)))

    def getlist(self, name: str) -> list[str]:
        name = self._key(name)
        return [value for own, value in self._pairs if own == name]

    def multi_items(self) -> list[tuple[str, str]]:
        """Returns all pairs in their order."""
        return list(self._pairs)

    def __getitem__(self, name: str) -> str:
        if values := self.getlist(name):
            return values[-1]
        raise KeyError(name)

    def __setitem__(self, name: str, value: Any) -> None:
        self.pop(name, None)
        self.add(name, value)

    def __delitem__(self, name: str) -> None:
        if not self.getlist(name):
            raise KeyError(name)
        self._pairs = [pair for pair in self._pairs if pair[0] != self._key(name)]

    def __iter__(self) -> Iterator[str]:
        return iter(dict(self._pairs))

    def __len__(self) -> int:
        return len(dict(self._pairs))

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self._pairs!r})"


class Headers(MultiDict):
    """A `MultiDict` whose names ignore letter case."""

    def _key(self, name: str) -> str:
        return name.lower()


class Request:
    """An incoming request. Each part is read from the host when it is first used."""

    # The names and the values of its headers, each in one line, if the host has packed the request.
    _lines: bytes | None = None

    def __init__(self, incoming: Any) -> None:
        self._incoming = incoming
        target: str = incoming.path_with_query() or "/"
        self.raw_path, _, self.query_string = target.partition("?")
        self.path: str = unquote(self.raw_path)

    @classmethod
    def _unpacked(cls, packed: bytes, incoming: Any) -> "Request":
        line, lines, *body = packed.split(b"\0", 2)
        method, _, url = line.decode().partition(" ")
        scheme, _, host, target = url.split("/", 3)

        request = cls.__new__(cls)
        request._incoming, request._lines = incoming, lines
        request.method, request.scheme, request.host = method, scheme[:-1], host
        request.raw_path, _, request.query_string = f"/{target}".partition("?")
        request.path = unquote(request.raw_path)
        if body:
            request.chunks = filter(None, body)
        return request

    @cached_property
    def method(self) -> str:
        method = self._incoming.method()
        return _METHOD_NAMES.get(type(method)) or method.value

    @cached_property
    def scheme(self) -> str:
        return "https" if isinstance(self._incoming.scheme(), wasi.Scheme_Https) else "http"

    @cached_property
    def host(self) -> str:
        """The host name that the client asked for, with the port if the client named one."""
        return self._incoming.authority() or "localhost"

    @property
    def url(self) -> str:
        return f"{self.scheme}://{self.host}{self.raw_path}{self.query_string and '?'}{self.query_string}"

    @cached_property
    def query(self) -> MultiDict:
        return MultiDict(parse_qsl(self.query_string, keep_blank_values=True))

    @cached_property
    def raw_headers(self) -> list[tuple[str, bytes]]:
        if self._lines is not None:
            names = self._lines.decode("latin-1").split("\n")[:-1:2]
            return [("host", self.host.encode()), *zip(names, self._lines.split(b"\n")[1::2], strict=True)]
        with self._incoming.headers() as fields:
            pairs = [(name.lower(), value) for name, value in fields.entries()]
        return pairs if any(name == "host" for name, _ in pairs) else [("host", self.host.encode()), *pairs]

    @cached_property
    def headers(self) -> Headers:
        return Headers(self.raw_headers)

    @cached_property
    def chunks(self) -> Iterator[bytes]:
        """The body, piece by piece. Use either this or `body`."""
        return _chunks_of(self._incoming)

    @cached_property
    def body(self) -> bytes:
        return b"".join(self.chunks)

    def json(self) -> Any:
        return json.loads(self.body)

    def _close(self) -> None:
        """Releases the handles in the order that the host requires."""
        if "chunks" in self.__dict__:
            self.chunks.close()  # type: ignore[attr-defined]
        self._incoming.__exit__(None, None, None)


def _chunks_of(message: Any) -> Iterator[bytes]:
    with message.consume() as body:
        yield from read_chunks(body.stream())


class Response:
    """A body that is not text, bytes or an iterator of chunks is sent as JSON."""

    def __init__(self, body: Any = b"", status: int = 200, headers: Pairs = ()) -> None:
        self.body, self.status = body, status
        self._headers = headers

    @property
    def headers(self) -> Headers:
        if not isinstance(self._headers, Headers):
            self._headers = Headers(self._headers)
        return self._headers

    @headers.setter
    def headers(self, headers: Pairs) -> None:
        self._headers = headers

    def text(self) -> str:
        """The body of a response from `fetch`, decoded with the charset that the response names."""
        charset = self.headers.get("content-type", "").lower().partition("charset=")[2].split(";")[0]
        return self.body.decode(charset.strip('" ') or "utf-8")

    def json(self) -> Any:
        return json.loads(self.body)


def encoded(body: Any) -> tuple[bytes, str]:
    """Returns the bytes of a body, and its media type."""
    if isinstance(body, str):
        return body.encode(), "text/plain; charset=utf-8"
    if isinstance(body, bytes | bytearray | memoryview):
        return bytes(body), "application/octet-stream"
    return json.dumps(body, default=_as_json).encode(), "application/json"


def _as_json(value: object) -> dict[str, str]:
    if isinstance(value, MultiDict):
        return dict(value)
    raise TypeError(f"JSON has no type for a {type(value).__name__}")


def header_bytes(value: str) -> bytes:
    """Bytes that were read as Latin-1 stay the same, and other text is sent as UTF-8."""
    try:
        return value.encode("latin-1")
    except UnicodeEncodeError:
        return value.encode()


def fields_of(pairs: list[tuple[str, bytes]]) -> Any:
    try:
        return wasi.Fields.from_list([pair for pair in pairs if pair[0].lower() not in _OF_HOST])
    except Err as error:
        failure = case_of(error.value)
    raise ValueError(f"a header is rejected ({failure}): check {', '.join(name for name, _ in pairs)}")


def _start(method: str, url: str, headers: Pairs, body: Any, timeout: float | None) -> tuple[Any, Any, bytes]:
    """Starts a request. Returns its future response, its outgoing body, and the content for that body."""
    parts, own = urlsplit(url), Headers(headers)
    if parts.scheme not in ("http", "https") or not parts.netloc:
        raise ValueError(f"expected a URL that begins with http:// or https://, but got {url!r}")
    if parts.username is not None:
        login = f"{unquote(parts.username)}:{unquote(parts.password or '')}"
        own.setdefault("authorization", f"Basic {base64.b64encode(login.encode()).decode()}")
    content = b""
    if body is not None:
        content, kind = encoded(body)
        own["content-length"] = len(content)
        if not isinstance(body, bytes | bytearray | memoryview):
            own.setdefault("content-type", kind)
    request = wasi.OutgoingRequest(fields_of([(name, header_bytes(value)) for name, value in own.multi_items()]))
    options = wasi.RequestOptions()
    host = parts.netloc.rpartition("@")[2]
    try:
        request.set_method(_METHODS[method]() if method in _METHODS else wasi.Method_Other(method))
        request.set_scheme(wasi.Scheme_Https() if parts.scheme == "https" else wasi.Scheme_Http())
        request.set_authority(host if host.isascii() else host.encode("idna").decode())
        request.set_path_with_query(
            quote((parts.path or "/") + (parts.query and "?" + parts.query), safe="%!$&'()*+,/:;=?@[]")
        )
    except Err:
        raise ValueError(f"the method or the URL is invalid: {method} {url}") from None
    if timeout is not None:
        for limit in (options.set_connect_timeout, options.set_first_byte_timeout, options.set_between_bytes_timeout):
            limit(max(1, round(timeout * 1e9)))
    try:
        outgoing = request.body()
        return outgoing_handler.handle(request, options), outgoing, content
    except Err as error:
        raise _failure(url, error) from None


def _failure(url: str, error: Any) -> OSError:
    host = urlsplit(url).netloc.rpartition("@")[2]
    code = case_of(error.value)
    advice = ": add the server to the `allow` of the actor's link" if code.endswith(("denied", "prohibited")) else ""
    kind = TimeoutError if code.endswith("timeout") else ConnectionError
    return kind(f"the request to {host} failed ({code}){advice}")


def _response_of(url: str, future: Any) -> Any:
    result = future.get().value
    if isinstance(result, Err):
        raise _failure(url, result)
    return result.value


def send(method: str, url: str, headers: Pairs = (), body: Any = None, timeout: float | None = None) -> Response:
    """Like `fetch`, but sends exactly one request, and returns its response as it is."""
    future, outgoing, content = _start(method, url, headers, body, timeout)

    # The server may have answered without reading the body. Otherwise, the result has the reason.
    with contextlib.suppress(Err):
        with outgoing.write() as stream:
            write_all(stream, content)
        wasi.OutgoingBody.finish(outgoing, None)
    with future.subscribe() as ready:
        ready.block()

    with _response_of(url, future) as response:
        with response.headers() as fields:
            pairs = fields.entries()
        return Response(b"".join(_chunks_of(response)), response.status(), pairs)


async def send_async(
    method: str, url: str, headers: Pairs = (), body: Any = None, timeout: float | None = None
) -> Response:
    """Like `send`, but lets other tasks run meanwhile."""
    from ._loop import ready

    future, outgoing, content = _start(method, url, headers, body, timeout)
    with future:
        with contextlib.suppress(Err):
            with outgoing.write() as stream:
                await write_all_async(stream, content)
            wasi.OutgoingBody.finish(outgoing, None)
        await ready(future.subscribe())

        with _response_of(url, future) as response, response.consume() as incoming:
            with response.headers() as fields:
                pairs = fields.entries()
            return Response(await read_all_async(incoming.stream()), response.status(), pairs)


def fetch(
    url: str, *, method: str = "GET", headers: Pairs = (), body: Any = None, timeout: float | None = None
) -> Response:
    """Sends a request, follows redirects, and returns a response whose body is bytes.

    A body that is not text or bytes is sent as JSON. `timeout` limits each wait, in seconds. Raises `ConnectionError`
    or `TimeoutError` if no response arrives. A status such as 404 is not an error.
    """
    requests = _with_redirects(method.upper(), url, Headers(headers), body)
    request = next(requests)
    try:
        while True:
            request = requests.send(send(*request, timeout))
    except StopIteration as end:
        return end.value


async def fetch_async(
    url: str, *, method: str = "GET", headers: Pairs = (), body: Any = None, timeout: float | None = None
) -> Response:
    """Like `fetch`, but lets other tasks run meanwhile."""
    requests = _with_redirects(method.upper(), url, Headers(headers), body)
    request = next(requests)
    try:
        while True:
            request = requests.send(await send_async(*request, timeout))
    except StopIteration as end:
        return end.value


def _with_redirects(
    method: str, url: str, own: Headers, body: Any
) -> Generator[tuple[str, str, Headers, Any], Response, Response]:
    """Yields each request of a `fetch`, takes its response, and returns the last response."""
    for _ in range(_REDIRECTS_MAX + 1):
        response = yield method, url, own, body
        if response.status not in (301, 302, 303, 307, 308) or "location" not in response.headers:
            if response.body and response.headers.get("content-encoding", "").lower() == "gzip":
                response.body = gzip.decompress(response.body)
                for name in ("content-encoding", "content-length"):
                    response.headers.pop(name, None)
            return response
        previous, url = url, urljoin(url, response.headers["location"])
        dropped = []
        if (response.status == 303 and method != "HEAD") or (response.status < 303 and method == "POST"):
            method, body, dropped = "GET", None, ["content-type", "content-length"]
        if urlsplit(url)[:2] != urlsplit(previous)[:2]:
            dropped += ["authorization", "cookie"]
        for name in dropped:
            own.pop(name, None)
    raise ConnectionError(f"the request was redirected more than {_REDIRECTS_MAX} times")
