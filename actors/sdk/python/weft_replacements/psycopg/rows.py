"""The row factories of psycopg."""

import collections
import operator
from collections.abc import Callable
from typing import Any

Row = TupleRow = DictRow = Any
Maker = Callable[[list[Any]], Any]


def _names(cursor: Any) -> list[str]:
    return [column.name for column in cursor.description]


def tuple_row(_: Any) -> Maker:
    return tuple


def scalar_row(_: Any) -> Maker:
    return operator.itemgetter(0)


def dict_row(cursor: Any) -> Maker:
    names = _names(cursor)
    return lambda values: dict(zip(names, values, strict=True))


def namedtuple_row(cursor: Any) -> Maker:
    kind: Any = collections.namedtuple("Row", _names(cursor), rename=True)  # type: ignore[misc]
    return kind._make


def class_row(create: Callable[..., Any]) -> Callable[[Any], Maker]:
    def factory(cursor: Any) -> Maker:
        as_dict = dict_row(cursor)
        return lambda values: create(**as_dict(values))

    return factory


kwargs_row = class_row
