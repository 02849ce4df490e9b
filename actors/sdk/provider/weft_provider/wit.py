"""Converts between Python values and the CBOR form of WIT values. Generated bindings use this module.

Values have the same form as in actors that are written in Python.
"""

import enum
import struct
from collections.abc import Callable, Sequence
from dataclasses import dataclass, fields
from typing import Any, ClassVar, Generic, TypeAlias, TypeVar

import cbor2

T = TypeVar("T")
E = TypeVar("E")


@dataclass
class Some(Generic[T]):
    """The value of an option that contains another option."""

    value: T


@dataclass
class Ok(Generic[T]):
    """The `ok` case of a result inside another value."""

    value: T


@dataclass
class Err(Exception, Generic[E]):
    """The `err` case of a result. Raise it to return an error from a function."""

    value: E
    __hash__ = Exception.__hash__


Result: TypeAlias = Ok[T] | Err[E]


class Mismatch(TypeError):
    """A value does not have its WIT type. The message never quotes the value."""


@dataclass(frozen=True)
class Type:
    """The conversions of one WIT type."""

    write: Callable[[Any], Any]
    read: Callable[[Any], Any]
    is_option: bool = False
    items: Sequence["Type"] = ()


def _expect(is_valid: bool, expected: str, value: Any) -> Any:
    if not is_valid:
        raise Mismatch(f"expected {expected}, but found a value of type {type(value).__name__}")
    return value


def _at(place: str, convert: Callable[[Any], Any], value: Any) -> Any:
    try:
        return convert(value)
    except Mismatch as error:
        raise Mismatch(f"{place}: {error}") from None


def _scalar(expected: str, is_valid: Callable[[Any], bool], convert: Callable[[Any], Any]) -> Type:
    def check(value: Any) -> Any:
        return convert(_expect(is_valid(value), expected, value))

    return Type(check, check)


def _integer(least: int, most: int) -> Type:
    return _scalar(
        f"an int from {least} to {most}", lambda value: isinstance(value, int) and least <= value <= most, int
    )


U8, U16, U32, U64 = (_integer(0, 2**bits - 1) for bits in (8, 16, 32, 64))
S8, S16, S32, S64 = (_integer(-(2**bits), 2**bits - 1) for bits in (7, 15, 31, 63))
BOOL = _scalar("a bool", lambda value: isinstance(value, bool), bool)
F64 = _scalar("a float", lambda value: isinstance(value, int | float), float)
# Hosts reject a number that 32 bits cannot represent exactly, so it is rounded here.
F32 = Type(lambda value: struct.unpack("<f", struct.pack("<f", F64.write(value)))[0], F64.read)
CHAR = _scalar("a str of one character", lambda value: isinstance(value, str) and len(value) == 1, str.__str__)
STRING = _scalar("a str", lambda value: isinstance(value, str), str.__str__)
BYTES = _scalar("bytes", lambda value: isinstance(value, bytes | bytearray | memoryview), bytes)


def _items(value: Any, count: int | None = None) -> Sequence[Any]:
    is_valid = isinstance(value, list | tuple) and count in (None, len(value))
    return _expect(is_valid, "a list" if count is None else f"{count} values", value)


def list_of(item: Type) -> Type:
    return Type(
        lambda value: [item.write(each) for each in _items(value)],
        lambda value: [item.read(each) for each in _items(value)],
    )


def tuple_of(*items: Type) -> Type:
    return Type(
        lambda value: [item.write(each) for item, each in zip(items, _items(value, len(items)), strict=True)],
        lambda value: tuple(item.read(each) for item, each in zip(items, _items(value, len(items)), strict=True)),
        items=items,
    )


def option_of(item: Type) -> Type:
    return Type(
        lambda value: [] if value is None else [item.write(value)],
        lambda value: item.read(_items(value, 1)[0]) if _items(value) else None,
        is_option=True,
    )


def some(item: Type) -> Type:
    return Type(
        lambda value: item.write(_expect(isinstance(value, Some), "Some or None", value).value),
        lambda value: Some(item.read(value)),
    )


def _with_own_options(value: dict[str, Any], members: dict[str, Type]) -> dict[str, Any]:
    """Drops unknown optional fields, or adds missing ones. Doing both would lose the value of a renamed field."""
    if value.keys() >= members.keys():
        return {name: own for name, own in value.items() if name in members or not isinstance(own, list) or own[1:]}
    return {name: [] for name, member in members.items() if member.is_option} | value


def record(cls: type[Any], members: dict[str, Type]) -> Type:
    attributes = dict(zip(members, (field.name for field in fields(cls)), strict=True))

    def write(value: Any) -> Any:
        _expect(isinstance(value, cls), cls.__name__, value)
        return {name: _at(name, member.write, getattr(value, attributes[name])) for name, member in members.items()}

    def read(value: Any) -> Any:
        if isinstance(value, dict):
            value = _with_own_options(value, members)
        _expect(isinstance(value, dict) and value.keys() == members.keys(), f"the fields of {cls.__name__}", value)
        return cls(*(_at(name, member.read, value[name]) for name, member in members.items()))

    return Type(write, read)


def variant(cases: dict[str, tuple[type[Any], Type | None]]) -> Type:
    names = {cls: name for name, (cls, _) in cases.items()}
    expected = " or ".join(cls.__name__ for cls in names)

    def write(value: Any) -> Any:
        name = names[type(_expect(type(value) in names, expected, value))]
        if payload := cases[name][1]:
            return [name, _at(name, payload.write, value.value)]
        unexpected = getattr(value, "value", None)
        _expect(unexpected is None, "None", unexpected)
        return [name]

    def read(value: Any) -> Any:
        _expect(bool(_items(value)) and isinstance(value[0], str) and value[0] in cases, expected, value)
        cls, payload = cases[value[0]]
        if payload:
            return cls(_at(value[0], payload.read, _items(value, 2)[1]))
        _items(value, 1)
        return cls(None) if cls in (Ok, Err) else cls()

    return Type(write, read)


def result_of(ok: Type | None, err: Type | None) -> Type:
    return variant({"ok": (Ok, ok), "err": (Err, err)})


def enum_of(cls: type[enum.Enum], names: list[str]) -> Type:
    return Type(
        lambda value: names[_expect(isinstance(value, cls), cls.__name__, value).value],
        lambda value: cls(names.index(_expect(value in names, f"a case of {cls.__name__}", value))),
    )


def flags_of(cls: type[enum.Flag], names: list[str]) -> Type:
    def write(value: Any) -> Any:
        _expect(isinstance(value, cls), cls.__name__, value)
        return [name for bit, name in enumerate(names) if value.value >> bit & 1]

    def read(value: Any) -> Any:
        _expect(all(name in names for name in _items(value)), f"flags of {cls.__name__}", value)
        return cls(sum(1 << bit for bit, name in enumerate(names) if name in value))

    return Type(write, read)


@dataclass(frozen=True)
class Function:
    """A function of an interface."""

    interface: str
    name: str
    parameters: Type
    result: Type | None
    # A function whose WIT result is a `result` returns the `ok` value, and raises `Err`.
    raises: bool = False
    signature: str = ""

    def read_arguments(self, encoded: bytes) -> Any:
        """Reads the arguments. The deployed version may have more or fewer optional parameters than this program."""
        values, own = list(_items(cbor2.loads(encoded))), self.parameters.items
        while len(values) > len(own) and isinstance(values[-1], list) and not values[-1][1:]:
            values.pop()
        return self.parameters.read(values + [[] for item in own[len(values) :] if item.is_option])

    def write_result(self, value: Any) -> bytes:
        if self.result is None:
            return cbor2.dumps([])
        if self.raises and not isinstance(value, Ok | Err):
            value = Ok(value)
        return cbor2.dumps([_at(f"the result of `{self.name}`", self.result.write, value)])

    def read_result(self, encoded: bytes) -> Any:
        values = _items(cbor2.loads(encoded), int(self.result is not None))
        value = self.result.read(values[0]) if self.result else None
        if isinstance(value, Err) and self.raises:
            raise value
        return value.value if isinstance(value, Ok) and self.raises else value


class Exports:
    """The base of the classes that implement an interface."""

    # The functions that a class declares, by the names of their methods.
    _functions: ClassVar[dict[str, Function]] = {}
