"""The kinds of cursors and the helpers of psycopg2 that apps commonly use."""

from collections.abc import Iterable, Iterator
from typing import Any

from psycopg import rows

from weft_sdk._postgres_values import PARSERS
from weft_sdk.postgres import Json

from . import extensions

__all__ = ["DictCursor", "Json", "NamedTupleCursor", "RealDictCursor", "RealDictRow", "execute_batch", "register_uuid"]

RealDictRow = dict


class DictRow(list[Any]):
    """A row whose values have both positions and names."""

    def __init__(self, values: list[Any], positions: dict[str, int]) -> None:
        super().__init__(values)
        self._positions = positions

    def __getitem__(self, key: Any) -> Any:
        return super().__getitem__(self._positions[key] if isinstance(key, str) else key)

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
