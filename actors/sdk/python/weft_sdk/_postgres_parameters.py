"""Replaces `%s` and `%(name)s` with the numbered parameters of Postgres, or with literals as psycopg2 does."""

import bisect
import decimal
import math
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from ._postgres_errors import ProgrammingError
from ._postgres_statements import QUOTED
from ._postgres_values import encoded

Parameters = Sequence[Any] | Mapping[str, Any]

_PLACEHOLDER = re.compile(r"%(?:\(([^)]+)\))?(.?)(?=(\s+IS\s+(?:NOT\s+)?NULL)?)", re.DOTALL | re.IGNORECASE)
_TOKEN = re.compile(QUOTED + r"|%(?:\([^)]+\))?.|\w+|\S", re.DOTALL)
_TAKES_PARAMETERS = re.compile(r"[\s(]*(SELECT|INSERT|UPDATE|DELETE|WITH)\b", re.IGNORECASE)
# Postgres compares the expressions of these clauses, and two parameters never count as equal.
_COMPARES = re.compile(r"\bGROUP\s+BY\b|\bDISTINCT\b", re.IGNORECASE)
_BEFORE_VALUE = {"=", "<", ">", "LIKE", "ILIKE", "LIMIT", "OFFSET"}
_BEFORE_LIST = {"VALUES", "IN", "ANY", "ALL"}
# A longer value stays a parameter, because the host limits the length of a statement.
_LITERAL_LEN_MAX = 1000


class Raw:
    """A parameter that is written into the statement as it is."""

    def __init__(self, adapted: object) -> None:
        self.adapted = adapted

    def getquoted(self) -> bytes:
        return b"NULL" if self.adapted is None else str(self.adapted).encode()


# The functions that apps have registered for their own types. Each returns an object like `Raw`, or a plain value.
adapters: dict[type, Callable[[Any], Any]] = {}


def _adapted(value: Any) -> Any:
    for kind in type(value).__mro__ if adapters else ():
        if kind in adapters:
            return adapters[kind](value)
    return value


def _encoded(value: Any) -> tuple[Any, str]:
    try:
        return encoded(value)
    except TypeError as error:
        raise ProgrammingError(str(error)) from None


def _is_number(value: Any) -> bool:
    return type(value) is int or type(value) in (float, decimal.Decimal) and math.isfinite(value)


def literal_of(value: Any) -> str:
    """The result means the same with any setting, and cannot merge with the code before it."""
    if hasattr(value := _adapted(value), "getquoted"):
        return str(value.getquoted().decode())
    if value is None or isinstance(value, bool):
        return {None: "NULL", True: "true", False: "false"}[value]
    if _is_number(value):
        return f" {value}" if str(value).startswith("-") else str(value)
    if isinstance(value, tuple):
        return f"({', '.join(map(literal_of, value))})"
    if isinstance(value, list) and any(element is not None for element in value):
        return f"ARRAY[{','.join(map(literal_of, value))}]"

    plain, cast = _encoded(value)
    text = f"\\x{plain.hex()}" if isinstance(plain, bytes) else str(plain)
    if "\0" in text:
        raise ValueError("A string literal cannot contain NUL (0x00) characters.")
    # A percent sign must not look like a placeholder if the statement gets parameters later.
    escaped = text.replace("\\", "\\\\").replace("'", "''").replace("%", "\\045")
    return f" E'{escaped}'" + f"::{cast}" * bool(cast)


class _Places:
    """Knows where a parameter means the same as a literal. Only statements with parameters can be prepared once."""

    def __init__(self, statement: str) -> None:
        self.takes_parameters = bool(_TAKES_PARAMETERS.match(statement))
        self._safe: set[int] = set()
        # The start and the end of each string, quoted name and comment.
        self._quoted: list[int] = []

        before, in_list, was_list = "", [False], False
        for found in _TOKEN.finditer(statement):
            token = found[0]
            self.takes_parameters &= before != ";"
            if token[0] == "%":
                if before in _BEFORE_VALUE or before in ("(", ",") and in_list[-1]:
                    self._safe.add(found.start())
            elif token == "(":
                in_list.append(before in _BEFORE_LIST or before == "," and (was_list or in_list[-1]))
            elif len(token) > 1 and not token.replace("_", "a").isalnum():
                self._quoted += found.span()

            was_list = in_list.pop() if token == ")" and len(in_list) > 1 else was_list and token == ","
            before = token.upper()

        if not self.takes_parameters or _COMPARES.search(statement):
            self._safe.clear()

    def is_safe(self, at: int) -> bool:
        return at in self._safe

    def quote_around(self, at: int) -> int | None:
        """Returns the start of the string, name or comment that contains `at`."""
        index = bisect.bisect(self._quoted, at)
        return self._quoted[index - 1] if index % 2 else None


class _Binding:
    def __init__(self, statement: str, params: Parameters, writes_literals: bool) -> None:
        self.values: list[Any] = []
        self.position = 0
        self._statement, self._params = statement, params
        self._places = _Places(statement) if writes_literals else None
        self._numbered: dict[str, str] = {}

    def _parameter_for(self, value: Any, default_type: str = "") -> str:
        if (value := _adapted(value)) is None or hasattr(value, "getquoted"):
            return literal_of(value)
        # A tuple is the list after `IN`.
        if isinstance(value, tuple):
            return f"({', '.join(map(self._parameter_for, value))})"

        # The literal of a float has the type numeric.
        is_decimal = self._places and isinstance(value, float) and math.isfinite(value)
        plain, cast = (str(value), "numeric") if is_decimal else _encoded(value)
        self.values.append(plain)
        return f"${len(self.values)}" + (f"::{cast or default_type}" if cast or default_type else "")

    def _like_literal(self, places: _Places, at: int, value: Any, default_type: str) -> str:
        if (start := places.quote_around(at)) is not None:
            # Any other value could end the quotes, and become code.
            if not _is_number(value) and self._statement[start] not in "-/":
                raise ProgrammingError("a placeholder within quotes takes only a number: remove the quotes")
            return str(value) if _is_number(value) else ""

        if places.is_safe(at) and not default_type:
            return self._parameter_for(value)
        literal = literal_of(value)
        is_long = places.takes_parameters and len(literal) > _LITERAL_LEN_MAX
        return self._parameter_for(value, default_type) if is_long else literal

    def replaced(self, found: re.Match[str]) -> str:
        name, letter, tests_for_null = found.groups()
        if found[0] == "%%":
            return "%"
        if letter not in ("s", "t", "b") or isinstance(self._params, Mapping) != bool(name):
            raise ProgrammingError(f"`{found[0]}` does not fit the parameters: write %s, %(name)s, or %% for a percent")

        self.position += 1
        try:
            value = self._params[name] if isinstance(self._params, Mapping) else self._params[self.position - 1]
        except LookupError:
            raise ProgrammingError(f"the parameter {name or self.position} is missing") from None

        # The server cannot derive a type from a test for NULL.
        default_type = "text" if tests_for_null else ""
        if self._places:
            return self._like_literal(self._places, found.start(), value, default_type)
        if tests_for_null or not name:
            return self._parameter_for(value, default_type)
        if name not in self._numbered:
            self._numbered[name] = self._parameter_for(value)
        return self._numbered[name]


def bound(statement: str, params: Parameters, writes_literals: bool) -> tuple[str, list[Any]]:
    """With `writes_literals`, the statement means what it means in psycopg2, which has only literals."""
    if isinstance(params, str | bytes):
        raise TypeError("the parameters must be a sequence or a mapping")

    binding = _Binding(statement, params, writes_literals)
    text = _PLACEHOLDER.sub(binding.replaced, statement)
    if not isinstance(params, Mapping) and binding.position != len(params):
        raise ProgrammingError(f"the statement has {binding.position} placeholders, but got {len(params)} parameters")
    return text, binding.values


def inlined(statement: str, params: Parameters) -> str:
    """Returns the statement with a literal for each parameter."""
    if isinstance(params, Mapping):
        return bound(statement, {name: Raw(literal_of(value)) for name, value in params.items()}, True)[0]
    return bound(statement, [Raw(literal_of(value)) for value in params], True)[0]
