"""Key-value stores."""

import json
import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import timedelta
from typing import TYPE_CHECKING, Any

from wit_world.imports import atomics, expiry, store

from ._host import Data, T, call, text, to_bytes, whole

if TYPE_CHECKING:
    from .links import Link

_INTERFACES = ("wasi:keyvalue/store", "wasi:keyvalue/atomics")

Ttl = float | timedelta
"""A time to live. A number counts as seconds."""


def _millis(ttl: Ttl) -> int:
    seconds = ttl.total_seconds() if isinstance(ttl, timedelta) else ttl
    if not 0 < seconds < 1e12:
        raise ValueError(f"expected a TTL in seconds above 0, but got {ttl!r}")
    return math.ceil(seconds * 1000)


def _optional_millis(ttl: Ttl | None) -> int | None:
    return None if ttl is None else _millis(ttl)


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

    def set(self, key: str, value: Data, *, ttl: Ttl | None = None) -> None:
        """Sets a key. Without `ttl`, the key does not expire, even if it had a TTL before."""
        if ttl is None:
            self._call(lambda bucket: bucket.set(text(key), to_bytes(value)))
        else:
            self._call(lambda bucket: expiry.set(bucket, text(key), to_bytes(value), _millis(ttl)))

    def set_json(self, key: str, value: Any, *, ttl: Ttl | None = None) -> None:
        self.set(key, json.dumps(value), ttl=ttl)

    def set_if_absent(self, key: str, value: Data, *, ttl: Ttl | None = None) -> bool:
        """Sets a key only if it does not exist. Returns whether the key was set."""
        return self._call(
            lambda bucket: expiry.set_if_absent(bucket, text(key), to_bytes(value), _optional_millis(ttl))
        )

    def set_if_equal(self, key: str, expected: Data, value: Data, *, ttl: Ttl | None = None) -> bool:
        """Sets a key only if its value is `expected`. Returns whether the key was set."""
        before, after = to_bytes(expected), to_bytes(value)
        return self._call(lambda bucket: expiry.set_if_equal(bucket, text(key), before, after, _optional_millis(ttl)))

    def delete_if_equal(self, key: str, expected: Data) -> bool:
        """Deletes a key only if its value is `expected`. Returns whether the key was deleted."""
        return self._call(lambda bucket: expiry.delete_if_equal(bucket, text(key), to_bytes(expected)))

    def expire(self, key: str, ttl: Ttl) -> bool:
        """Makes a key expire after `ttl`. Returns whether the key exists."""
        return self._call(lambda bucket: expiry.expire(bucket, text(key), _millis(ttl)))

    def ttl(self, key: str) -> float | None:
        """Returns the seconds until a key expires, or `None` if the key does not exist or has no TTL."""
        millis: int | None = self._call(lambda bucket: expiry.time_left(bucket, text(key)))
        return None if millis is None else millis / 1000

    def __contains__(self, key: str) -> bool:
        return self._call(lambda bucket: bucket.exists(text(key)))

    def delete(self, key: str) -> None:
        self._call(lambda bucket: bucket.delete(text(key)))

    def increment(self, key: str, by: int = 1, *, ttl: Ttl | None = None) -> int:
        """Adds to a counter atomically, and returns the sum. A missing key counts as 0.

        With `ttl`, the counter expires that long after its first increment.
        """
        if ttl is not None:
            return self._call(lambda bucket: expiry.increment(bucket, text(key), whole(by, 63), _millis(ttl)))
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
