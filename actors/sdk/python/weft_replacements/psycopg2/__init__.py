"""Replaces the package psycopg2 with `weft_sdk.postgres`."""

import sys
from typing import Any

from psycopg import errors, sql

from weft_sdk._postgres_errors import OF_DBAPI

from . import extensions

__all__ = ["connect", "errors", "extensions", "sql"]
__version__ = "2.9.10"

apilevel, threadsafety, paramstyle = "2.0", 2, "pyformat"
Binary = bytes
globals().update(OF_DBAPI)
sys.modules.update({"psycopg2.errors": errors, "psycopg2.sql": sql})


def connect(dsn: str = "", **options: Any) -> extensions.connection:
    return extensions.connection(dsn, **options)
