"""Notices when top-level code needs something that only a host has, so that the code can wait for the start-up."""

import contextlib
import os
import random
import sys
import traceback
from collections.abc import Callable, Collection, Container, Iterator
from typing import Any

import componentize_py_runtime

from weft_sdk import _host

from . import image

# Every Flask app looks for this variable. It alone is no reason to wait for a host.
OPTIONAL = ["FLASK_DEBUG"]
# Stands for all variables, if code has listed them.
ALL = "*"
# Libraries look for files of the system in these folders.
SYSTEM_FOLDERS = ["dev", "etc", "proc", "sys", "tmp", "usr", "var"]

# The variables that packages have found unset during the build.
missed: set[str] = set()
# The variables to which top-level code has given a value with `os.environ.setdefault`.
defaults: dict[str, str] = {}
# The file and the line of each of those calls.
places_of_defaults: dict[str, str] = {}


class TooEarly(RuntimeError):
    """Top-level code has called the host during the build."""


class NeedsSetting(BaseException):
    """Ends top-level code that has asked for a setting. Few programs catch this kind of exception."""


def _calling_file() -> str:
    """The file that has called the function which calls this one, unless that file is a part of `os`."""
    frame: Any = sys._getframe(3)
    while frame.f_code.co_filename.startswith(("<frozen", "<string>")):
        frame = frame.f_back
    return frame.f_code.co_filename


@contextlib.contextmanager
def _watching(on_miss: Callable[[str, str], None]) -> Iterator[None]:
    """Calls `on_miss` with the name of each unset variable that code reads, and with the file of that code."""

    def note(name: str) -> None:
        on_miss(name, _calling_file())

    def variable(environ: Any, name: str) -> str:
        if environ.encodekey(name) not in environ._data:
            note(name)
        return real_variable(environ, name)

    def names(environ: Any) -> Iterator[str]:
        note(ALL)
        return real_names(environ)

    environ: Any = type(os.environ)
    real_variable, real_names = environ.__getitem__, environ.__iter__
    environ.__getitem__, environ.__iter__ = variable, names
    try:
        yield
    finally:
        environ.__getitem__, environ.__iter__ = real_variable, real_names


def _is_standard(file: str) -> bool:
    return file.startswith("/python/")


def noting_misses() -> contextlib.AbstractContextManager[None]:
    """For the first step of a build, which does not know the manifest."""
    return _watching(lambda name, file: None if _is_standard(file) else missed.add(name))


def missed_among(named: Collection[str]) -> list[str]:
    return [name for name in named if name in missed or ALL in missed]


class Needs:
    """What top-level code has asked for during the build."""

    def __init__(self) -> None:
        self.has_asked_for_setting = False
        # The variables that packages have looked for, and that the manifest does not name. A deploy may still add them.
        self.unnamed: set[str] = set()
        self.has_taken_random_bytes = False
        # The first line at which the project's own code has taken a random value.
        self.place_of_random_value: str | None = None

    def must_wait(self, has_failed: bool, has_files: bool) -> bool:
        """Whether the code must wait for a host."""
        folders = {"/" + path.split("/")[1] for path in image.missed}
        folders -= {*image.folders, *sys.path, "/", *(f"/{name}" for name in SYSTEM_FOLDERS)}
        # A start-up would make a new random key for each request, whereas a build makes one for all.
        is_worth_waiting = has_failed or not self.has_taken_random_bytes

        return self.has_asked_for_setting or has_files and bool(folders) or bool(self.unnamed) and is_worth_waiting


def _own_caller(own_files: Container[str]) -> str | None:
    """The project's line that takes a random value, either itself or through a package's function for keys."""
    is_for_package = is_for_key = False

    for frame, line in traceback.walk_stack(sys._getframe(2)):
        file, function = frame.f_code.co_filename, frame.f_code.co_name
        if file in own_files:
            return f"{file[1:]}:{line}" if is_for_key or not is_for_package else None
        if function == "<module>":
            return None
        if not _is_standard(file) and file != __file__:
            is_for_package = True
            is_for_key |= any(word in function.lower() for word in ("key", "secret", "token"))
    return None


@contextlib.contextmanager
def watching_random_values(needs: Needs, own_files: Container[str]) -> Iterator[None]:
    """Code that keeps one of the replaced functions later calls the real function."""

    def watched(real: Callable[..., Any], is_secure: bool) -> Callable[..., Any]:
        def function(*args: Any, **options: Any) -> Any:
            is_constant = real is seed and args[1:2] not in ((), (None,))
            if _host.is_starting and not is_constant:
                needs.has_taken_random_bytes |= is_secure
                needs.place_of_random_value = needs.place_of_random_value or _own_caller(own_files)
            return real(*args, **options)

        return function

    seed = random.Random.seed
    draws = [name for name in random.__all__ if name.islower() and name not in ("getstate", "seed", "setstate")]
    places = [(os, "urandom"), (random, "_urandom"), (random.Random, "seed"), *((random, name) for name in draws)]
    originals = [(owner, name, getattr(owner, name)) for owner, name in places]

    for owner, name, real in originals:
        setattr(owner, name, watched(real, is_secure=name.endswith("urandom")))
    try:
        yield
    finally:
        for owner, name, real in originals:
            setattr(owner, name, real)


@contextlib.contextmanager
def without_host(own_files: Collection[str], named: Collection[str]) -> Iterator[Needs]:
    """For the second step of a build."""
    needs = Needs()
    image.missed.clear()

    def need() -> None:
        needs.has_asked_for_setting = True
        raise NeedsSetting

    def on_miss(name: str, file: str) -> None:
        if name in named or name == ALL and bool(named) or file in own_files:
            need()
        if not _is_standard(file):
            missed.add(name)
            needs.unnamed.update({name} - set(OPTIONAL))

    def set_default(environ: Any, name: str, value: str) -> str:
        if environ.encodekey(name) not in environ._data:
            if name in named:
                need()
            environ[name] = value
            if (caller := sys._getframe(1)).f_code.co_filename in own_files:
                defaults[name] = value
                places_of_defaults[name] = f"{caller.f_code.co_filename[1:]}:{caller.f_lineno}"
        return environ[name]

    def call_import(*_: object) -> None:
        interface = sys._getframe(1).f_globals["__name__"].rpartition(".")[2]
        if interface in ("config", "secrets"):
            need()
        raise TooEarly("no host exists during the build")

    environ: Any = type(os.environ)
    real_call = componentize_py_runtime.call_import
    componentize_py_runtime.call_import, environ.setdefault = call_import, set_default
    try:
        with _watching(on_miss), watching_random_values(needs, own_files):
            yield needs
    finally:
        componentize_py_runtime.call_import = real_call
        del environ.setdefault
