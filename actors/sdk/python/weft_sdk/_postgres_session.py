"""Runs the statements of one connection on a SQL link. The host lends a real connection only for a transaction."""

import contextlib
import functools
import re
import zoneinfo
from collections.abc import Callable
from typing import Any, NamedTuple

from . import config, sql
from ._host import T
from ._implicit import Reads, has_changed_postgres
from ._postgres_errors import InterfaceError, NotSupportedError, OperationalError, converted, lookup
from ._postgres_settings import UTC, change_of
from ._postgres_statements import Statement
from ._postgres_values import Parsers
from .errors import StoreError
from .links import Link

# The host accepts these statements only in a transaction.
_OF_TRANSACTION = (["SET", "LOCAL"], ["SET", "TRANSACTION"], ["SET", "CONSTRAINTS"])
# Finds the temporary tables and views that have the name of a lasting one.
_HIDING = """SELECT own.relname::text FROM pg_class own JOIN pg_class other USING (relname)
    WHERE own.relnamespace = pg_my_temp_schema() AND other.relpersistence <> 't'
    AND other.relkind IN ('r', 'p', 'v', 'm', 'f')"""

# The server that the code means by the default link, and the logins that this invocation has checked.
_default_server: list[str] = []
_checked: set[tuple[Any, ...]] = set()


class Result(NamedTuple):
    verb: str
    changed: int = -1
    # The columns, their types and the rows, if the statement has any.
    table: dict[str, Any] | None = None


class Session:
    # psycopg2 ends the message of an error with a line break.
    message_end = ""
    # The modes of the transactions that statements begin.
    default_modes = ""

    def __init__(self, address: dict[str, Any], link: Link | None) -> None:
        self._address, self._link = address, link
        self._transaction: sql.Transaction | None = None
        self._reads: Reads | None = None
        self.has_failed = False
        # Whether the client has not asked for the transaction.
        self._is_implicit = False
        # The statements that apply the connection's settings to a transaction, now and before the open transaction.
        self._locals: dict[str, str] = {}
        self._committed_locals = self._locals
        self._saved_locals: dict[str, dict[str, str]] = {}

    @functools.cached_property
    def _target(self) -> tuple[Link | None, str | None, str | None]:
        """The link, and the user and the database to which it must lead. A start-up does not know the actor's links."""
        host, user, name = (self._address.get(key) for key in ("host", "user", "dbname"))
        named = re.fullmatch(r"([\w-]+)\.internal", str(host))
        # Real servers have such names too, so the default link serves a connection that names its database.
        if named and (not name or config.get(f"weft.link.weft:sql#{named[1]}")):
            return Link(named[1]), None, None

        if host and not self._link:
            server = f"{host}:{self._address.get('port') or 5432}"
            _default_server[:] = _default_server or [server]
            if _default_server != [server]:
                advice = "add a link weft:sql#NAME, and give one connection the host NAME.internal"
                raise OperationalError(f"two connections name different servers: {advice}")
        return self._link, user, name

    @functools.cached_property
    def _database(self) -> sql.Database:
        return sql.open(self._target[0])

    def in_own_zone(self, parsers: Parsers) -> Parsers:
        """The host sends timestamps in UTC, whichever zone the connection has set."""
        name = self._locals.get("timezone", "").rpartition(" ")[2].strip("'\"")
        with contextlib.suppress(LookupError, ValueError):
            if zone := name and zoneinfo.ZoneInfo(name):
                return parsers | {"timestamptz": lambda text: parsers["timestamptz"](text).astimezone(zone)}
        return parsers

    def _translated(self, action: Callable[[], T]) -> T:
        try:
            return action()
        except StoreError as error:
            raise converted(error, self.message_end) from None

    @property
    def is_in_transaction(self) -> bool:
        return self._transaction is not None

    def _check_login(self) -> None:
        """The link decides where statements go, so a connection that names another database must not use it."""
        _, user, name = self._target
        if self._target in _checked or not (user or name):
            return

        [(real_user, real_name)] = self._translated(
            lambda: self._database.table("SELECT session_user, current_catalog")
        ).rows
        # The poolers of Supabase and Azure append the id of a project or a server to the user.
        is_user = not user or real_user in (user, re.sub(r"(\.[a-z]{20}|@.*)$", "", user))
        if not is_user or name and name != real_name:
            raise OperationalError(
                f"the address names the database {name} as {user}, but the link leads to {real_name!s} as "
                f"{real_user!s}: remove those names, or use the host NAME.internal for a link weft:sql#NAME"
            )
        _checked.add(self._target)

    def begin(self, modes: str = "") -> None:
        """Begins a transaction, unless one is open. `modes` are the words after `SET TRANSACTION`."""
        if not self._transaction:
            self._check_login()
            begun = self._transaction = self._translated(self._database.transaction)
            self._reads = Reads(lambda: self.end(commits=True), lambda: self.has_failed or has_changed_postgres(begun))
            for text in [*self._locals.values(), *[f"SET TRANSACTION {self.default_modes}"] * bool(self.default_modes)]:
                self._execute(text)
        if modes:
            self._execute(f"SET TRANSACTION {modes}")

    def end_reads(self) -> None:
        """From now on, only a commit keeps the jobs of the transaction."""
        if self._reads:
            self._reads.end()

    def keep_jobs(self) -> None:
        if self._reads:
            self._reads.keep_jobs()

    def end(self, commits: bool) -> None:
        self.end_reads()
        transaction, has_failed, own_locals = self._transaction, self.has_failed, self._locals
        self._transaction, self.has_failed, self._locals = None, False, self._committed_locals
        self._is_implicit = False
        if transaction and commits and not has_failed:
            self._translated(transaction.commit)
            self._locals = self._committed_locals = own_locals
        elif transaction:
            transaction.rollback()
            if commits:
                raise lookup("25P02")("the transaction was rolled back, because one of its statements has failed")

    def _call(self, action: Callable[[sql.Statements], T]) -> T:
        self.has_failed = self.is_in_transaction
        result = self._translated(lambda: action(self._transaction or self._database))
        self.has_failed = False
        return result

    def _execute(self, text: str, params: Any = ()) -> int:
        return self._call(lambda on: on.execute(text, params))

    def _has_other_zone(self) -> bool:
        """Whether the server gives statements another time zone than UTC. SQLite has no other."""
        try:
            (row,) = self._database.query("SHOW TimeZone")
        except Exception as error:
            if "syntax" in str(error).lower():
                return False
            raise
        return str(row["TimeZone"]).lower().removeprefix("etc/") not in ("utc", "gmt")

    def _change(self, name: str, local: str | None) -> None:
        """Remembers a setting. `local` makes it for one transaction, unless the setting has its default."""
        may_differ = name in self._locals or name == "timezone" and self.is_in_transaction
        # Most sessions have UTC anyway, and then their statements need no transaction.
        if local == UTC and not may_differ and not self._translated(self._has_other_zone):
            local = None
        # The server checks the value now. A default for transactions does not affect the open transaction.
        if (local or may_differ) and not name.startswith("default_"):
            self._begin_implicitly()
            self._execute(local or f"SET LOCAL {name} TO DEFAULT")

        self._locals = {key: text for key, text in self._locals.items() if key != name}
        self._locals |= {name: local} if local else {}
        if not self._transaction:
            self._committed_locals = self._locals

    def _begin_implicitly(self) -> None:
        if not self._transaction:
            self._is_implicit = True
            self.begin()

    def _follow_savepoint(self, statement: Statement) -> None:
        """A rollback to a savepoint also undoes the later changes of settings."""
        name = statement.words[-1].strip('"')
        if statement.verb == "SAVEPOINT":
            self._saved_locals[name] = self._locals
        elif statement.verb == "ROLLBACK":
            self._locals = self._saved_locals.get(name, self._locals)

    def _refuse_hiding(self) -> None:
        """After the transaction, the statements that mean such a temporary table would change the lasting table."""
        if rows := self._call(lambda on: on.table(_HIDING)).rows:
            self.has_failed = True
            reason = "would not last, and hides a lasting table or view: use another name"
            raise NotSupportedError(f"the temporary {rows[0][0]!s} {reason}")

    def _run(self, statement: Statement, params: list[Any]) -> Result:
        text, verb = statement.text, statement.verb
        if self.has_failed and not (verb == "ROLLBACK" and "TO" in statement.words):
            raise lookup("25P02")("current transaction is aborted, commands ignored until end of transaction block")
        if statement.needs_session(self.is_in_transaction):
            advice = "create it with ON COMMIT DROP in a transaction"
            raise NotSupportedError(f"a temporary table would not outlast its transaction: {advice}")

        if not statement.has_rows:
            changed = self._execute(text, params)
            self._follow_savepoint(statement)
            if statement.is_temporary:
                self._refuse_hiding()
            return Result(verb, changed if statement.is_write else -1)

        table = self._call(lambda on: on._run(lambda target: sql._rows_of(target, text, params, as_dicts=False)))
        if table["columns"] and "types" not in table:
            raise InterfaceError("the statement has run, but its columns have no types: use the backend `postgres`")
        return Result(verb, len(table["rows"]), table if table["columns"] else None)

    def _run_in_turn(self, statement: Statement, params: list[Any], has_others: bool) -> Result:
        words = " ".join(statement.words[:12])
        if begins := re.match(r"BEGIN( WORK| TRANSACTION)?|START TRANSACTION", words):
            self.begin(words[begins.end() :].strip())
            self.end_reads()
            self._is_implicit = False
            return Result("BEGIN")
        if re.fullmatch(r"(COMMIT|END|ROLLBACK|ABORT)( WORK| TRANSACTION)?", words):
            self.end(commits=statement.verb in ("COMMIT", "END"))
            return Result(statement.verb)

        if statement.verb in ("SAVEPOINT", "RELEASE", "ROLLBACK") and (self._is_implicit or not self._transaction):
            raise lookup("25P01")(f"{statement.verb} can only be used in transaction blocks")
        if not self.has_failed and (change := change_of(statement)):
            self._change(*change)
            return Result(statement.verb)

        if has_others or self._locals or self.default_modes or statement.words[:2] in _OF_TRANSACTION:
            self._begin_implicitly()
        return self._run(statement, params)

    def run_all(self, statements: list[Statement], params: list[Any]) -> Result:
        """As on the server, the statements form one transaction unless they say otherwise."""
        self._check_login()
        result = Result("")
        try:
            for statement in statements:
                result = self._run_in_turn(statement, params, has_others=len(statements) > 1)
        except BaseException:
            if self._is_implicit:
                self.end(commits=False)
            raise

        if self._is_implicit:
            self.end(commits=True)
        return result
