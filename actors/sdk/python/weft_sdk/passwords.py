"""Password hashes, which the host computes at native speed.

Their time and memory count against the limits of the invocation. The default costs are those that OWASP recommends,
except that bcrypt's cost is 12.
"""

from typing import Any, NamedTuple

from wit_world.imports import hashing

from ._host import Data, call, text, to_bytes, whole


class Argon2id(NamedTuple):
    memory_kib: int = 19456
    iterations: int = 2
    lanes: int = 1


class Bcrypt(NamedTuple):
    cost: int = 12


class Pbkdf2(NamedTuple):
    iterations: int = 600_000
    digest: str = "sha256"


class Scrypt(NamedTuple):
    log_n: int = 17
    r: int = 8
    p: int = 1


Algorithm = Argon2id | Bcrypt | Pbkdf2 | Scrypt
_DEFAULT = Argon2id()


def _tagged(algorithm: Algorithm) -> Any:
    match algorithm:
        case Argon2id():
            return hashing.Algorithm_Argon2id(hashing.Argon2Cost(*(whole(number, 32) for number in algorithm)))
        case Bcrypt(cost):
            return hashing.Algorithm_Bcrypt(whole(cost, 32))
        case Pbkdf2(iterations, digest):
            if digest.upper() not in hashing.Digest.__members__:
                raise ValueError("the digest must be sha1, sha256, sha384 or sha512")
            return hashing.Algorithm_Pbkdf2(hashing.Pbkdf2Cost(hashing.Digest[digest.upper()], whole(iterations, 32)))
        case Scrypt(log_n, r, p):
            return hashing.Algorithm_Scrypt(hashing.ScryptCost(whole(log_n, 8), whole(r, 32), whole(p, 32)))
    raise TypeError("the algorithm must be Argon2id(), Bcrypt(), Pbkdf2() or Scrypt()")


def hash(password: Data, algorithm: Algorithm = _DEFAULT) -> str:
    """Returns a string to store, which contains the algorithm, its cost and a random salt."""
    return call(lambda: hashing.hash(to_bytes(password), _tagged(algorithm)))


def verify(password: Data, stored: str) -> bool:
    """Returns whether `password` matches a stored hash. Raises `StoreError` if the hash has an unknown format."""
    return call(lambda: hashing.verify(to_bytes(password), text(stored)))


def derive(password: Data, salt: Data, length: int, algorithm: Algorithm = _DEFAULT) -> bytes:
    """Derives a key of `length` bytes from a password."""
    return call(lambda: hashing.derive(to_bytes(password), to_bytes(salt), _tagged(algorithm), whole(length, 32)))
