"""The kinds of cursors and the helpers of psycopg2 that apps commonly use."""

import itertools
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from psycopg import rows

from weft_sdk._postgres_values import PARSERS
from weft_sdk.postgres import Json, text_of

from . import extensions

__all__ = [
    "DictCursor",
    "Json",
    "NamedTupleCursor",
    "RealDictCursor",
    "RealDictRow",
]
__all__ += ["execute_batch", "execute_values", "register_uuid"]

RealDictRow = dict


class DictRow(list[Any]):
    """A row whose values have both positions and names."""

    def __init__(self, values: list[Any], positions: dict[str, int]) -> None:
        super().__init__(values)
        self._positions = positions

    def __getitem__(self, key: Any) -> Any:
        return super().__getitem__(self._positions[key] if isinstance(key, str) else key)

    def __setitem__(self, key: Any, value: Any) -> None:
        super().__setitem__(self._positions[key] if isinstance(key, str) else key, value)

    def __contains__(self, name: object) -> bool:
        return name in self._positions

    def get(self, name: str, default: Any = None) -> Any:
        return self[name] if name in self else default

    def keys(self) -> Iterator[str]:
        return iter(self._positions)

    def values(self) -> Iterator[Any]:
        return (self[name] for name in self._positions)

    def items(self) -> Iterator[tuple[str, Any]]:
        return ((name, self[name]) for name in self._positions)


class DictCursor(extensions.cursor):
    @staticmethod
    def make_rows(cursor: Any, /) -> rows.Maker:
        positions = {column.name: at for at, column in enumerate(cursor.description)}
        return lambda values: DictRow(values, positions)


class RealDictCursor(extensions.cursor):
    make_rows = staticmethod(rows.dict_row)  # type: ignore[assignment]


class NamedTupleCursor(extensions.cursor):
    make_rows = staticmethod(rows.namedtuple_row)  # type: ignore[assignment]


def register_uuid(*_: object, **options: object) -> None:
    extensions.parsers["uuid"] = PARSERS["uuid"]


def execute_batch(cursor: extensions.cursor, query: Any, all_params: Iterable[Any], page_size: int = 100) -> None:
    cursor.executemany(query, all_params)


_PLACEHOLDER = re.compile(r"%(?:\(([^)]+)\))?(.)")


def _row_of(row: Any, template: str | None) -> tuple[str, list[Any]]:
    """Returns the text of a row with positional placeholders, and its values."""
    if not template or not isinstance(row, Mapping):
        return template or f"({', '.join(['%s'] * len(row))})", list(row)
    values = [row[found[1]] for found in _PLACEHOLDER.finditer(template) if found[1]]
    return _PLACEHOLDER.sub(r"%\2", template), values


def execute_values(
    cur: extensions.cursor,
    sql: Any,
    argslist: Iterable[Any],
    template: Any = None,
    page_size: int = 100,
    fetch: bool = False,
) -> list[Any] | None:
    """Runs one statement for each page of rows, which take the place of the statement's only `%s`."""
    text = text_of(sql)
    places = [found for found in _PLACEHOLDER.finditer(text) if found[0] != "%%"]
    if [found[0] for found in places] != ["%s"]:
        raise ValueError("the query must contain exactly one '%s' placeholder")

    found_rows = []
    for page in itertools.batched(argslist, page_size):
        texts, values = zip(*(_row_of(row, template and text_of(template)) for row in page), strict=True)
        statement = text[: places[0].start()] + ", ".join(texts) + text[places[0].end() :]
        cur.execute(statement, list(itertools.chain(*values)))
        found_rows += cur.fetchall() if fetch else []
    return found_rows if fetch else None
