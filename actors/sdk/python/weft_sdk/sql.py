"""SQL databases. The parameters of a statement are written `$1`, `$2` and so on."""

import contextlib
import datetime
import decimal
import json
import uuid
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from wit_world.imports import database, sql_json_rows
from wit_world.imports import sql_types as types

from ._host import T, call, text
from .errors import StoreError

if TYPE_CHECKING:
    from .links import Link

Value = None | bool | int | float | str | bytes
Parameter = Value | bytearray | memoryview | datetime.date | datetime.time | decimal.Decimal | uuid.UUID
"""Dates, times, decimals and UUIDs are sent as strings."""


LEVELS = ("serializable", "repeatable-read", "read-committed")


class Table(NamedTuple):
    columns: list[str]
    rows: list[tuple[Value, ...]]


def _tagged(value: Parameter) -> Any:
    match value:
        case str():
            return types.Value_Text(text(value))
        case None:
            return types.Value_Null()
        case bool():
            return types.Value_Boolean(value)
        case int() if -(1 << 63) <= value < 1 << 63:
            return types.Value_Integer(value)
        case int():
            raise OverflowError("an integer parameter does not fit into 64 bits")
        case float():
            return types.Value_Real(value)
        case bytes() | bytearray() | memoryview():
            return types.Value_Blob(bytes(value))
        case datetime.date() | datetime.time() | decimal.Decimal() | uuid.UUID():
            return types.Value_Text(str(value))
    raise TypeError(f"SQL has no type for a {type(value).__name__}: convert the parameter, for example with json.dumps")


def _arguments(statement: str, params: Sequence[Parameter]) -> tuple[str, list[Any]]:
    if isinstance(params, str | bytes | dict):
        raise TypeError("the parameters must be a list or a tuple")
    return text(statement), [_tagged(param) for param in params]


_decode = json.JSONDecoder().raw_decode


def _rows_of(target: Any, statement: str, params: Sequence[Parameter], as_dicts: bool) -> dict[str, Any]:
    """Gets the rows as JSON, whose parser is much faster than the bindings. They may be lists despite `as_dicts`."""
    arguments = (*_arguments(statement, params), as_dicts)
    outcomes = sql_json_rows.query(*arguments) if target is database else sql_json_rows.query_within(target, *arguments)
    [result], _ = _decode(outcomes.json)

    for row, column, kind, value in result["exact"]:
        exact = int(value) if kind == "integer" else float(value) if kind == "real" else outcomes.blobs[slice(*value)]
        result["rows"][row][column] = exact
    return result


class Statements:
    """Runs statements."""

    def _run(self, action: Callable[[Any], T]) -> T:
        raise NotImplementedError

    def table(self, statement: str, params: Sequence[Parameter] = ()) -> Table:
        """Returns the names of the columns, and each row as a tuple."""
        result = self._run(lambda target: _rows_of(target, statement, params, as_dicts=False))
        return Table(result["columns"], list(map(tuple, result["rows"])))

    def query(self, statement: str, params: Sequence[Parameter] = ()) -> list[dict[str, Any]]:
        """Returns each row as a dict. Give columns with the same name an alias, or use `table`."""
        result = self._run(lambda target: _rows_of(target, statement, params, as_dicts=True))
        if "columns" not in result:
            return result["rows"]
        return [dict(zip(result["columns"], row, strict=True)) for row in result["rows"]]

    def execute(self, statement: str, params: Sequence[Parameter] = ()) -> int:
        """Returns the number of rows that the statement has changed."""
        return self._run(lambda target: target.execute(*_arguments(statement, params)))


class Transaction(Statements):
    """As a context manager, a transaction commits at the end of the block, and rolls back after an exception."""

    def __init__(self, handle: Any) -> None:
        self._handle = handle
        self._savepoints = 0

    def _run(self, action: Callable[[Any], T]) -> T:
        if self._handle is None:
            raise StoreError("the transaction has ended")
        return call(lambda: action(self._handle))

    def _end(self, how: Callable[[Any], None]) -> None:
        try:
            self._run(how)
        finally:
            self._handle = None

    @contextlib.contextmanager
    def savepoint(self) -> Iterator[None]:
        """An exception in the block undoes only the changes of the block, and the transaction can go on."""
        self._savepoints += 1
        name = f"weft_{self._savepoints}"
        self.execute(f"SAVEPOINT {name}")

        try:
            yield
            self.execute(f"RELEASE SAVEPOINT {name}")
        except BaseException:
            try:
                self.execute(f"ROLLBACK TO SAVEPOINT {name}")
                self.execute(f"RELEASE SAVEPOINT {name}")
            except StoreError:
                # A later commit must not keep the changes of the block.
                self.rollback()
            raise

    def commit(self) -> None:
        self._end(database.Transaction.commit)

    def rollback(self) -> None:
        """Does nothing if the transaction has ended."""
        # The database ends a transaction whose statement has failed.
        with contextlib.suppress(StoreError):
            self._end(database.Transaction.rollback)

    def __enter__(self) -> "Transaction":
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        if kind is not None:
            self.rollback()
        elif self._handle is not None:
            self.commit()


class Database(Statements):
    def __init__(self, link: "Link | None" = None) -> None:
        self.link = link

    def _run(self, action: Callable[[Any], T]) -> T:
        return call(lambda: action(database), self.link, ("weft:sql/database",))

    def transaction(self, *, isolation: str | None = None, read_only: bool = False) -> Transaction:
        """The default `isolation` is the provider's. SQLite is always serializable, and has no `read_only`."""
        if isolation not in (None, *LEVELS):
            raise ValueError(f"the isolation must be one of {', '.join(LEVELS)}")
        modes = [f"ISOLATION LEVEL {isolation}".replace("-", " ")] * bool(isolation) + ["READ ONLY"] * read_only
        transaction = Transaction(self._run(lambda target: target.begin()))

        try:
            if modes:
                transaction.execute(f"SET TRANSACTION {', '.join(modes)}")
        except StoreError:
            transaction.rollback()
            raise
        return transaction


def open(link: "Link | None" = None) -> Database:
    """Names a database. This does not reach the database, so top-level code can call it."""
    return Database(link)


_main = Database()
query = _main.query
execute = _main.execute
transaction = _main.transaction
