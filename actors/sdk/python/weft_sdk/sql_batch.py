"""Batches of SQL statements, which the host sends to the database together."""

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from wit_world.imports import sql_batches

from ._host import call
from .sql import Parameter, _arguments

if TYPE_CHECKING:
    from .links import Link


class Query(NamedTuple):
    """A statement whose outcome is its rows, each as a dict."""

    statement: str
    params: Sequence[Parameter] = ()


class Execute(NamedTuple):
    """A statement whose outcome is the number of changed rows."""

    statement: str
    params: Sequence[Parameter] = ()


def _converted(statement: Query | Execute) -> Any:
    if not isinstance(statement, Query | Execute):
        raise TypeError(f"expected a Query or an Execute, but got {type(statement).__name__}")
    return sql_batches.Statement(*_arguments(*statement), isinstance(statement, Query))


def _plain(outcome: Any) -> Any:
    if isinstance(outcome, int):
        return outcome
    return [
        {name: getattr(value, "value", None) for name, value in zip(outcome.columns, row, strict=True)}
        for row in outcome.rows
    ]


def run(statements: Iterable[Query | Execute], link: "Link | None" = None) -> list[Any]:
    """Runs the statements as one transaction. A `StoreError` has the index of its `statement`."""
    converted = [_converted(statement) for statement in statements]
    outcomes = call(lambda: sql_batches.run(converted), link, ("weft:sql/database",))
    return [_plain(outcome.value) for outcome in outcomes]
