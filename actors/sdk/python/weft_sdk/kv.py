"""Key-value stores."""

import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from wit_world.imports import atomics, store

from ._host import Data, T, call, text, to_bytes, whole

if TYPE_CHECKING:
    from .links import Link

_INTERFACES = ("wasi:keyvalue/store", "wasi:keyvalue/atomics")


@dataclass(frozen=True)
class Bucket:
    """A set of keys in a key-value store."""

    name: str
    link: "Link | None"

    def _call(self, action: Callable[[Any], T]) -> T:
        return call(lambda: action(store.open(self.name)), self.link, _INTERFACES)

    def get(self, key: str) -> str | None:
        """Returns the value as text, or `None` if the key does not exist."""
        value = self.get_bytes(key)
        return None if value is None else value.decode()

    def get_bytes(self, key: str) -> bytes | None:
        return self._call(lambda bucket: bucket.get(text(key)))

    def get_json(self, key: str) -> Any:
        value = self.get_bytes(key)
        return None if value is None else json.loads(value)

    def set(self, key: str, value: Data) -> None:
        self._call(lambda bucket: bucket.set(text(key), to_bytes(value)))

    def set_json(self, key: str, value: Any) -> None:
        self.set(key, json.dumps(value))

    def __contains__(self, key: str) -> bool:
        return self._call(lambda bucket: bucket.exists(text(key)))

    def delete(self, key: str) -> None:
        self._call(lambda bucket: bucket.delete(text(key)))

    def increment(self, key: str, by: int = 1) -> int:
        """Adds to a counter atomically, and returns the sum. A missing key counts as 0."""
        return self._call(lambda bucket: atomics.increment(bucket, text(key), whole(by, 64)))

    def _page(self, cursor: int | None) -> Any:
        return self._call(lambda bucket: bucket.list_keys(cursor))

    def keys(self) -> Iterator[str]:
        """Lists all keys, and reads them from the store one page at a time."""
        page = self._page(None)
        yield from page.keys
        while page.cursor is not None:
            page = self._page(page.cursor)
            yield from page.keys


def open(bucket: str = "default", link: "Link | None" = None) -> Bucket:
    """Names a bucket. This does not reach the store, so top-level code can call it."""
    return Bucket(text(bucket), link)
