"""The two steps of a build, and the start-up that runs top-level code which needs a host."""

import encodings
import functools
import gc
import importlib
import io
import json
import os
import pickle
import pkgutil
import sys
import traceback
import types
import weakref
from collections.abc import Callable
from typing import Any

import weft_config
from componentize_py_types import Err

from weft_sdk import _host
from weft_sdk import _report as _report_to_host

from . import django_cache, exports, image, patches, settings, values, warm

# Modules that the standard library imports at their first use. A call would compile them again each time.
LATE_MODULES = "_colorize _strptime ast calendar email.parser email.policy glob linecache pathlib stringprep zoneinfo"
# Modules that call the host when they are imported, which only the first step can do.
EARLY_MODULES = ["selectors"]
# The folder with the modules that stand in for native packages.
REPLACEMENTS = os.path.normpath(f"{__file__}/../../weft_replacements")
# Free memory for the app, so that the size of the memory, and with it the host's machine code, rarely changes.
SPARE_LEN = 4 << 20
# build.py tries again after these errors.
NEEDS_SETTINGS = "weft: the top-level code needs settings"
MISSED_EARLY = "weft: a package has read these variables too early: "
# build.py gets the result of its check after these words, if its own Python cannot read the sources.
CHECKED = "weft: the check has found "

_output = io.BytesIO()
_finalize = weakref.finalize


class _Stream(io.RawIOBase):
    """stdout or stderr. During the build there is no host to write to, so the text is collected."""

    def __init__(self, descriptor: int) -> None:
        self.descriptor = descriptor

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self.descriptor

    def write(self, data: Any) -> int:
        if image.is_building:
            return _output.write(data)
        if _host.is_starting:
            # The descriptor would keep its stream open, which the host would then open again for each call.
            _report_to_host.output(self.descriptor, bytes(data))
            return len(data)
        return os.write(self.descriptor, data)


class _Finalizer:
    """Releases a handle of the host. The bindings would use `weakref.finalize`, which takes a third of a request."""

    __slots__ = ("args", "drop")

    def __init__(self, _: object, drop: Callable[..., None], *args: int) -> None:
        self.drop: Callable[..., None] | None = drop
        self.args = args

    def detach(self) -> tuple[None, Any, tuple[int, ...], None]:
        drop, self.drop = self.drop, None
        return None, drop, self.args, None

    def __del__(self) -> None:
        if self.drop is not None:
            self.drop(*self.args)


def _try_import(name: str) -> Exception | None:
    try:
        importlib.import_module(name)
    except Exception as error:
        return error
    return None


def prepare() -> None:
    """The first step, in which the files of the standard library and of the packages are on a real disk."""
    for name, descriptor in (("stdout", 1), ("stderr", 2)):
        stream = io.BufferedWriter(_Stream(descriptor))
        setattr(sys, name, io.TextIOWrapper(stream, "utf-8", "backslashreplace", line_buffering=True))
    sys.dont_write_bytecode = _host.is_starting = True
    # `Err` is a frozen dataclass, but contextlib sets the traceback of an exception that passes through it.
    Err.__setattr__ = Exception.__setattr__
    codecs = [f"encodings.{module.name}" for module in pkgutil.iter_modules(encodings.__path__)]
    bindings = importlib.import_module("wit_world.imports")
    imports = [f"{bindings.__name__}.{module.name}" for module in pkgutil.iter_modules(bindings.__path__)]
    for name in [*codecs, *LATE_MODULES.split(), *EARLY_MODULES, *imports]:
        _try_import(name)
    for name in imports:
        vars(sys.modules[name])["weakref"] = types.SimpleNamespace(finalize=_Finalizer)
    values.install()

    *others, site_packages = [folder for folder in sys.path if folder[1:].isdigit()]
    for path in ["/python", "/world", *others, *(f"{site_packages}/{name}" for name in weft_config.PACKAGES)]:
        image.add_tree(path)
    image.install()
    sys.path.insert(sys.path.index(site_packages) if site_packages in sys.path else len(sys.path), REPLACEMENTS)
    patches.install(site_packages)
    # The second step reports a module that fails, together with the line that imports it.
    with settings.noting_misses():
        for name in weft_config.MODULES:
            _try_import(name)
    warm.warm_frameworks(_Finalizer)
    gc.collect()
    gc.freeze()
    bytearray(SPARE_LEN)
    # componentize-py reads this name after this module is imported. `load` restores it.
    vars(weakref)["finalize"] = _Finalizer


def _report(error: BaseException) -> str:
    """Describes an error of the top-level code, without the frames of the build itself."""
    described = traceback.TracebackException.from_exception(error)
    described.stack[:] = [
        frame
        for frame in described.stack
        if not frame.filename.startswith(("<frozen", "/python/importlib")) and "weft_boot" not in frame.filename
    ]
    text = "".join(described.format())
    if isinstance(error, ImportError):
        text += "A package must be among the dependencies, and must not need native code, threads or sockets.\n"
    return text


def _add_files(app: dict[str, Any]) -> None:
    actor, files, times = app["actor"], app["files"], app["times"]
    _report_to_host.own_files = frozenset(files)
    image.modified.update(times)
    for path, content in files.items():
        image.add(path, content)
        name = path.split("/")[2].removesuffix(".py")
        if name in sys.modules and path.endswith((f"/{actor}/{name}.py", f"/lib/{name}.py", f"/{name}/__init__.py")):
            raise RuntimeError(f"{path[1:]} has the name of a module of Python or of a package: rename it")
    sys.path[:0] = [f"/{folder}" for folder in app["path"] if f"/{folder}" in image.folders]
    if app["app"]:
        image.working_folder = f"/{actor}"


def _import_late_modules(late: list[tuple[str, str, bool]]) -> None:
    for module, place, is_guess in late:
        if (error := _try_import(module)) and not is_guess:
            print(f"warning: {place}: this import will fail: {error}", file=sys.stderr)


def _serving(module: types.ModuleType, name: str) -> types.ModuleType:
    """Returns a module whose `app` is the variable or the call that `--main` names."""
    found = getattr(module, name.removesuffix("()"), None)
    if not callable(found):
        raise RuntimeError(f"the module {module.__name__} has no app `{name}`: correct `--main` in the build command")

    serving = types.ModuleType(module.__name__)
    vars(serving).update(vars(module), app=found() if name.endswith("()") else found)
    return serving


def _run_app(main: str, app_name: str | None, late: list[tuple[str, str, bool]]) -> None:
    _import_late_modules(late)
    app = importlib.import_module(main)
    if app_name:
        app = _serving(app, app_name)
    exports.connect(app)
    warm.warm_app(app)
    django_cache.check()


def _random_value(place: str, effect: str) -> str:
    remedy = "read keys from secrets, and take other values in a handler"
    return f"{place}: top-level code takes a random value, which would {effect}: {remedy}"


def _start_up(run_app: Callable[[], None]) -> None:
    _host.is_starting = True
    needs = settings.Needs()
    try:
        with settings.watching_random_values(needs, _report_to_host.own_files):
            run_app()
    finally:
        sys.stdout.flush()
        sys.stderr.flush()
        _host.is_starting = False

    if needs.place_of_random_value:
        raise RuntimeError(_random_value(needs.place_of_random_value, "be new in each call"))
    gc.collect()
    gc.freeze()


def _load(app: dict[str, Any]) -> None:
    _add_files(app)
    run_app = functools.partial(_run_app, app["main"], app["app"], app["late"])
    if not app["waits_for_host"]:
        return run_app()

    for module in app["standard"]:
        _try_import(module)
    # The build reports a syntax error sooner than a deploy would.
    if (path := f"/{app['actor']}/app.py") in app["files"]:
        compile(app["files"][path], path, "exec")
    exports.postpone(functools.partial(_start_up, run_app))


def _needs_host(error: BaseException | None, has_files: bool) -> bool:
    """Whether the cause of `error` is that the build has no host."""
    if error is None:
        return False
    is_caused = isinstance(error, settings.TooEarly) or has_files and isinstance(error, FileNotFoundError)
    return is_caused or _needs_host(error.__cause__ or error.__context__, has_files)


def load(pickled: bytes) -> str:
    """The second step. Returns the output of the top-level code."""
    vars(weakref)["finalize"] = _finalize
    sys.addaudithook(image.refuse_real_files)
    app = pickle.loads(pickled)
    if "check" in app:
        raise Err(f"{CHECKED}{json.dumps(importlib.import_module('weft_build.state').fault_of(*app['check']))}")

    named = app["settings"].get("variables", [])
    if missed := settings.missed_among(named):
        raise Err(MISSED_EARLY + " ".join(missed))

    failure = None
    with settings.without_host(app["files"], [] if app["waits_for_host"] else named) as needs:
        try:
            _load(app)
        except BaseException as error:
            failure = error
    has_files = app["settings"].get("hasFiles", False)
    if not app["waits_for_host"] and (
        needs.must_wait(failure is not None, has_files) or _needs_host(failure, has_files)
    ):
        raise Err(NEEDS_SETTINGS)

    sys.stdout.flush()
    sys.stderr.flush()
    output = _output.getvalue().decode(errors="replace")
    if failure:
        raise Err(f"the top-level code of {app['actor']} failed:\n{output}{_report(failure)}".rstrip())
    if needs.place_of_random_value:
        effect = "be stored in the component and be the same in every call"
        raise Err(output + _random_value(needs.place_of_random_value, effect))

    image.is_building = _host.is_starting = False
    gc.collect()
    gc.freeze()

    if settings.defaults:
        noted = json.dumps({"reads": settings.places_of_defaults, "defaults": settings.defaults})
        return f"weft: missed-variables {noted}\n{output}"
    return output
