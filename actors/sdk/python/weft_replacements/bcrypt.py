"""Replaces the package bcrypt with the host's hashing."""

import base64
import hmac
import os
import re
import string
import types

from weft_sdk import passwords

# The version whose behaviour this module has. It ignores all but the first 72 bytes of a password.
__version__ = "4.0.1"
# Passlib looks for the version here.
__about__ = types.SimpleNamespace(__version__=__version__)

_LETTERS = (string.ascii_uppercase + string.ascii_lowercase + string.digits).encode()
_TO_OWN = bytes.maketrans(_LETTERS + b"+/", b"./" + _LETTERS)
_TO_BASE64 = bytes.maketrans(b"./" + _LETTERS, _LETTERS + b"+/")


def _encoded(data: bytes) -> bytes:
    return base64.b64encode(data).rstrip(b"=").translate(_TO_OWN)


def gensalt(rounds: int = 12, prefix: bytes = b"2b") -> bytes:
    if prefix not in (b"2a", b"2b") or not 4 <= rounds <= 31:
        raise ValueError("Invalid rounds" if prefix in (b"2a", b"2b") else "Supported prefixes are b'2a' or b'2b'")
    return b"$%b$%02d$%b" % (prefix, rounds, _encoded(os.urandom(16)))


def hashpw(password: bytes, salt: bytes) -> bytes:
    if isinstance(password, str) or isinstance(salt, str):
        raise TypeError("Strings must be encoded before hashing")
    found = re.match(rb"\$2[aby]\$(0[4-9]|[12]\d|3[01])\$([./A-Za-z0-9]{22})", salt)
    if not found:
        raise ValueError("Invalid salt")

    raw = base64.b64decode(found[2].translate(_TO_BASE64) + b"==")
    return (
        salt[:7] + _encoded(raw) + _encoded(passwords.derive(password[:72], raw, 23, passwords.Bcrypt(int(found[1]))))
    )


def checkpw(password: bytes, hashed_password: bytes) -> bool:
    return hmac.compare_digest(hashpw(password, hashed_password), hashed_password)
