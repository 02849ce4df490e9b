"""Composes statements from parts, as the module `sql` of psycopg does."""

import string
from collections.abc import Iterable, Iterator
from typing import Any

from weft_sdk._postgres_parameters import literal_of


class Composable:
    def __init__(self, text: str) -> None:
        self._text = text

    def as_string(self, context: object = None) -> str:
        return self._text

    def __add__(self, other: "Composable") -> "Composed":
        return Composed([self, other])

    def __mul__(self, count: int) -> "Composed":
        return Composed([self] * count)


class Identifier(Composable):
    def __init__(self, *names: str) -> None:
        super().__init__(".".join('"' + name.replace('"', '""') + '"' for name in names))


class Placeholder(Composable):
    def __init__(self, name: str = "") -> None:
        if ")" in name:
            raise ValueError(f"invalid name: {name!r}")
        super().__init__(f"%({name})s" if name else "%s")


class Literal(Composable):
    def __init__(self, value: Any) -> None:
        super().__init__(literal_of(value))


def _part_of(value: Any) -> Composable:
    return value if isinstance(value, Composable) else Literal(value)


class Composed(Composable):
    def __init__(self, parts: Iterable[Any]) -> None:
        self._parts = [_part_of(part) for part in parts]
        super().__init__("".join(part.as_string() for part in self._parts))

    def __iter__(self) -> Iterator[Composable]:
        return iter(self._parts)

    def join(self, joiner: "str | SQL") -> "Composed":
        return (SQL(joiner) if isinstance(joiner, str) else joiner).join(self._parts)


class SQL(Composable):
    def format(self, *args: Any, **named: Any) -> Composed:
        texts = {name: _part_of(value).as_string() for name, value in named.items()}
        return Composed([SQL(string.Formatter().vformat(self._text, [_part_of(a).as_string() for a in args], texts))])

    def join(self, parts: Iterable[Any]) -> Composed:
        return Composed([piece for part in parts for piece in (self, part)][1:])


NULL, DEFAULT = SQL("NULL"), SQL("DEFAULT")
