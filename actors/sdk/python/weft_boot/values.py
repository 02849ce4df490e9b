"""Checks the values that an app passes to other actors, because the bindings would coerce them or end the whole call.

A check returns a copy in the form that the bindings expect. The types come from `weft resolve-world`.
"""

import enum
import functools
import inspect
import math
import operator
import struct
import sys
import types
from collections.abc import Callable
from typing import Any

import weft_config
from componentize_py_types import Err, Ok, Some

from weft_sdk import _host
from weft_sdk._bindings import Import, imports, module_of, python_name, renamed

Check = Callable[[Any], Any]
Json = dict[str, Any]


class Mismatch(Exception):
    """A value that does not fit. Each value around it adds its part of the path."""

    def __init__(self, expected: str, value: object) -> None:
        # A string may be a secret, and the text of a huge integer is slow to make.
        is_short = value is None or isinstance(value, float) or (isinstance(value, int) and abs(value) < 1 << 128)
        super().__init__(f"must be {expected}, but is {value if is_short else f'a {type(value).__name__}'}")
        self.path = ""


def definition(type_: str | int | None) -> Json:
    """Returns the definition of a type, which is given as the name of a primitive type or as an index."""
    return weft_config.WORLD["types"][type_] if isinstance(type_, int) else {"kind": type_}


def _part(key: str | int, check: Check, value: object) -> Any:
    try:
        return check(value)
    except Mismatch as mismatch:
        mismatch.path = (f"[{key}]" if isinstance(key, int) else f".{key}") + mismatch.path
        raise


def _integer(kind: str, low: int, high: int, value: Any) -> int:
    if hasattr(value, "__index__") and low <= operator.index(value) <= high:
        return operator.index(value)
    raise Mismatch(f"an int from {low} to {high} ({kind})", value)


def _float(kind: str, value: Any) -> float:
    try:
        # Unlike `float`, this function takes no string.
        number = math.ldexp(value, 0)
        if kind == "f32":
            struct.pack("<f", number)
    except (TypeError, OverflowError):
        raise Mismatch(f"a float within the range of an {kind}", value) from None
    return number


def _bool(value: object) -> bool:
    # SQLite returns booleans as integers.
    if isinstance(value, int) and value in (0, 1):
        return bool(value)
    raise Mismatch("a bool", value)


def _string(value: object) -> str:
    if not isinstance(value, str):
        raise Mismatch("a str", value)
    try:
        return value if value.isascii() else value.encode().decode()
    except UnicodeEncodeError:
        raise Mismatch("valid Unicode, without surrogates", value) from None


def _char(value: object) -> str:
    if isinstance(value, str) and len(value) == 1:
        return _string(value)
    raise Mismatch("a str of one character", value)


def _bytes(value: object) -> bytes:
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value)
    raise Mismatch("bytes", value)


def _list(check: Check, value: object) -> list[Any]:
    if isinstance(value, list | tuple):
        return [_part(at, check, item) for at, item in enumerate(value)]
    raise Mismatch("a list", value)


def _tuple(checks: list[Check], value: object) -> tuple[Any, ...]:
    if isinstance(value, list | tuple) and len(value) == len(checks):
        return tuple(_part(at, check, value[at]) for at, check in enumerate(checks))
    raise Mismatch(f"a tuple of length {len(checks)}", value)


def _option(check: Check, value: object) -> Any:
    return None if value is None else check(value)


def _record(name: str, checks: dict[str, Check], value: object) -> object:
    if isinstance(value, dict | list | str) or not any(hasattr(value, field) for field in checks):
        raise Mismatch(f"an instance of {name}", value)
    fields = {field: _part(field, check, getattr(value, field, None)) for field, check in checks.items()}
    return types.SimpleNamespace(**fields)


def _variant(checks: dict[type, Check | None], value: Any) -> object:
    if type(value) not in checks:
        raise Mismatch("an instance of " + " or ".join(case.__name__ for case in checks), value)
    check = checks[type(value)]
    return type(value)(_part("value", check, value.value)) if check else value


def _member(own: Any, value: Any) -> object:
    """Takes a member of another enum by its name, because the bindings would take its number."""
    if isinstance(value, own):
        return value
    try:
        if issubclass(own, enum.Flag):
            return own(sum(own[flag.name].value for flag in value))
        return own[value.name]
    except (AttributeError, KeyError, TypeError):
        raise Mismatch(f"a member of {own.__name__}", value) from None


def _pascal_case(name: str) -> str:
    return "".join(word.capitalize() for word in name.split("-"))


def _class_of(type_: Json, case: str | None = None) -> Any:
    """Returns the class that componentize-py has generated for a type, or for one case of a variant."""
    module = module_of(
        "imports" if type_["interface"] in weft_config.WORLD["imports"] else "exports", type_["interface"]
    )
    names = [_pascal_case(name) for name in (type_["name"], case) if name]
    return getattr(module, "_".join(name + "_" * (name in ("False", "None", "True")) for name in names))


def _allow_omitted_options(record: Any, fields: list[list[Any]]) -> None:
    """Makes `None` the default of each optional field, also if a required field follows it."""
    construct = record.__init__
    optional = [(at, python_name(name)) for at, (name, type_) in enumerate(fields) if _is_option(type_)]

    @functools.wraps(construct)
    def with_defaults(self: object, /, *args: object, **named: object) -> None:
        construct(self, *args, **({name: None for at, name in optional if at >= len(args)} | named))

    if optional:
        record.__init__ = with_defaults


def _is_option(type_: str | int | None) -> bool:
    return definition(type_)["kind"] == "option"


@functools.cache
def _check_of(reference: str | int | None) -> Check:
    type_ = definition(reference)
    match kind := type_["kind"]:
        case None:
            return lambda _: None
        case "bool" | "char" | "string":
            return {"bool": _bool, "char": _char, "string": _string}[kind]
        case "u8" | "u16" | "u32" | "u64":
            return functools.partial(_integer, kind, 0, 2 ** int(kind[1:]) - 1)
        case "s8" | "s16" | "s32" | "s64":
            limit = 2 ** (int(kind[1:]) - 1)
            return functools.partial(_integer, kind, -limit, limit - 1)
        case "f32" | "f64":
            return functools.partial(_float, kind)
        case "list":
            return _bytes if type_["is_bytes"] else functools.partial(_list, _check_of(type_["of"]))
        case "tuple":
            return functools.partial(_tuple, list(map(_check_of, type_["items"])))
        case "option" if _is_option(type_["of"]):
            return functools.partial(_option, functools.partial(_variant, {Some: _check_of(type_["of"])}))
        case "option":
            return functools.partial(_option, _check_of(type_["of"]))
        case "result":
            return functools.partial(_variant, {Ok: _check_of(type_["ok"]), Err: _check_of(type_["err"])})
        case "record":
            fields = {python_name(name): _check_of(inner) for name, inner in type_["fields"]}
            return functools.partial(_record, _pascal_case(type_["name"]), fields)
        case "variant":
            cases = {_class_of(type_, name): None if of is None else _check_of(of) for name, of in type_["cases"]}
            return functools.partial(_variant, cases)
        case "enum" | "flags":
            return functools.partial(_member, _class_of(type_))
    return lambda handle: handle


def _named_check(function: Json, name: str, type_: str | int | None) -> Check:
    """Returns a check that raises a `TypeError`, which names the function and the place in its value `name`."""
    check = _check_of(type_)

    def named(value: object) -> Any:
        try:
            return check(value)
        except Mismatch as mismatch:
            raise TypeError(f"{function['title']}: `{name}{mismatch.path}` {mismatch}") from None

    return named


def _required_count(function: Json) -> int:
    """Counts the parameters before the options at the end."""
    return max((at + 1 for at, (_, type_) in enumerate(function["params"]) if not _is_option(type_)), default=0)


def _noting_jobs(function: Callable[..., None]) -> Callable[..., None]:
    @functools.wraps(function)
    def call(*args: object) -> None:
        function(*args)
        while _host.after_job:
            _host.after_job.pop()()

    return call


def _checked_import(unchecked: Any, function: Json) -> Callable[..., Any]:
    checks = [_named_check(function, python_name(name), type_) for name, type_ in function["params"]]
    unchecked.__defaults__ = (None,) * (len(checks) - _required_count(function))

    # The signature of the generated function would evaluate its annotations, which may name missing modules.
    names = unchecked.__code__.co_varnames[: len(checks)]
    defaults = [inspect.Parameter.empty] * _required_count(function) + list(unchecked.__defaults__)
    kind = inspect.Parameter.POSITIONAL_OR_KEYWORD
    signature = inspect.Signature(
        [inspect.Parameter(name, kind, default=defaults[at]) for at, name in enumerate(names)]
    )

    def check_arguments(*args: object, **named: object) -> list[object]:
        if named or len(args) != len(checks):
            bound = signature.bind(*args, **named)
            bound.apply_defaults()
            args = bound.args
        return list(map(operator.call, checks, args))

    if function["result"] is None:
        unchecked = _noting_jobs(unchecked)

    @functools.wraps(unchecked)
    def checked(*args: object, **named: object) -> Any:
        return unchecked(*check_arguments(*args, **named))

    imports[checked] = Import(check_arguments, unchecked)
    return checked


def install() -> None:
    """Adds checks to the functions that the actor imports from other actors, and defaults to the records."""
    renamed.update(weft_config.NAMES)
    for interface, functions in weft_config.WORLD["imports"].items():
        module = module_of("imports", interface)
        for function in functions:
            name = python_name(function["name"])
            if not inspect.iscoroutinefunction(getattr(module, name)):
                setattr(module, name, _checked_import(getattr(module, name), function))

    for type_ in weft_config.WORLD["types"]:
        if type_["kind"] == "record":
            _allow_omitted_options(_class_of(type_), type_["fields"])


def exported_function(protocol: str, method: str) -> Json | None:
    """Returns the function that a method of a class in `wit_world.exports` stands for, unless the host defines it."""
    for interface, functions in weft_config.WORLD["exports"].items():
        module = getattr(module_of("exports", interface), "__name__", "").rpartition(".")[2]
        if module.replace("_", "") == protocol.replace("_", "").lower():
            return next((function for function in functions if python_name(function["name"]) == method), None)
    return None


def _parameters(function: Callable[..., Any]) -> tuple[str, ...] | None:
    """Returns the names of the positional parameters, or `None` if there can be any number of them."""
    code = getattr(function, "__code__", None)
    return None if code is None or code.co_flags & inspect.CO_VARARGS else code.co_varnames[: code.co_argcount]


def _classes_of(reference: str | int | None) -> tuple[type, ...]:
    """Returns the generated classes whose instances have this type."""
    type_ = definition(reference)
    if type_["kind"] == "variant":
        return tuple(_class_of(type_, name) for name, _ in type_["cases"])
    if type_["kind"] == "option":
        return _classes_of(type_["of"])
    return (_class_of(type_),) if type_["kind"] in ("enum", "flags", "record") else ()


def argument_count(implementation: Callable[..., Any], function: Json) -> int:
    """Counts the arguments that an implementation gets. It need not take the options at the end."""
    original = inspect.unwrap(implementation, stop=lambda wrapper: _parameters(wrapper) is not None)
    own = _parameters(original)
    if own is None:
        return sys.maxsize
    own = own[inspect.ismethod(implementation) :]

    # A decorator may consume or add arguments, and then the names differ.
    declared = tuple(python_name(name) for name, _ in function["params"])
    if original is not implementation and own != declared[: len(own)]:
        return sys.maxsize
    return max(len(own), _required_count(function))


def checked_export(implementation: Callable[..., Any], function: Json, count: int) -> Callable[..., Any]:
    """Checks what an export returns or raises. An error that it returns counts as if it had been raised."""
    result = definition(function["result"])
    can_fail = result["kind"] == "result"
    answer = result["ok"] if can_fail else function["result"]
    check_answer = _named_check(function, "result", answer)
    check_error = _named_check(function, "error", result.get("err"))
    is_answer_a_result = definition(definition(answer)["of"] if _is_option(answer) else answer)["kind"] == "result"
    errors = tuple(set(_classes_of(result.get("err"))) - set(_classes_of(answer)))

    def checked(*args: object) -> Any:
        try:
            value = implementation(*args[:count])
            if isinstance(value, errors):
                raise Err(value)
            if not is_answer_a_result:
                if isinstance(value, BaseException):
                    raise value
                if isinstance(value, Ok):
                    value = value.value
        except Err as error:
            if not can_fail:
                raise
            raise Err(check_error(error.value)) from None
        return check_answer(value)

    return checked
