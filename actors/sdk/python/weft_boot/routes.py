"""Makes web frameworks report the route that they have matched, before its handler runs."""

from typing import Any

from weft_sdk import _report

from . import image

# The warm-up reports routes to its stand-in for the host, so that Python specializes this code too.
is_warming = False


def _note(pattern: str) -> None:
    if is_warming or not image.is_building:
        _report.route(pattern)


def flask(module: Any) -> None:
    preprocess = module.Flask.preprocess_request

    def preprocess_request(*args: Any) -> Any:
        if rule := module.request.url_rule:
            _note(rule.rule)
        return preprocess(*args)

    module.Flask.preprocess_request = preprocess_request


def starlette(routing: Any) -> None:
    handle_route, handle_mount = routing.Route.handle, routing.Mount.handle

    def of_route(route: Any, scope: Any, *rest: Any) -> Any:
        _note(scope.get("weft.mounts", "") + route.path)
        return handle_route(route, scope, *rest)

    def of_mount(mount: Any, scope: Any, *rest: Any) -> Any:
        scope["weft.mounts"] = scope.get("weft.mounts", "") + mount.path
        _note(scope["weft.mounts"] + "/{path}")
        return handle_mount(mount, scope, *rest)

    routing.Route.handle, routing.Mount.handle = of_route, of_mount


def fastapi(routing: Any) -> None:
    """Newer versions have their own `handle`, and keep the path with the prefixes of all routers in the scope."""
    handle: Any = vars(routing.APIRoute).get("handle")

    def of_route(route: Any, scope: Any, *rest: Any) -> Any:
        effective = scope.get("fastapi", {}).get("effective_route_context", route)
        _note(scope.get("weft.mounts", "") + effective.path)
        return handle(route, scope, *rest)

    if handle:
        routing.APIRoute.handle = of_route


def django(base: Any) -> None:
    resolve = base.BaseHandler.resolve_request

    def resolve_request(handler: Any, request: Any) -> Any:
        match = resolve(handler, request)
        _note("/" + match.route.lstrip("^"))
        return match

    base.BaseHandler.resolve_request = resolve_request
