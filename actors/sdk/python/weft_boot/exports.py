"""Connects the exports of the component to the classes of the app."""

import _random
import importlib
import inspect
import os
import random
import re
import sys
import traceback
from collections.abc import Callable
from types import ModuleType
from typing import Any

import wit_world
from componentize_py_types import Err
from wit_world.imports.environment import get_environment

from weft_sdk import _server

_exports: list["Export"] = []
_has_started = False


class Export:
    """Stands for a class of the app, which does not exist yet when componentize-py asks for it."""

    def __init__(self, name: str, load: Callable[[bytes], str]) -> None:
        self._name = name
        self.weft_boot = load
        _exports.append(self)


def _start() -> None:
    """Gives an instance its variables and its own random numbers. componentize-py has done so only for the build."""
    global _has_started
    _has_started = True
    for name, value in get_environment():
        os.environ[name] = value
    _random.Random.seed(vars(random)["_inst"], int.from_bytes(os.urandom(16)))


def wrapped(function: Callable[..., Any], error_type: str | None) -> Callable[..., Any]:
    """Logs an exception, and makes it the function's error if `error_type` can hold it."""

    def call(*args: Any) -> Any:
        if not _has_started:
            _start()
        try:
            return function(*args)
        except Exception as error:
            is_text = error_type == "str"
            if isinstance(error, Err) and error_type and (not is_text or isinstance(error.value, str)):
                raise
            if error_type not in ("str", "None"):
                # The host takes the cause of the trap from this line. componentize-py logs the traceback, and traps.
                print(f"uncaught exception: {type(error).__name__}: {error}", file=sys.stderr, flush=True)
                raise
            traceback.print_exception(type(error), error, error.__traceback__ and error.__traceback__.tb_next)
            raise Err((str(error) or type(error).__name__) if is_text else None) from None
        finally:
            sys.stdout.flush()

    return call


def _implementation(app: ModuleType, name: str) -> Any:
    if hasattr(app, name):
        return getattr(app, name)()
    if name != "IncomingHandler":
        raise RuntimeError(f"app.py lacks the class {name}, which must implement an interface that its world exports")
    for variable in ("app", "application"):
        if callable(getattr(app, variable, None)):
            return _server.Server(getattr(app, variable))
    raise RuntimeError("app.py must define `app`: a function that takes a Request, or a WSGI or ASGI app")


def _synchronous(function: Callable[..., Any], declared: Callable[..., Any]) -> Callable[..., Any]:
    if inspect.iscoroutinefunction(declared) or not inspect.iscoroutinefunction(function):
        return function
    from weft_sdk._loop import run

    return lambda *args: run(function(*args))


def connect(app: ModuleType) -> None:
    implementations = {}
    for export in _exports:
        del export.weft_boot
        name = export._name
        protocol = getattr(wit_world, name, None) or getattr(importlib.import_module("wit_world.exports"), name)
        for method, declared in vars(protocol).items():
            if method.startswith("_") or method == "weft_boot":
                continue
            if name not in implementations:
                implementations[name] = _implementation(app, name)
            function = _synchronous(getattr(implementations[name], method), declared)
            raises = re.search(r"Raises: `\w+\.Err\((?:wit_world\.imports\.)?(.*)\)`", declared.__doc__ or "")
            setattr(export, method, wrapped(function, raises[1] if raises else None))
