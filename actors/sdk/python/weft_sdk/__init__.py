"""The interfaces of a Weft host, with Python's own values. Import a module, as in `from weft_sdk import kv`."""

from .errors import StoreError

__all__ = ["StoreError"]
