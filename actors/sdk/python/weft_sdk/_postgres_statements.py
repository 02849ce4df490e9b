"""Reads as much of a statement as a driver must know: its parameters, its end, and whether it returns rows."""

import re
from collections.abc import Mapping, Sequence
from typing import Any

from ._postgres_errors import ProgrammingError
from ._postgres_values import encoded

Parameters = Sequence[Any] | Mapping[str, Any]

_PLACEHOLDER = re.compile(r"%(?:\(([^)]+)\))?(.?)(?=(\s+IS\s+(?:NOT\s+)?NULL)?)", re.DOTALL | re.IGNORECASE)
_QUOTED = r"""(?<!\w)[eE]'(?:\\.|''|[^'\\])*'|'[^']*'|"[^"]*"|--[^\n]*|/\*.*?\*/|(\$(?:[a-zA-Z_]\w*)?\$).*?\1"""
_TOKEN = re.compile(_QUOTED + r"|[\w$]+|[();.]", re.DOTALL)
_COMMANDS = ("SELECT", "VALUES", "TABLE", "INSERT", "UPDATE", "DELETE", "MERGE")


def bound(statement: str, params: Parameters) -> tuple[str, list[Any]]:
    """Replaces `%s` and `%(name)s` with the numbered parameters of Postgres."""
    values: list[Any] = []
    numbered: dict[str, str] = {}
    position = 0

    def placeholder_for(value: Any, default_type: str = "") -> str:
        if value is None:
            return "NULL"
        # A tuple is the list after `IN`.
        if isinstance(value, tuple):
            return f"({', '.join(map(placeholder_for, value))})"
        try:
            plain, cast = encoded(value)
        except TypeError as error:
            raise ProgrammingError(str(error)) from None

        values.append(plain)
        return f"${len(values)}" + (f"::{cast or default_type}" if cast or default_type else "")

    def replaced(found: re.Match[str]) -> str:
        nonlocal position
        name, letter, tests_for_null = found.groups()
        if found[0] == "%%":
            return "%"
        if letter not in ("s", "t", "b") or isinstance(params, Mapping) != bool(name):
            raise ProgrammingError(f"`{found[0]}` does not fit the parameters: write %s, %(name)s, or %% for a percent")

        position += 1
        try:
            value = params[name] if isinstance(params, Mapping) else params[position - 1]
        except LookupError:
            raise ProgrammingError(f"the parameter {name or position} is missing") from None

        # The server cannot derive a type from a test for NULL.
        if tests_for_null or not name:
            return placeholder_for(value, "text" if tests_for_null else "")
        if name not in numbered:
            numbered[name] = placeholder_for(value)
        return numbered[name]

    if isinstance(params, str | bytes):
        raise TypeError("the parameters must be a sequence or a mapping")
    text = _PLACEHOLDER.sub(replaced, statement)
    if not isinstance(params, Mapping) and position != len(params):
        raise ProgrammingError(f"the statement has {position} placeholders, but {len(params)} parameters were given")
    return text, values


class Statement:
    def __init__(self, text: str, words: list[str]) -> None:
        self.text = text.strip()
        # The words outside parentheses, in upper case.
        self.words = words
        is_prefixed = words[0] in ("WITH", "(")
        self.verb = next((word for word in words if word in _COMMANDS), "SELECT") if is_prefixed else words[0]

    def _has(self, keyword: str) -> bool:
        pairs = zip(self.words, self.words[1:], strict=False)
        return any(word == keyword and before not in ("AS", ".") for before, word in pairs)

    @property
    def is_write(self) -> bool:
        return self.verb in _COMMANDS[3:]

    @property
    def has_rows(self) -> bool:
        if self.is_write:
            return self._has("RETURNING")
        return self.verb in ("CALL", "EXPLAIN", "SHOW") or self.verb in _COMMANDS and not self._has("INTO")


def split(script: str) -> list[Statement]:
    statements, start, depth = [], 0, 0
    words: list[str] = []
    for found in _TOKEN.finditer(script):
        token = found[0]
        if token == ";" and depth == 0:
            statements += [Statement(script[start : found.start()], words)] if words else []
            words = []
        elif not token.startswith(("--", "/*")):
            start = start if words else found.start()
            depth -= token == ")"
            if depth == 0:
                words.append(token.upper())
            depth += token == "("
    return statements + ([Statement(script[start:], words)] if words else [])
