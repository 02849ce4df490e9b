"""Installs a project's packages, and finds those that go into the actor and those that cannot run there."""

import os
import re
import sys
from collections.abc import Collection
from importlib.metadata import Distribution, distributions
from pathlib import Path

from . import pydantic_core, run
from .requirements import Requirements, name_of

SDK = Path(__file__).resolve().parent.parent

# The SDK or the host does the job of these packages. Some of them cannot be installed without a compiler.
NOT_INSTALLED = "asyncpg gunicorn psycopg psycopg2 psycopg2_binary psycopg_binary psycopg_c psycopg_pool uwsgi".split()
# The modules in weft_replacements/ stand in for these packages.
REPLACED = [*NOT_INSTALLED, "argon2_cffi_bindings", "bcrypt", "uvicorn"]
# Other packages use these native packages only if they find them.
LEFT_OUT = "cffi cryptography greenlet httptools orjson ujson uvloop watchfiles".split()
# These packages have native code only for speed.
ALSO_PURE = """bitarray black charset_normalizer coverage frozenlist markupsafe msgpack multidict propcache protobuf
    pydantic pydantic_core pyyaml simplejson sqlalchemy tomli websockets wrapt yarl""".split()


class Environment:
    """A virtual environment with the project's packages and the SDK's tools."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder.resolve()
        self.python = str(self.folder / "bin/python")
        self._installed: dict[str, Distribution] | None = None

    @property
    def site_packages(self) -> Path:
        return next(self.folder.glob("lib/*/site-packages"))

    @property
    def installed(self) -> dict[str, Distribution]:
        if self._installed is None:
            self._installed = {name_of(found.name): found for found in distributions(path=[str(self.site_packages)])}
        return self._installed

    def _pip(self, *arguments: str) -> None:
        options = ["--quiet", "--disable-pip-version-check", "--no-compile", "--no-warn-conflicts"]
        run(self.python, "-m", "pip", "install", *options, *arguments)
        self._installed = None

    def install(self, requirements: Requirements) -> None:
        """Installs the packages, unless the lists are those of the last installation."""
        wanted, stamp = repr([requirements, (SDK / "requirements.txt").read_text()]), self.folder / ".installed"
        if stamp.exists() and stamp.read_text(errors="replace") == wanted:
            return

        shown = self.folder.relative_to(Path.cwd()) if self.folder.is_relative_to(Path.cwd()) else self.folder
        print(f"installing the packages of {requirements.source} into {shown}", file=sys.stderr)
        if not self.folder.exists():
            run(sys.executable, "-m", "venv", str(self.folder))
        if not (self.folder / "bin/pip3").exists():
            run(self.python, "-m", "ensurepip")

        listed, locked = self.folder / "requirements.txt", self.folder / "constraints.txt"
        listed.write_text("\n".join(line for line in requirements.lines if name_of(line) not in NOT_INSTALLED))
        locked.write_text("\n".join(requirements.locked))
        own = f"--requirement={SDK / 'requirements.txt'}"
        # With hashes, pip accepts no package without one.
        if any("--hash" in line for line in requirements.lines):
            self._pip(f"--requirement={listed}", "--no-deps")
            self._pip(own)
        else:
            self._pip(f"--requirement={listed}", f"--constraint={locked}", own)
        stamp.write_text(wanted)

    def _version_of(self, name: str) -> tuple[int, ...]:
        return tuple(map(int, re.findall(r"\d+", self.installed[name].version)[:3]))

    def adapt(self, modules: Collection[str]) -> None:
        """Replaces the versions that cannot run on the actor's Python, and adds the core of pydantic."""
        needed = self.needed_for(modules, with_extras=False)
        wanted = {}
        if "sqlalchemy" in needed and (2,) <= self._version_of("sqlalchemy") < (2, 0, 41):
            wanted["sqlalchemy"] = (">=2.0.41,<2.1", "is older than the actor's Python 3.15")
        if {"pydantic", "pydantic_core"} <= needed and self.installed["pydantic"].version != pydantic_core.PYDANTIC:
            wanted["pydantic"] = (f"=={pydantic_core.PYDANTIC}", "has no core for Wasm")

        for name, (versions, reason) in wanted.items():
            before = self.installed[name].version
            self._pip(name + versions)
            print(f"note: {name} {before} {reason}, so the actor gets {self.installed[name].version}", file=sys.stderr)
        if "pydantic_core" in needed:
            pydantic_core.install(self.python, self.site_packages)

    def _roots_of(self, name: str) -> set[str]:
        return {file.parts[0] for file in self.installed[name].files or []} - {"..", "__pycache__"}

    def _providers_of(self, modules: Collection[str]) -> list[str]:
        return [name for name in self.installed if any(root.split(".")[0] in modules for root in self._roots_of(name))]

    def needed_for(self, modules: Collection[str], with_extras: bool = True) -> set[str]:
        """Returns the packages that provide these top-level modules, and the packages that those need."""
        # The extras for development would pull in pytest.
        unwanted = r"extra *== *.(dev|test|doc)" if with_extras else r"extra *=="
        absent = {*REPLACED, *LEFT_OUT}
        needed = [name for name in self._providers_of(modules) if name not in absent]
        for name in needed:
            needs = {name_of(need) for need in self.installed[name].requires or [] if not re.search(unwanted, need)}
            needed += needs & set(self.installed) - set(needed) - absent
        return set(needed)

    def direct_needs(self, packages: Collection[str]) -> set[str]:
        """Returns the installed packages that these packages can use, including the replaced ones."""
        needs = {name_of(need) for name in packages for need in self.installed[name].requires or []}
        return needs & set(self.installed)

    def files_for(self, modules: Collection[str]) -> list[str]:
        """Returns the files and folders in site-packages that go into an actor with these top-level modules."""
        return sorted({root for name in self.needed_for(modules) for root in self._roots_of(name)})

    def _is_native(self, name: str) -> bool:
        files = {str(file) for file in self.installed[name].files or []}
        libraries = (file for file in files if file.endswith((".so", ".pyd")) and "speedup" not in file)
        # A compiler such as Cython leaves the source beside each library.
        return name not in ALSO_PURE and any(f"{file.split('.')[0]}.py" not in files for file in libraries)

    def obstacles(self, modules: Collection[str]) -> list[str]:
        """Describes what only the installed packages show. `weft build` has listed all other obstacles."""
        named = os.environ.get("WEFT_NAMED_PACKAGES", "").split()
        others = set(modules) - set(named)
        needed = self.needed_for(others, with_extras=False)

        candidates = (needed | set(self._providers_of(others))) - set(REPLACED)
        native = "contains native code: use a package in pure Python, or an actor in Rust"
        found = {name: native for name in candidates if self._is_native(name)}

        if "pydantic" in needed and "pydantic" not in named and self._version_of("pydantic") < (2,):
            found["pydantic"] = "1 does not run on the actor's Python 3.15: use pydantic 2"
        return [f"{name} {reason}" for name, reason in sorted(found.items())]
