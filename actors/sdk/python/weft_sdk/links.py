"""Links that the manifest names, such as `wasi:keyvalue#sessions`."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from wit_world.imports import lattice

from ._host import call, text


def _select(name: str, interfaces: tuple[str, ...]) -> None:
    targets = [lattice.CallTargetInterface(*re.split("[:/]", interface)) for interface in interfaces]
    call(lambda: lattice.set_link_name(text(name), targets))


@dataclass(frozen=True)
class Link:
    """Names a link for the other modules of the SDK, as in `kv.open(link=Link("sessions"))`."""

    name: str

    @contextmanager
    def use(self, *interfaces: str) -> Iterator[None]:
        """Within this context, `interfaces`, such as `app:actors/mail`, lead to this link."""
        _select(self.name, interfaces)
        try:
            yield
        finally:
            _select("default", interfaces)
