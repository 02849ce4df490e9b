"""The wrappers for parameters that are sent as JSON."""

from weft_sdk.postgres import Json, Jsonb

__all__ = ["Json", "Jsonb"]
