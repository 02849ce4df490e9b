"""Keeps the files of the standard library, of packages and of the app in the actor's memory.

An actor has no disk with these files, but Python imports many modules only at their first use, and packages read
templates and other data beside their code. The functions that read files therefore look in this image first.
"""

import builtins
import errno
import io
import itertools
import os
import stat
import sys
import tokenize
import zlib
from collections.abc import Callable, Iterator
from importlib.machinery import ExtensionFileLoader, ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from types import ModuleType
from typing import Any

from . import missing_modules

# The time at which code was last modified: the start of 1980, which is the earliest time that ZIP files have.
MODIFIED = 315532800
LEFT_OUT = ("__pycache__", "ensurepip", "idlelib", "pydoc_data", "test", "tests", "tkinter", "turtledemo", "venv")
LEFT_OUT_SUFFIXES = (".a", ".c", ".dylib", ".h", ".pxd", ".pyc", ".pyi", ".pyx", ".so", "RECORD")
# componentize-py links these libraries into the interpreter.
LIBRARY_SUFFIX = ".cpython-315-wasm32-wasi.so"

# The length and the compressed bytes of each file, and the names in each folder.
files: dict[str, tuple[int, bytes]] = {}
folders: dict[str, set[str]] = {}
# The times of the app's data files, from which web frameworks compute an ETag.
modified: dict[str, float] = {}
# The path and the content behind each descriptor from `os.open`. No real descriptor is as large as these.
_descriptors: dict[int, tuple[str, io.BytesIO]] = {}
_numbers = itertools.count(1 << 20)
# The functions to call after a module was imported.
patches: dict[str, Callable[[Any], None]] = {}
# Other files do not exist while the actor is built. Asking the host for them would leave it with an empty list.
is_building = True
# The paths that code has not found for that reason.
missed: set[str] = set()
# An existing project expects its own files in the working folder, which is the root for an actor.
working_folder = ""


def add(path: str, content: bytes) -> None:
    files[path] = (len(content), zlib.compress(content, 3))
    while (folder := os.path.dirname(path)) != "/":
        folders.setdefault(folder, set()).add(os.path.basename(path))
        path = folder


def add_tree(path: str) -> None:
    if os.path.isdir(path):
        for name in os.listdir(path):
            if name.endswith(LIBRARY_SUFFIX):
                add(f"{path}/{name}", b"")
            elif name not in LEFT_OUT and not name.endswith(LEFT_OUT_SUFFIXES):
                add_tree(f"{path}/{name}")
    elif os.path.isfile(path):
        with open(path, "rb") as file:
            add(path, file.read())


def _absolute(path: str) -> str:
    full = os.path.abspath(path)
    own = (working_folder + full).rstrip("/")
    return own if full not in files and full not in folders and (own in files or own in folders) else full


def _overlaid(real: Callable[..., Any], own: Callable[..., Any], missing: bool | None = None) -> Callable[..., Any]:
    """`missing` is the result for a file that does not exist, if that is not an error."""

    def function(path: Any = ".", *args: Any, **options: Any) -> Any:
        if isinstance(path, int):
            return real(path, *args, **options)
        full = _absolute(os.fsdecode(path))
        # The working folder exists also in an actor without `files`.
        if full in files or full in folders or full == "/" and own is _stat:
            return own(full, os.fsdecode(path), *args, **options)
        if is_building:
            missed.add(full)
            if missing is not None:
                return missing
            reason = "No such file (during the build, only the actor's folder and lib/ exist)"
            raise FileNotFoundError(errno.ENOENT, reason, path)
        return real(path, *args, **options)

    return function


def _open(
    path: str, _: str, mode: str = "r", buffering: int = -1, encoding: Any = None, *rest: Any, **more: Any
) -> Any:
    if set(mode) & set("wax+"):
        raise OSError(errno.EROFS, "Read-only file system", path)
    if path in folders:
        raise IsADirectoryError(errno.EISDIR, "Is a directory", path)
    content = io.BytesIO(zlib.decompress(files[path][1]))
    content.name = path
    if "b" in mode:
        return content
    options = dict(zip(["errors", "newline"], rest, strict=False)) | more
    encoding = "utf-8" if encoding in (None, "locale") else encoding
    return io.TextIOWrapper(content, encoding, options.get("errors"), options.get("newline"))


def _open_descriptor(path: str, given: str, flags: int, *_: object, **options: object) -> int:
    number = next(_numbers)
    _descriptors[number] = (path, _open(path, given, "wb" if flags & os.O_WRONLY else "rb"))
    return number


def _by_descriptor(real: Callable[..., Any], own: Callable[..., Any]) -> Callable[..., Any]:
    def function(file: Any, *args: Any, **options: Any) -> Any:
        return (own if isinstance(file, int) and file in _descriptors else real)(file, *args, **options)

    return function


def _refuse(path: str, *_: object, **options: object) -> None:
    raise OSError(errno.EROFS, "The actor's own files can only be listed and read", path)


def _stat(path: str, _: str = "", **options: Any) -> os.stat_result:
    mode, size = (stat.S_IFREG | 0o444, files[path][0]) if path in files else (stat.S_IFDIR | 0o555, 0)
    time = modified.get(path, float(MODIFIED))
    times = (int(time),) * 3 + (time,) * 3 + (int(time * 10**9),) * 3
    return os.stat_result((mode, hash(path), 0, 1, 0, 0, size, *times))


def _listdir(path: str, _: str = "") -> list[str]:
    if path in files:
        raise NotADirectoryError(errno.ENOTDIR, "Not a directory", path)
    return sorted(folders[path])


class _Entry:
    def __init__(self, folder: str, name: str) -> None:
        self.name, self.path = name, os.path.join(folder, name)

    def __fspath__(self) -> str:
        return self.path

    def stat(self, follow_symlinks: bool = True) -> os.stat_result:
        return _stat(_absolute(self.path))

    def is_dir(self, follow_symlinks: bool = True) -> bool:
        return _absolute(self.path) in folders

    def is_file(self, follow_symlinks: bool = True) -> bool:
        return not self.is_dir()

    def is_symlink(self) -> bool:
        return False

    is_junction = is_symlink


class _Entries:
    def __init__(self, path: str, given: str) -> None:
        self._entries = (_Entry(given, name) for name in _listdir(path))

    def __iter__(self) -> Iterator[_Entry]:
        return self._entries

    def __next__(self) -> _Entry:
        return next(self._entries)

    def __enter__(self) -> "_Entries":
        return self

    def close(self, *_: object) -> None:
        self._entries.close()

    __exit__ = close


class _Loader(SourceFileLoader):
    def get_data(self, path: str) -> bytes:
        with open(path, "rb") as file:
            return file.read()

    def get_code(self, name: str) -> Any:
        return self.source_to_code(self.get_data(self.path), self.path)

    def exec_module(self, module: ModuleType) -> None:
        try:
            super().exec_module(module)
        except ModuleNotFoundError as error:
            if error.name not in ("_ssl", "mmap") or self.name == "ssl":
                raise
            missing_modules.provide_to(module)
            super().exec_module(module)

        if self.name in patches:
            patches[self.name](module)


class _Finder:
    """Finds the modules in one folder of the image."""

    def __init__(self, folder: str) -> None:
        self.folder = os.path.abspath(folder)
        if self.folder not in folders and not is_building:
            raise ImportError(folder)

    def find_spec(self, name: str, target: object = None) -> ModuleSpec | None:
        base = f"{self.folder}/{name.rpartition('.')[2]}"
        for path, inside in ((f"{base}/__init__.py", [base]), (f"{base}.py", None)):
            if path in files:
                return spec_from_file_location(
                    name, path, loader=_Loader(name, path), submodule_search_locations=inside
                )
        if (library := base + LIBRARY_SUFFIX) in files:
            return spec_from_file_location(name, library, loader=ExtensionFileLoader(name, library))
        if base not in folders:
            return None
        namespace = ModuleSpec(name, None)
        namespace.submodule_search_locations = [base]
        return namespace

    def iter_modules(self, prefix: str = "") -> Iterator[tuple[str, bool]]:
        for name in sorted(folders.get(self.folder, ())):
            is_package = f"{self.folder}/{name}/__init__.py" in files
            if is_package or (name.endswith(".py") and name != "__init__.py"):
                yield prefix + name.removesuffix(".py"), is_package


def refuse_real_files(event: str, args: tuple[Any, ...]) -> None:
    """An audit hook for code that bypasses `open`. For example, the compiler opens a file to quote a line."""
    if is_building and event == "open" and not isinstance(args[0], int):
        raise FileNotFoundError(errno.ENOENT, "No such file during the build", args[0])


def install() -> None:
    """From now on, modules and files come from the image."""
    opened = _by_descriptor(
        _overlaid(io.open, _open), lambda file, *args, **options: _open(_descriptors[file][0], "", *args, **options)
    )

    def open_file(file: Any, *args: Any, **options: Any) -> Any:
        return opened(file, *args, **options)

    for module, name in ((builtins, "open"), (io, "open"), (tokenize, "_builtin_open")):
        setattr(module, name, open_file)
    functions: dict[str, Callable[..., Any]] = {"stat": _stat, "lstat": _stat, "listdir": _listdir, "scandir": _Entries}
    for name, own in functions.items():
        setattr(os, name, _overlaid(getattr(os, name), own))
    for name in ("chdir", "mkdir", "readlink", "remove", "rename", "unlink"):
        setattr(os, name, _overlaid(getattr(os, name), _refuse))
    os.open = _overlaid(os.open, _open_descriptor)
    os.fstat = _by_descriptor(os.fstat, lambda file: _stat(_descriptors[file][0]))
    os.read = _by_descriptor(os.read, lambda file, length: _descriptors[file][1].read(length))
    os.close = _by_descriptor(os.close, lambda file: _descriptors.pop(file)[1].close())
    os.access = _overlaid(os.access, lambda _, __, mode, **options: not mode & os.W_OK, missing=False)
    # This class keeps its own references to the functions.
    globber = getattr(sys.modules["glob"], "_StringGlobber")  # noqa: B009 (the class has no declared type)
    globber.lexists = staticmethod(os.path.lexists)
    sys.path[:] = [folder for folder in sys.path if folder in folders]
    sys.path_hooks.insert(0, _Finder)
    sys.path_importer_cache.clear()
