"""Adapts the standard library and popular packages to an actor, which has no threads, sockets, disk or OpenSSL."""

import contextlib
import functools
import importlib
import io
import operator
import os
import re
import sys
import types
from collections.abc import Callable, Iterator
from typing import Any

from weft_sdk._options import refuse, warn_of_ignored

from . import image, routes

_BY_HOST = "the host opens the connections, and verifies every certificate"


def _passwords() -> Any:
    if "wit_world.imports.hashing" not in sys.modules:
        raise RuntimeError("hashing a password needs the host: add `import weft_sdk.passwords` to app.py")
    return importlib.import_module("weft_sdk.passwords")


def _hashlib(hashlib: Any) -> None:
    def pbkdf2_hmac(hash_name: str, password: bytes, salt: bytes, iterations: int, dklen: int | None = None) -> bytes:
        passwords, digest = _passwords(), hash_name.lower().replace("-", "")
        length = hashlib.new(digest).digest_size if dklen is None else dklen
        return passwords.derive(password, salt, length, passwords.Pbkdf2(iterations, digest))

    def scrypt(password: bytes, *, salt: bytes, n: int, r: int, p: int, maxmem: int = 0, dklen: int = 64) -> bytes:
        if n < 2 or n & (n - 1):
            raise ValueError("n must be a power of 2")
        passwords = _passwords()
        return passwords.derive(password, salt, dklen, passwords.Scrypt(n.bit_length() - 1, r, p))

    hashlib.pbkdf2_hmac, hashlib.scrypt = pbkdf2_hmac, scrypt


def _asyncio(asyncio: Any) -> None:
    # That module is not complete yet if it is the first to import asyncio.
    loop = importlib.import_module("weft_sdk._loop")
    asyncio.new_event_loop = asyncio.events.new_event_loop = lambda: loop.Loop()


def _logging(logging: Any) -> None:
    """Changes the existing handlers, because one more handler on the root logger would disable `basicConfig`."""
    from weft_sdk import _report

    write = logging.StreamHandler.emit

    def emit(handler: Any, record: Any) -> None:
        if image.is_building or not _report.is_for_host(handler):
            return write(handler, record)
        try:
            _report.record(handler, record)
        except Exception:
            handler.handleError(record)

    logging.StreamHandler.emit = emit


def _starlette_responses(responses: Any) -> None:
    """Runs the background tasks of a stream whose client has left, as under uvicorn."""
    from weft_sdk._loop import has_client_left

    anyio, asyncio = importlib.import_module("anyio"), importlib.import_module("asyncio")
    original = responses.StreamingResponse.stream_response

    async def stream_response(response: Any, send: Any) -> None:
        try:
            await original(response, send)
        except (BrokenPipeError, asyncio.CancelledError) as error:
            if response.background and (isinstance(error, BrokenPipeError) or has_client_left()):
                with anyio.CancelScope(shield=True):
                    # The tasks often use what the generator's `finally` has left.
                    if close := getattr(response.body_iterator, "aclose", None):
                        await close()
                    await response.background()
            raise

    responses.StreamingResponse.stream_response = stream_response


def _socket(socket: Any) -> None:
    def look_up(*_: object, **options: object) -> None:
        raise socket.gaierror(
            getattr(socket, "EAI_FAIL", -4), "an actor cannot look up names or open sockets: use an HTTP client"
        )

    for name in ("getaddrinfo", "gethostbyaddr", "gethostbyname", "gethostbyname_ex", "getnameinfo"):
        setattr(socket, name, look_up)


def _tempfile(tempfile: Any) -> None:
    """Keeps temporary files without a name in memory. Web frameworks put large uploads into such files."""

    def temporary_file(
        mode: str = "w+b", buffering: int = -1, encoding: Any = None, newline: Any = None, *_: Any, **options: Any
    ) -> Any:
        content = io.BytesIO()
        return (
            content if "b" in mode else io.TextIOWrapper(content, encoding or "utf-8", options.get("errors"), newline)
        )

    tempfile.TemporaryFile = temporary_file
    tempfile.SpooledTemporaryFile.rollover = lambda _: None


def _anyio(to_thread: Any) -> None:
    async def run_sync(function: Callable[..., Any], *args: Any, **options: Any) -> Any:
        return function(*args)

    to_thread.run_sync = run_sync


def _sqlalchemy_concurrency(concurrency: Any) -> None:
    """The driver blocks instead of awaiting, so the async API needs no greenlets."""

    async def greenlet_spawn(
        function: Callable[..., Any], *args: Any, _require_await: bool = False, **more: Any
    ) -> Any:
        return function(*args, **more)

    concurrency.greenlet_spawn, concurrency.AsyncAdaptedLock = greenlet_spawn, contextlib.nullcontext
    concurrency._concurrency_shim = types.SimpleNamespace(_initialize=lambda **_: None, getcurrent=lambda: None)


def _argon2(utilities: Any) -> None:
    """The host computes the hashes, so the package need not restrict them on Wasm."""
    utilities._is_wasm = lambda: False


def _django_settings(defaults: Any) -> None:
    """Keeps large uploads in memory, because Django would put them into files with names."""
    defaults.FILE_UPLOAD_MAX_MEMORY_SIZE = sys.maxsize


def _django_signals(signals: Any) -> None:
    """Reports the exceptions of views. Without `DEBUG`, Django would only send them by mail."""
    from weft_sdk import _report

    def report(**_: object) -> None:
        error = sys.exc_info()[1]
        if error and not importlib.import_module("django.conf").settings.DEBUG:
            _report.uncaught(error)

    signals.got_request_exception.connect(report, weak=False)


def _whole(body: Any) -> Any:
    if hasattr(body, "read"):
        return body.read()
    return body if body is None or isinstance(body, str | bytes | bytearray | memoryview) else b"".join(body)


def _is_unsent(error: OSError) -> bool:
    """Whether the host's code of the error says that no server has got the request."""
    return bool(re.search(r"\((dns.\w+|connection.(refused|timeout)|destination.[\w-]+)\)", str(error), re.IGNORECASE))


def _send(method: str, url: str, headers: Any, body: Any, timeout: Any) -> Any:
    from weft_sdk.http import send

    return send(method, url, headers, _whole(body), timeout if isinstance(timeout, int | float) else None)


def _urllib(request: Any) -> None:
    def http_open(_: object, outgoing: Any) -> Any:
        try:
            answer = _send(
                outgoing.get_method(), outgoing.full_url, outgoing.header_items(), outgoing.data, outgoing.timeout
            )
        except OSError as error:
            raise request.URLError(error) from error
        headers = request.http.client.HTTPMessage()
        for name, value in answer.headers.multi_items():
            headers[name] = value
        response = request.addinfourl(io.BytesIO(answer.body), headers, outgoing.full_url, answer.status)
        response.msg = response.reason = request.http.client.responses.get(answer.status, "")
        response.getheader, response.getheaders = headers.get, headers.items
        return response

    request.HTTPHandler.http_open = request.HTTPHandler.https_open = http_open
    request.HTTPHandler.https_request = request.HTTPHandler.http_request

    # Packages import this class, which exists only with `ssl`.
    def init(handler: object, debuglevel: int = 0, context: object = None, **options: object) -> None:
        warn_of_ignored("urllib", {"context": context}, _BY_HOST)
        request.HTTPHandler.__init__(handler)

    request.HTTPSHandler = type("HTTPSHandler", (request.HTTPHandler,), {"__init__": init})


def _check_verify(owner: str, verify: object) -> None:
    """A package's file has public authorities. With any other file, the code wants to trust fewer servers."""
    is_file = isinstance(verify, str | os.PathLike)
    refuse(owner, {"verify": is_file and not re.match(r"/\d+/", str(verify))}, _BY_HOST)
    warn_of_ignored(owner, {"verify": verify is False}, _BY_HOST)


def _requests(adapters: Any) -> None:
    import http.client

    import urllib3

    def attempt(outgoing: Any, body: Any, timeout: Any) -> Any:
        answer = _send(outgoing.method, outgoing.url, outgoing.headers, body, timeout)

        # requests reads cookies from the message of http.client.
        message = http.client.HTTPMessage()
        for name, value in answer.headers.multi_items():
            message[name] = value
        original: Any = types.SimpleNamespace(msg=message, isclosed=lambda: True, close=lambda: None)
        return urllib3.HTTPResponse(
            io.BytesIO(answer.body),
            urllib3.HTTPHeaderDict(answer.headers.multi_items()),
            answer.status,
            reason=http.client.responses.get(answer.status),
            preload_content=False,
            original_response=original,
            request_method=outgoing.method,
        )

    def after_failure(retries: Any, outgoing: Any, error: OSError) -> Any:
        """urllib3 repeats any request after the first kind of error, and only an idempotent one after the second."""
        errors = urllib3.exceptions
        cause = errors.ConnectTimeoutError(error) if _is_unsent(error) else errors.ProtocolError(error)
        try:
            return retries.increment(outgoing.method, outgoing.url, error=cause)
        except errors.HTTPError:
            kind = adapters.ReadTimeout if isinstance(error, TimeoutError) else adapters.ConnectionError
            raise kind(error, request=outgoing) from error

    def send(adapter: Any, outgoing: Any, stream: bool = False, timeout: Any = None, *_: Any, **options: Any) -> Any:
        proxy = adapters.select_proxy(outgoing.url, options.get("proxies"))
        refuse("requests", {"cert": options.get("cert"), "proxies": proxy}, _BY_HOST)
        _check_verify("requests", options.get("verify", True))

        retries, body = adapter.max_retries, _whole(outgoing.body)
        while True:
            try:
                response = attempt(outgoing, body, timeout[1] if isinstance(timeout, tuple) else timeout)
            except OSError as error:
                (retries := after_failure(retries, outgoing, error)).sleep()
                continue

            if not retries.is_retry(outgoing.method, response.status, "Retry-After" in response.headers):
                return adapter.build_response(outgoing, response)
            try:
                (retries := retries.increment(outgoing.method, outgoing.url, response)).sleep(response)
            except urllib3.exceptions.MaxRetryError as error:
                if retries.raise_on_status:
                    raise adapters.RetryError(error, request=outgoing) from error
                return adapter.build_response(outgoing, response)

    adapters.HTTPAdapter.send = send


def _httpx(httpx: Any) -> None:
    from weft_sdk.http import send, send_async

    @contextlib.contextmanager
    def arguments_of(outgoing: Any, body: bytes) -> Iterator[tuple[Any, ...]]:
        timeout = outgoing.extensions.get("timeout", {}).get("read")
        try:
            yield outgoing.method, str(outgoing.url), outgoing.headers.multi_items(), body or None, timeout
        except ConnectionError as error:
            raise httpx.ConnectError(str(error)) from error
        except OSError as error:
            # A body that fails has its reason only in the text.
            raise (httpx.ReadTimeout if "timeout" in str(error).lower() else httpx.ReadError)(str(error)) from error

    def response_of(answer: Any) -> Any:
        return httpx.Response(answer.status, headers=answer.headers.multi_items(), stream=httpx.ByteStream(answer.body))

    def handle(_: object, outgoing: Any) -> Any:
        with arguments_of(outgoing, outgoing.read()) as arguments:
            return response_of(send(*arguments))

    async def handle_async(_: object, outgoing: Any) -> Any:
        with arguments_of(outgoing, await outgoing.aread()) as arguments:
            return response_of(await send_async(*arguments))

    def init(_: object, verify: object = True, *__: object, **options: object) -> None:
        refused = ("cert", "local_address", "proxy", "retries", "uds")
        refuse("httpx", {name: options.get(name) for name in refused}, _BY_HOST)
        _check_verify("httpx", verify)

    common = {"__init__": init}
    blocking = type("HTTPTransport", (httpx.BaseTransport,), {**common, "handle_request": handle})
    awaited = type("AsyncHTTPTransport", (httpx.AsyncBaseTransport,), {**common, "handle_async_request": handle_async})
    for module in (httpx, httpx._client):
        module.HTTPTransport, module.AsyncHTTPTransport = blocking, awaited


_WITHOUT_ROUTES = "traces and metrics do not name the app's routes"
# The members that the patch of each package's module needs, and what happens without that patch.
_EXPECTED = {
    "anyio.to_thread": ("run_sync", "handlers without `async` fail"),
    "django.conf.global_settings": ("FILE_UPLOAD_MAX_MEMORY_SIZE", "large uploads fail"),
    "django.core.handlers.base": ("BaseHandler.resolve_request", _WITHOUT_ROUTES),
    "django.core.signals": ("got_request_exception", "the exceptions of views are not reported"),
    "fastapi.routing": ("APIRoute", _WITHOUT_ROUTES),
    "flask.app": ("Flask.preprocess_request request", _WITHOUT_ROUTES),
    "httpx": ("_client.HTTPTransport _client.AsyncHTTPTransport", "its requests fail"),
    "requests.adapters": ("HTTPAdapter.send", "its requests fail"),
    "sqlalchemy.util.concurrency": ("greenlet_spawn", "its async API fails"),
    "starlette.responses": ("StreamingResponse.stream_response", "a stopped stream loses its background tasks"),
    "starlette.routing": ("Route.handle Mount.handle", _WITHOUT_ROUTES),
}


def _warn_of_mismatch(name: str) -> None:
    package = name.partition(".")[0]
    found = (re.search(rf"/{package}-([^/]+)\.dist-info$", folder, re.IGNORECASE) for folder in image.folders)
    version = next((each[1] for each in found if each), "of an unknown version")

    text = f"Weft's patch does not match this version, so {_EXPECTED[name][1]}: use another version, or upgrade Weft"
    print(f"warning: {package} {version}: {text}", file=sys.stderr)


def _patch_if_matching(patch: Callable[[Any], None], module: Any) -> None:
    try:
        operator.attrgetter(*_EXPECTED[module.__name__][0].split())(module)
    except AttributeError:
        _warn_of_mismatch(module.__name__)
    else:
        patch(module)


def _check_patches(site_packages: str) -> None:
    """Makes each patch of a package warn if it does not match, also if the package no longer has the module."""
    for name in _EXPECTED:
        image.patches[name] = functools.partial(_patch_if_matching, image.patches[name])

        path = f"{site_packages}/{name.replace('.', '/')}"
        is_missing = f"{path}.py" not in image.files and path not in image.folders
        if is_missing and f"{site_packages}/{name.partition('.')[0]}" in image.folders:
            _warn_of_mismatch(name)


def install(site_packages: str) -> None:
    image.patches.update(
        {
            "anyio.to_thread": _anyio,
            "argon2._utils": _argon2,
            "asyncio": _asyncio,
            "django.conf.global_settings": _django_settings,
            "django.core.handlers.base": routes.django,
            "django.core.signals": _django_signals,
            "fastapi.routing": routes.fastapi,
            "flask.app": routes.flask,
            "hashlib": _hashlib,
            "httpx": _httpx,
            "logging": _logging,
            "opentelemetry.metrics": lambda _: importlib.import_module("weft_sdk._meter").install(),
            "opentelemetry.trace": lambda _: importlib.import_module("weft_sdk._tracer").install(),
            "requests.adapters": _requests,
            "socket": _socket,
            "sqlalchemy.util.concurrency": _sqlalchemy_concurrency,
            "starlette.responses": _starlette_responses,
            "starlette.routing": routes.starlette,
            "tempfile": _tempfile,
            "urllib.request": _urllib,
        }
    )
    _check_patches(site_packages)

    for name, patch in image.patches.items():
        if name in sys.modules:
            patch(sys.modules[name])
