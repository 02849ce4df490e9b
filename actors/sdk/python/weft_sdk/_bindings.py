"""Finds the modules and functions that componentize-py has generated for the actor's world."""

import functools
import importlib
import keyword
import re
from collections.abc import Callable
from typing import Any, NamedTuple


class Import(NamedTuple):
    """The two steps of a function that the actor imports from another actor."""

    check_arguments: Callable[..., list[object]]
    unchecked: Callable[..., Any]


imports: dict[object, Import] = {}
"""The build fills this table. Its keys are the functions that the app sees."""

renamed: dict[str, str] = {}
"""The names that the build has chosen for the modules of some imported interfaces."""


def python_name(name: str) -> str:
    snake = re.sub(r"\W", "_", name).lower()
    return snake + "_" * keyword.iskeyword(snake)


@functools.cache
def module_of(direction: str, interface: str) -> Any:
    """Returns the module of an interface among the `imports` or the `exports`, or `None`.

    The module's name contains the package and the version only if it would otherwise be ambiguous.
    """
    without_version = interface.partition("@")[0]
    for name in (renamed.get(interface, interface), without_version, without_version.rpartition("/")[2]):
        try:
            return importlib.import_module(f"wit_world.{direction}.{python_name(name)}")
        except ModuleNotFoundError:
            continue
    return None
