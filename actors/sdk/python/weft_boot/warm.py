"""Does work during the build that every request would repeat, because each request is the app's first request.

Python specializes the code that runs often, and frameworks import modules and fill caches at their first request. The
requests here go to separate apps, with a stand-in for the host. None of the user's handlers run.
"""

import contextlib
import importlib
import logging
import sys
from collections.abc import Callable
from types import ModuleType, SimpleNamespace
from typing import Any

import componentize_py_runtime
from componentize_py_types import Err, Ok
from wit_world.imports import http_types as http
from wit_world.imports import streams

from weft_sdk import _report, _server
from weft_sdk.http import Request, Response

from . import exports, routes

# Python specializes an instruction after it has run a few times, but waits longer after a failed attempt.
ROUNDS = 60
PACKED_GET = b"GET http://localhost/warm\0accept\n*/*\nuser-agent\nwarm\n\0"
PACKED_POST = b"POST http://localhost/warm?json=1\0content-type\napplication/json\ncontent-length\n2\n\0{}"
ROWS = '[{"rows":[{"id":1,"name":"a"}],"exact":[]}]'


def _apps() -> list[Callable[..., Any]]:
    def plain(request: Request) -> Response:
        if request.query.get("json"):
            return Response(
                {"method": request.method, "accept": request.headers.get("accept"), "len": len(request.body)}
            )
        return Response(f"{request.path}\n")

    apps: list[Callable[..., Any]] = [plain]
    if flask := sys.modules.get("flask"):
        app = flask.Flask("weft_boot")

        def view(name: str) -> Any:
            return {"name": name, "body": flask.request.get_json(silent=True)} if flask.request.args else name

        app.add_url_rule("/<name>", "warm", view, methods=["GET", "POST"])
        apps.append(app)
    if applications := sys.modules.get("starlette.applications"):
        from starlette.responses import JSONResponse, PlainTextResponse
        from starlette.routing import Route

        def endpoint(request: Any) -> Any:
            return JSONResponse({}) if request.query_params.get("json") else PlainTextResponse(request.url.path)

        apps.append(applications.Starlette(routes=[Route("/{name}", endpoint, methods=["GET", "POST"])]))
    if fastapi := sys.modules.get("fastapi"):
        apps.append(_fastapi_app(fastapi))
    return apps


def _fastapi_app(fastapi: Any) -> Any:
    def dependency() -> Any:
        yield 1

    def endpoint(name: str, json: int = 0, value: int = fastapi.Depends(dependency)) -> dict[str, Any]:
        return {"name": name, "json": json, "value": value}

    # A module that an older version lacks, and that the first request would import.
    with contextlib.suppress(ImportError):
        importlib.import_module("fastapi.telemetry._runtime")
    app = fastapi.FastAPI()
    app.add_api_route("/{name}", endpoint, methods=["GET", "POST"])
    return app


def _warm_queries() -> None:
    if sql := sys.modules.get("weft_sdk.sql"):
        for count in range(ROUNDS):
            sql.query("warm", [count, "a"])


def warm_frameworks(finalizer: Callable[..., object]) -> None:
    def handle(kind: Any) -> Any:
        resource = kind.__new__(kind)
        resource.handle, resource.finalizer = 0, finalizer(resource, lambda *_: None, 0, 0)
        return resource

    path = "/"
    answers: dict[str, Callable[[], Any]] = {
        "Fields.entries": lambda: [("host", b"localhost"), ("accept", b"*/*")],
        "Fields.from_list": lambda: Ok(handle(http.Fields)),
        "IncomingBody.stream": lambda: Ok(handle(streams.InputStream)),
        "IncomingRequest.authority": lambda: "localhost",
        "IncomingRequest.consume": lambda: Ok(handle(http.IncomingBody)),
        "IncomingRequest.headers": lambda: handle(http.Fields),
        "IncomingRequest.method": http.Method_Get,
        "IncomingRequest.path_with_query": lambda: path,
        "IncomingRequest.scheme": http.Scheme_Http,
        "InputStream.blocking_read": lambda: Err(streams.StreamError_Closed()),
        "OutgoingBody.write": lambda: Ok(handle(streams.OutputStream)),
        "OutgoingResponse.__init__": lambda: handle(http.OutgoingResponse),
        "OutgoingResponse.body": lambda: Ok(handle(http.OutgoingBody)),
        "OutputStream.check_write": lambda: Ok(_report.HOST_WITH_ROUTES),
        "get_stderr": lambda: handle(streams.OutputStream),
        "query": lambda: Ok(SimpleNamespace(json=ROWS, blobs=b"")),
    }
    real = componentize_py_runtime.call_import
    componentize_py_runtime.call_import = lambda *_: answers.get(
        sys._getframe(1).f_code.co_qualname, lambda: Ok(None)
    )()
    exports._is_seeded = routes.is_warming = True
    try:
        for app in _apps():
            server = _server.Server(app)
            serve = exports.wrapped(server.handle, None)
            serve_packed = exports.wrapped(_server.PackedServer(server).handle, None)
            for count in range(ROUNDS):
                path = "/warm?json=1" if count % 2 else "/warm"
                serve(handle(http.IncomingRequest), handle(http.ResponseOutparam))
            for count in range(ROUNDS):
                packed = PACKED_POST if count % 2 else PACKED_GET
                serve_packed(packed, handle(http.IncomingRequest), handle(http.ResponseOutparam))
            _report.is_packed = False
        _warm_queries()
    finally:
        componentize_py_runtime.call_import = real
        exports._is_seeded = routes.is_warming = _report.is_packed = False
        _report.kept.clear()
        _server.kept.clear()
    logging.Logger.manager.loggerDict.pop("weft_boot", None)


def _warm_fastapi(app: Any) -> None:
    app.middleware_stack = app.build_middleware_stack()
    # FastAPI reads the source of each endpoint once, for its error messages.
    describe = getattr(sys.modules["fastapi.routing"], "_extract_endpoint_context", lambda _: None)
    for route in app.routes:
        describe(getattr(route, "endpoint", None))

    # An app whose schema fails must still serve its other routes.
    with contextlib.suppress(Exception):
        app.openapi()


def warm_app(module: ModuleType) -> None:
    """Builds the tables that frameworks derive from the app's routes and models."""
    app: Any = getattr(module, "app", None)
    if hasattr(app, "url_map") and hasattr(app, "jinja_env"):
        app.url_map.update()
    if hasattr(app, "openapi") and hasattr(app, "build_middleware_stack"):
        _warm_fastapi(app)
    if (urls := sys.modules.get("django.urls")) and sys.modules["django.conf"].settings.configured:
        # This imports the app's views, and builds the tables of its URLs.
        if hasattr(sys.modules["django.conf"].settings, "ROOT_URLCONF"):
            urls.get_resolver().reverse_dict.keys()
    if orm := sys.modules.get("sqlalchemy.orm"):
        orm.configure_mappers()
