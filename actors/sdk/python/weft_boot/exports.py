"""Connects the exports of the component to the classes of the app."""

import _random
import functools
import importlib
import inspect
import os
import pkgutil
import random
import re
import sys
import time
from collections.abc import Callable, Iterator
from types import CoroutineType, ModuleType
from typing import Any

import wit_world
from componentize_py_types import Err
from wit_world.imports.environment import get_environment

from weft_sdk import _host, _report, _server

from . import settings, values

_exports: list["Export"] = []
_has_variables = False
_is_seeded = False
# Runs the app's top-level code, if the build has left that to a host.
_start_up: Callable[[], None] | None = None
# The `err` that a caller gets instead of the text of an exception, which may quote the callee's data.
FIXED_TEXT = "trap: the actor failed"


class Export:
    """Stands for a class of the app, which does not exist yet when componentize-py asks for it."""

    _name: str
    _protocol: type

    def __init__(self) -> None:
        self.weft_start = _reporting(_start, None)
        _exports.append(self)


def register(load: Callable[[bytes], str]) -> None:
    """Gives componentize-py a class for the world's own functions, and a class for each exported interface."""

    def add(module: ModuleType, name: str, protocol: type) -> None:
        module.guest(type(name, (Export,), {"_name": name, "_protocol": protocol, "weft_boot": staticmethod(load)}))

    # An app implements the world's own functions in a class of this name.
    add(wit_world, "WitWorld", wit_world.WorldExports)

    interfaces: Any = getattr(wit_world, "exports", None)
    for found in pkgutil.iter_modules(interfaces.__path__ if interfaces else []):
        name = "".join(word.capitalize() for word in found.name.split("_"))
        # If the world also imports the interface, the attribute is the import's module, which has the app's types.
        attribute = getattr(interfaces, found.name)
        add(importlib.import_module(f"wit_world.exports.{found.name}"), name, getattr(interfaces, name))
        setattr(interfaces, found.name, attribute)


def _read_variables() -> None:
    """componentize-py has read the variables only for the build."""
    global _has_variables
    for name, value in get_environment():
        if settings.defaults.get(name, value) != value:
            raise RuntimeError(
                f"top-level code has used its own default of {name}, because the manifest of the build did not name "
                "that variable: run `weft build` with the manifest and the overlays that you deploy"
            )
        if settings.missed_among([name]):
            print(
                f"a package has started without the variable {name}, because the manifest of the build did not name "
                "it: run `weft build` with the manifest and the overlays that you deploy",
                file=sys.stderr,
            )
        os.environ[name] = value
    _has_variables = True


def _start() -> None:
    """Does the part of an instance's start that all calls can share."""
    global _start_up
    if not _has_variables:
        _read_variables()
    if _start_up:
        start_up, _start_up = _start_up, None
        # The build's seed is in the component. Secure random bytes would keep the host from saving the result.
        _random.Random.seed(vars(random)["_inst"], time.time_ns() << 64 | time.monotonic_ns())
        start_up()


def _seed() -> None:
    """Gives a call its own random numbers."""
    global _is_seeded
    _start()
    _is_seeded = True
    _random.Random.seed(vars(random)["_inst"], int.from_bytes(os.urandom(16)))


def wrapped(function: Callable[..., Any], error_type: str | None, is_checked: bool = False) -> Callable[..., Any]:
    """Turns a function of the app into an export."""
    return _reporting(function, error_type, is_checked, is_call=True)


def _reporting(
    function: Callable[..., Any], error_type: str | None, is_checked: bool = False, is_call: bool = False
) -> Callable[..., Any]:
    """Reports an exception to the host. The caller gets a fixed error if `error_type` can hold one."""

    def call(*args: Any) -> Any:
        try:
            if is_call and not _is_seeded:
                _seed()
            value = function(*args)
            if isinstance(value, BaseException) and not is_checked:
                raise value
            return value
        except BaseException as error:
            is_text = error_type == "str"
            if isinstance(error, Err) and error_type and (not is_text or isinstance(error.value, str)):
                raise
            _report.uncaught(error)
            if error_type not in ("str", "None"):
                # componentize-py would log the exception again.
                os._exit(1)
            raise Err(FIXED_TEXT if is_text else None) from None
        finally:
            sys.stdout.flush()

    return call


def _implementation(app: ModuleType, name: str) -> Any:
    if name == "PackedHandler":
        return _server.PackedServer(_implementation(app, "IncomingHandler"))
    if hasattr(app, name):
        return getattr(app, name)()
    if name != "IncomingHandler":
        raise RuntimeError(f"app.py lacks the class {name}, which must implement an interface that its world exports")
    for variable in ("app", "application"):
        if callable(getattr(app, variable, None)):
            return _server.Server(getattr(app, variable))
    raise RuntimeError("app.py must define `app`: a function that takes a Request, or a WSGI or ASGI app")


def _synchronous(function: Callable[..., Any], declared: Callable[..., Any]) -> Callable[..., Any]:
    if inspect.iscoroutinefunction(declared):
        return function
    if inspect.iscoroutinefunction(inspect.unwrap(function, stop=inspect.iscoroutinefunction)):
        importlib.import_module("weft_sdk._loop")

    def call(*args: Any) -> Any:
        # A decorator can hide that a function is `async`.
        value = function(*args)
        if isinstance(value, CoroutineType):
            value = importlib.import_module("weft_sdk._loop").run_call(value)

        # A connection that the function has left open may have jobs.
        while _host.before_end:
            _host.before_end.pop()()
        return value

    return call


def _functions() -> Iterator[tuple[Export, str, Callable[..., Any]]]:
    """Yields each function that the app must implement, with its name and its declaration."""
    for export in _exports:
        for method, declared in vars(export._protocol).items():
            if not method.startswith("_") and method not in ("weft_boot", "weft_start"):
                yield export, method, declared


def postpone(start_up: Callable[[], None]) -> None:
    """Leaves `start_up`, which must call `connect`, to a host. Without `weft-start`, each call runs it."""
    global _start_up
    _start_up = start_up

    def after_start_up(export: Export, method: str, *args: Any) -> Any:
        export.weft_start()
        return getattr(export, method)(*args)

    for export, method, _ in _functions():
        setattr(export, method, functools.partial(after_start_up, export, method))


def connect(app: ModuleType) -> None:
    implementations = {}
    for export, method, declared in _functions():
        name = export._name
        if name not in implementations:
            implementations[name] = _implementation(app, name)

        implementation = getattr(implementations[name], method)
        function = _synchronous(implementation, declared)
        typed = None if name == "PackedHandler" else values.exported_function(name, method)
        if typed and not inspect.iscoroutinefunction(declared):
            function = values.checked_export(function, typed, values.argument_count(implementation, typed))

        raises = re.search(r"Raises: `\w+\.Err\((.*)\)`", declared.__doc__ or "")
        setattr(export, method, wrapped(function, raises[1] if raises else None, typed is not None))
