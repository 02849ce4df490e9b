"""The two steps of a build."""

import contextlib
import encodings
import gc
import importlib
import io
import os
import pickle
import pkgutil
import sys
import traceback
import types
import weakref
from collections.abc import Callable, Iterator
from typing import Any

import componentize_py_runtime
import weft_config
from componentize_py_types import Err

from weft_sdk import _report as _report_to_host

from . import exports, image, patches, values, warm

# Modules that the standard library imports at their first use. A call would compile them again each time.
LATE_MODULES = "_colorize _strptime ast calendar email.parser email.policy glob linecache pathlib stringprep zoneinfo"
# Modules that call the host when they are imported, which only the first step can do.
EARLY_MODULES = ["selectors"]
# Free memory for the app, so that the size of the memory, and with it the host's machine code, rarely changes.
SPARE_LEN = 4 << 20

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
        return _output.write(data) if image.is_building else os.write(self.descriptor, data)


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
        if isinstance(error, ModuleNotFoundError) and error.name == "_ssl" and name != "ssl":
            with patches.types_of_ssl():
                return _try_import(name)
        return error
    return None


def prepare() -> None:
    """The first step, in which the files of the standard library and of the packages are on a real disk."""
    for name, descriptor in (("stdout", 1), ("stderr", 2)):
        stream = io.BufferedWriter(_Stream(descriptor))
        setattr(sys, name, io.TextIOWrapper(stream, "utf-8", "backslashreplace", line_buffering=True))
    sys.dont_write_bytecode = True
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
    patches.install()
    # The second step reports a module that fails, together with the line that imports it.
    for name in weft_config.MODULES:
        if name != "weft_http" and not name.startswith("weft_http."):
            _try_import(name)
    warm.warm_frameworks(_Finalizer)
    gc.collect()
    gc.freeze()
    bytearray(SPARE_LEN)
    # componentize-py reads this name after this module is imported. `load` restores it.
    vars(weakref)["finalize"] = _Finalizer


def _too_early(what: str) -> RuntimeError:
    return RuntimeError(f"top-level code runs during the build, so it cannot use {what}: move that code into a handler")


@contextlib.contextmanager
def _without_host(own_files: set[str]) -> Iterator[None]:
    def call_import(*_: object) -> None:
        raise _too_early("stores, configuration, secrets, requests or other actors")

    def is_own_code() -> bool:
        """Packages look for optional variables, but the app's own code would silently miss its settings."""
        frame: Any = sys._getframe(2)
        while frame.f_code.co_filename.startswith(("<frozen", "<string>")):
            frame = frame.f_back
        return frame.f_code.co_filename in own_files

    def variable(environ: Any, name: str) -> str:
        if is_own_code() and environ.encodekey(name) not in environ._data:
            raise _too_early(f"the variable {name}")
        return real_variable(environ, name)

    def names(environ: Any) -> Iterator[str]:
        if is_own_code():
            raise _too_early("the variables of os.environ")
        return real_names(environ)

    def set_default(environ: Any, name: str, value: str) -> str:
        if environ.encodekey(name) not in environ._data:
            environ[name] = value
            if is_own_code():
                exports.defaults[name] = value
        return environ[name]

    environ: Any = type(os.environ)
    environ.setdefault = set_default
    real_call, real_variable, real_names = componentize_py_runtime.call_import, environ.__getitem__, environ.__iter__
    componentize_py_runtime.call_import, environ.__getitem__, environ.__iter__ = call_import, variable, names
    try:
        yield
    finally:
        del environ.setdefault
        componentize_py_runtime.call_import, environ.__getitem__, environ.__iter__ = (
            real_call,
            real_variable,
            real_names,
        )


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
        text += "A package must be listed in requirements.txt, and must not need native code, threads or sockets.\n"
    return text


def _load(
    actor: str, main: str, files: dict[str, bytes], times: dict[str, float], late: list[tuple[str, str, bool]]
) -> None:
    _report_to_host.own_files = frozenset(files)
    image.modified.update(times)
    for path, content in files.items():
        image.add(path, content)
        name = path.split("/")[2].removesuffix(".py")
        if name in sys.modules and path.endswith((f"/{actor}/{name}.py", f"/lib/{name}.py", f"/{name}/__init__.py")):
            raise RuntimeError(f"{path[1:]} has the name of a module of Python or of a package: rename it")
    sys.path[:0] = [folder for folder in (f"/{actor}", "/lib") if folder in image.folders]
    for module, place, is_guess in late:
        if (error := _try_import(module)) and not is_guess:
            print(f"warning: {place}: this import will fail: {error}", file=sys.stderr)
    app = importlib.import_module(main)
    exports.connect(app)
    warm.warm_app(app)


def load(pickled: bytes) -> str:
    """The second step. Returns the output of the top-level code."""
    vars(weakref)["finalize"] = _finalize
    sys.addaudithook(image.refuse_real_files)
    app = pickle.loads(pickled)
    failure = ""
    with _without_host(set(app["files"])):
        try:
            _load(**app)
        except BaseException as error:
            failure = _report(error)
    sys.stdout.flush()
    sys.stderr.flush()
    output = _output.getvalue().decode(errors="replace")
    if failure:
        raise Err(f"the top-level code of {app['actor']} failed:\n{output}{failure}".rstrip())
    image.is_building = False
    gc.collect()
    gc.freeze()
    return output
