"""Adapts the generated modules in types/ACTOR, so that type checkers and unit tests accept what an actor accepts."""

import re
from pathlib import Path

# A dataclass has no required field after an optional one, so such a field gets a default that raises.
PRELUDE = """import dataclasses as _dataclasses
import typing as _typing

def _required() -> _typing.Any:
    raise TypeError("a required field of the record is missing")

"""


def _with_optional_fields(record: re.Match[str]) -> str:
    lines = []
    has_default = False
    for line in record[0].splitlines():
        if re.fullmatch(r"    \w+: Optional\[.*\]", line):
            line += " = None"
            has_default = True
        elif has_default and re.fullmatch(r"    \w+: .*", line):
            line += " = _dataclasses.field(default_factory=_required)"
        lines.append(line + "\n")
    return "".join(lines)


def _parameters(text: str) -> tuple[list[str], list[str]]:
    """Splits parameters into the required ones and the options at the end."""
    parameters = re.split(r", (?=\w+: )", text)
    count = max((at + 1 for at, one in enumerate(parameters) if ": Optional[" not in one), default=0)
    return parameters[:count], parameters[count:]


def _imported(function: re.Match[str]) -> str:
    required, optional = _parameters(function[2])
    return f"def {function[1]}({', '.join(required + [f'{one} = None' for one in optional])})"


def _exported(method: re.Match[str]) -> str:
    """An implementation may be `async`, and may take the options at the end or not."""
    required, optional = _parameters(method[2])
    parameters = ", ".join(required + ["*options: Any", "**named: Any"] * bool(optional))
    return f"    def {method[1]}({parameters}) -> Union[{method[3]}, _typing.Awaitable[{method[3]}]]:"


def adapt(folder: Path) -> None:
    for file in folder.glob("*/*.py"):
        text = file.read_text("utf-8").replace("from typing import ", PRELUDE + "from typing import ", 1)
        text = re.sub(r"(?m)(^    \w+: .*\n)+", _with_optional_fields, text)
        text = re.sub(r"(?m)^def (\w+)\((.+)\)(?= ->)", _imported, text)
        if file == folder / "exports/__init__.py":
            text = re.sub(r"(?m)^    def (\w+)\((.+)\) -> (.+):$", _exported, text)
        file.write_text(text, "utf-8")
