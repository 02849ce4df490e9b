"""Links that the manifest names, such as `wasi:keyvalue#sessions`."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass

from wit_world.imports import lattice

from ._host import after_switch, call, text

# The interfaces and the names of the links that the running task has selected, the innermost last.
_of_task: ContextVar[tuple[tuple[str, str], ...]] = ContextVar("links", default=())
# The host has only one selection for all tasks.
_of_host: dict[str, str] = {}


def _select(name: str, interfaces: tuple[str, ...]) -> None:
    targets = [lattice.CallTargetInterface(*re.split("[:/]", interface)) for interface in interfaces]
    call(lambda: lattice.set_link_name(text(name), targets))
    _of_host.update(dict.fromkeys(interfaces, name))


def _select_links_of_task() -> None:
    wanted = dict(_of_task.get())
    for interface, name in list(_of_host.items()):
        if wanted.get(interface, "default") != name:
            _select(wanted.get(interface, "default"), (interface,))


after_switch.append(_select_links_of_task)


@dataclass(frozen=True)
class Link:
    """Names a link for the other modules of the SDK, as in `kv.open(link=Link("sessions"))`."""

    name: str

    @contextmanager
    def use(self, *interfaces: str) -> Iterator[None]:
        """Within this context, `interfaces`, such as `app:actors/mail`, lead to this link.

        That holds for the running task, and for the tasks that it creates meanwhile.
        """
        _select(self.name, interfaces)
        outer = _of_task.get()
        _of_task.set(outer + tuple((interface, self.name) for interface in interfaces))
        try:
            yield
        finally:
            _of_task.set(outer)
            _select_links_of_task()
