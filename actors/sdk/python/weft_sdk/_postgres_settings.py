"""Reads the `SET` statements of a connection, which each of its transactions must repeat."""

import re

from ._postgres_statements import Statement

# The settings that change how statements behave, but not whose statements they are, or which tables they name.
_REPEATED = """application_name idle_in_transaction_session_timeout jit lock_timeout statement_timeout
    synchronous_commit timezone work_mem default_transaction_isolation""".split()
# The settings that need no action, with the values that the host always has. Clients get no notices.
_FIXED = {
    "client_encoding": "utf-?8|unicode",
    "client_min_messages": ".+",
    "datestyle": "iso(, ?mdy)?",
    "extra_float_digits": "[123]",
    "intervalstyle": "postgres",
    "standard_conforming_strings": "on|true",
    "timezone": r"utc|etc/utc|gmt|default|local|(interval ')?\+00:00(' hour to minute)?",
}
UTC = "SET LOCAL TIME ZONE 'UTC'"
_SET = re.compile(
    r"SET\s+(?:SESSION\s+)?(?:(TIME\s+ZONE)|(NAMES\b|\w+(?=\s*(?:=|TO\b)))\s*(?:=|TO\b)?)\s*(.+)",
    re.IGNORECASE | re.DOTALL,
)
_CHARACTERISTICS = re.compile(r"SET\s+SESSION\s+CHARACTERISTICS\s+AS\s+(TRANSACTION\s.+)", re.IGNORECASE | re.DOTALL)


def change_of(statement: Statement) -> tuple[str, str | None] | None:
    """Reads a harmless `SET` or `RESET` for the session.

    Returns the setting's name, and the statement that makes the change for one transaction unless it sets the default.
    """
    if statement.verb == "RESET" and len(statement.words) == 2:
        name = statement.words[1].lower()
        return (name, None) if name in _REPEATED or name in _FIXED else None
    if statement.verb != "SET":
        return None

    if modes := _CHARACTERISTICS.fullmatch(statement.text):
        # A statement must not replace an earlier one that has set other modes.
        kinds = re.findall(r"isolation|only|write|deferrable", modes[1].lower())
        return "default_transaction_" + "_".join(kinds).replace("write", "only"), f"SET {modes[1]}"
    if not (found := _SET.fullmatch(statement.text)):
        return None

    zone, word, value = found.groups()
    name = "timezone" if zone else "client_encoding" if word.lower() == "names" else word.lower()
    if name in _FIXED and re.fullmatch(f"'?({_FIXED[name]})'?", value, re.IGNORECASE):
        return name, UTC if name == "timezone" and value.lower() not in ("default", "local") else None
    return (name, f"SET LOCAL {zone or name.removeprefix('default_') + ' ='} {value}") if name in _REPEATED else None
