"""The exceptions of psycopg."""

from weft_sdk._postgres_errors import BY_NAME, OF_DBAPI, lookup

__all__ = ["lookup"]
globals().update(OF_DBAPI | BY_NAME)
