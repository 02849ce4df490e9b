"""Blob stores."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from componentize_py_types import Err
from wit_world.imports import blobstore
from wit_world.imports.blobstore_types import IncomingValue, OutgoingValue

from ._host import Data, T, call, text, to_bytes
from ._streams import read_chunks, write_all

if TYPE_CHECKING:
    from .links import Link

_INTERFACES = ("wasi:blobstore/blobstore", "wasi:blobstore/container", "wasi:blobstore/types")


@dataclass(frozen=True)
class Container:
    """A set of objects in a blob store. The first `put` creates the container."""

    name: str
    link: "Link | None"

    def _open(self, creates: bool) -> Any:
        try:
            is_new = creates and not blobstore.container_exists(self.name)
            return (blobstore.create_container if is_new else blobstore.get_container)(self.name)
        except Err:
            # Another invocation may have created the container in the meantime.
            if blobstore.container_exists(self.name):
                return blobstore.get_container(self.name)
            if creates:
                raise
            return None

    def _call(self, action: Callable[[Any], T], creates: bool = False) -> T | None:
        """Returns `None` if the container does not exist and is not created."""
        return call(lambda: (container := self._open(creates)) and action(container), self.link, _INTERFACES)

    def put(self, name: str, data: Data | Iterable[bytes]) -> None:
        """Stores an object. An iterable of chunks is stored without holding all chunks in memory."""

        def write(container: Any) -> None:
            value = OutgoingValue.new_outgoing_value()
            with value.outgoing_value_write_body() as stream:
                container.write_data(text(name), value)
                for chunk in [data] if isinstance(data, Data) else data:
                    write_all(stream, to_bytes(chunk))
            OutgoingValue.finish(value)

        self._call(write, creates=True)

    def get_chunks(self, name: str) -> Iterator[bytes] | None:
        """Like `get`, but reads the object piece by piece. The result can be the body of a response."""

        def opened(container: Any) -> Any:
            exists = container.has_object(text(name))
            return (
                IncomingValue.incoming_value_consume_async(container.get_data(name, 0, 2**64 - 1)) if exists else None
            )

        stream = self._call(opened)
        return None if stream is None else read_chunks(stream)

    def get(self, name: str) -> bytes | None:
        """Returns the bytes of an object, or `None` if it does not exist."""
        chunks = self.get_chunks(name)
        return None if chunks is None else b"".join(chunks)

    def __contains__(self, name: str) -> bool:
        return bool(self._call(lambda container: container.has_object(text(name))))

    def size(self, name: str) -> int | None:
        """Returns the length of an object in bytes, or `None` if it does not exist."""
        return self._call(lambda container: container.object_info(name).size) if name in self else None

    def delete(self, name: str) -> None:
        self._call(lambda container: container.delete_object(text(name)))

    def names(self) -> Iterator[str]:
        """Lists the names of all objects, and reads them from the store one page at a time."""
        pages = self._call(lambda container: container.list_objects())
        is_last = pages is None
        while pages and not is_last:
            names, is_last = call(lambda: pages.read_stream_object_names(1000), self.link, _INTERFACES)
            yield from names


def open(container: str = "default", link: "Link | None" = None) -> Container:
    """Names a container. This does not reach the store, so top-level code can call it."""
    return Container(text(container), link)
