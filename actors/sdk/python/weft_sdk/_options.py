"""Names the options of other packages that have no effect in an actor."""

import sys
from collections.abc import Mapping

BY_PROVIDER = "the provider keeps the connections: remove the option, and use the provider's `config`"

_warned: set[tuple[str, str]] = set()


def warn_of_ignored(owner: str, options: Mapping[str, object], reason: str) -> None:
    """Logs one warning for each option that is set. Zero, `False` and `None` ask for nothing."""
    for name, value in options.items():
        if value and (owner, name) not in _warned:
            _warned.add((owner, name))
            print(f"warning: {owner} ignores the option {name}, because {reason}", file=sys.stderr)


def refuse(owner: str, options: Mapping[str, object], reason: str) -> None:
    """For options without which a program would send other data, or send it less safely."""
    for name in filter(options.get, options):
        raise ValueError(f"{owner} cannot use the option {name}, because {reason}")
