"""Connects the exports of the component to the classes of the app."""

import _random
import importlib
import inspect
import os
import random
import re
import sys
from collections.abc import Callable
from types import CoroutineType, ModuleType
from typing import Any

import wit_world
from componentize_py_types import Err
from wit_world.imports.environment import get_environment

from weft_sdk import _report, _server

from . import values

_exports: list["Export"] = []
_has_started = False
# The variables to which top-level code has given a value with `os.environ.setdefault`.
defaults: dict[str, str] = {}
# The `err` that a caller gets instead of the text of an exception, which may quote the callee's data.
FIXED_TEXT = "trap: the actor failed"


class Export:
    """Stands for a class of the app, which does not exist yet when componentize-py asks for it."""

    def __init__(self, name: str, load: Callable[[bytes], str]) -> None:
        self._name = name
        self.weft_boot = load
        _exports.append(self)


def _start() -> None:
    """Gives an instance its variables and its own random numbers. componentize-py has done so only for the build."""
    global _has_started
    for name, value in get_environment():
        if defaults.get(name, value) != value:
            raise RuntimeError(
                f"top-level code has used its own default of {name}, but the actor's `env` has another value: "
                "remove the variable from `env`, or change that default"
            )
        os.environ[name] = value
    _has_started = True
    _random.Random.seed(vars(random)["_inst"], int.from_bytes(os.urandom(16)))


def wrapped(function: Callable[..., Any], error_type: str | None, is_checked: bool = False) -> Callable[..., Any]:
    """Reports an exception to the host. The caller gets a fixed error if `error_type` can hold one."""

    def call(*args: Any) -> Any:
        try:
            if not _has_started:
                _start()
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
        return importlib.import_module("weft_sdk._loop").run(value) if isinstance(value, CoroutineType) else value

    return call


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

            implementation = getattr(implementations[name], method)
            function = _synchronous(implementation, declared)
            if (typed := values.exported_function(name, method)) and not inspect.iscoroutinefunction(declared):
                function = values.checked_export(function, typed, values.argument_count(implementation, typed))

            raises = re.search(r"Raises: `\w+\.Err\((?:wit_world\.imports\.)?(.*)\)`", declared.__doc__ or "")
            setattr(export, method, wrapped(function, raises[1] if raises else None, typed is not None))
