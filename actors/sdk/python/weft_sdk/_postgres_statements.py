"""Reads as much of a statement as a driver must know: its end, and whether it returns rows."""

import re

QUOTED = r"""(?<!\w)[eE]'(?:\\.|''|[^'\\])*'|'[^']*'|"[^"]*"|--[^\n]*|/\*.*?\*/|(\$(?:[a-zA-Z_]\w*)?\$).*?\1"""
_TOKEN = re.compile(QUOTED + r"|[\w$]+|[();.]", re.DOTALL)
_COMMANDS = ("SELECT", "VALUES", "TABLE", "INSERT", "UPDATE", "DELETE", "MERGE")
_TEMPORARY_TABLE = re.compile(r"CREATE (GLOBAL |LOCAL )?TEMP(ORARY)? ")
_OTHER_TEMPORARY = re.compile(
    r"^CREATE (OR REPLACE TEMP(ORARY)? |.*\bPG_TEMP \.)"
    r"|(?<!INSERT)(?<!MERGE) INTO (GLOBAL |LOCAL )?TEMP(ORARY)? (?!FROM )"
)


class Statement:
    def __init__(self, text: str, words: list[str]) -> None:
        self.text = text.strip()
        # The words outside parentheses, in upper case.
        self.words = words
        is_prefixed = words[0] in ("WITH", "(")
        self.verb = next((word for word in words if word in _COMMANDS), "SELECT") if is_prefixed else words[0]

    def _has(self, keyword: str) -> bool:
        pairs = zip(self.words, self.words[1:], strict=False)
        return any(word == keyword and before not in ("AS", ".") for before, word in pairs)

    @property
    def is_write(self) -> bool:
        return self.verb in _COMMANDS[3:]

    @property
    def has_rows(self) -> bool:
        if self.is_write:
            return self._has("RETURNING")
        return self.verb in ("CALL", "EXPLAIN", "SHOW") or self.verb in _COMMANDS and not self._has("INTO")

    def needs_session(self, is_in_transaction: bool) -> bool:
        """Whether a later statement would miss the temporary table. tests/postgres-sessions.js has the cases."""
        words = " ".join(self.words)
        if _TEMPORARY_TABLE.match(words):
            return not (is_in_transaction and " ON COMMIT DROP" in words)
        return not is_in_transaction and self.is_temporary

    @property
    def is_temporary(self) -> bool:
        """Whether the statement creates an object without ON COMMIT DROP, which serves the rest of its transaction."""
        return bool(_OTHER_TEMPORARY.search(" ".join(self.words)))


def split(script: str) -> list[Statement]:
    statements, start, depth = [], 0, 0
    words: list[str] = []
    for found in _TOKEN.finditer(script):
        token = found[0]
        if token == ";" and depth == 0:
            statements += [Statement(script[start : found.start()], words)] if words else []
            words = []
        elif not token.startswith(("--", "/*")):
            start = start if words else found.start()
            depth -= token == ")"
            if depth == 0:
                words.append(token.upper())
            depth += token == "("
    return statements + ([Statement(script[start:], words)] if words else [])
