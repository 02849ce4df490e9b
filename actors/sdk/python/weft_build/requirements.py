"""Reads a project's list of dependencies, in the formats of pip, uv, Poetry and Pipenv."""

import codecs
import importlib
import json
import re
from collections import Counter
from pathlib import Path
from typing import Any, NamedTuple

from . import fail

# These files list dependencies in a format that the build cannot read.
UNKNOWN_LISTS = ["environment.yml", "environment.yaml", "setup.py", "setup.cfg", "requirements.in", "requirements"]


class Requirements(NamedTuple):
    source: str
    # The lines of a requirements file.
    lines: list[str]
    # The versions in the project's lock file, as `NAME==VERSION`.
    locked: list[str]


def name_of(requirement: str) -> str:
    """Returns the normalized name of the package that a requirement begins with."""
    return re.sub(r"[-_.]+", "_", re.split(r"[^\w.-]", requirement)[0]).lower()


def _text_of(file: Path) -> str:
    """PowerShell writes the output of `pip freeze` as UTF-16."""
    content = file.read_bytes()
    is_wide = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    return content.decode("utf-16" if is_wide else "utf-8-sig", errors="replace")


def _toml(name: str) -> dict[str, Any]:
    if not Path(name).exists():
        return {}
    try:
        parser = importlib.import_module("tomllib")
    except ModuleNotFoundError:
        parser = importlib.import_module("pip._vendor.tomli")

    try:
        return parser.loads(_text_of(Path(name)))
    except ValueError as error:
        fail(f"{name} is not valid TOML: {error}")


def _lines_of(file: Path, outer: tuple[Path, ...] = ()) -> list[str]:
    if file.resolve() in outer or not file.is_file():
        fail(f"{file} is missing, or includes itself")

    lines = []
    for line in re.sub(r"\\\r?\n", " ", _text_of(file)).splitlines():
        line = re.sub(r"(^|\s)#.*", "", line).strip()
        if included := re.fullmatch(r"(?:-r|--requirement)[ =]*(.+)", line):
            lines += _lines_of(file.parent / included[1], (*outer, file.resolve()))
        elif constraints := re.fullmatch(r"(?:-c|--constraint)[ =]*([^:]+)", line):
            lines.append(f"-c {(file.parent / constraints[1]).resolve().as_uri()}")
        # The build takes the project's own files from its folder.
        elif line and not re.fullmatch(r"(-e\s*)?\.", line):
            lines.append(line)
    return lines


def _range_of(version: str) -> str:
    """Converts one range of Poetry or Pipenv to the notation of pip."""
    if found := re.fullmatch(r"([\^~])\s*([\d.]+)(\S*)", version):
        parts = found[2].rstrip(".").split(".")
        first_nonzero = next((at for at, part in enumerate(parts) if int(part)), len(parts) - 1)
        fixed = first_nonzero + 1 if found[1] == "^" else min(2, len(parts))
        return f">={found[2]}{found[3]},=={'.'.join(parts[:fixed])}.*"
    return "" if version == "*" else f"=={version}" if version[:1].isdigit() else version


def _of_table(source: str, table: dict[str, Any]) -> list[str]:
    lines = []
    for name, given in table.items():
        entry = {"version": given} if isinstance(given, str) else given
        if not isinstance(entry, dict) or {"git", "path", "url", "file", "source"} & set(entry):
            fail(f"{source}: the build cannot install {name} from there: export the project's list to requirements.txt")
        if name == "python" or entry.get("optional"):
            continue

        extras = f"[{','.join(entry['extras'])}]" if entry.get("extras") else ""
        ranges = (_range_of(part.strip()) for part in entry.get("version", "*").split(","))
        lines.append(name + extras + ",".join(ranges) + (f"; {entry['markers']}" if "markers" in entry else ""))
    return lines


def _locked() -> list[str]:
    packages = [
        package for name in ("uv.lock", "poetry.lock", "pdm.lock") for package in _toml(name).get("package", [])
    ]
    pins = {(package["name"], f"=={package['version']}") for package in packages if "version" in package}
    if Path("Pipfile.lock").exists():
        entries = json.loads(_text_of(Path("Pipfile.lock"))).get("default", {})
        pins |= {(name, entry["version"]) for name, entry in entries.items() if "version" in entry}

    # A lock file can have a version for each Python, among which pip then chooses.
    counts = Counter(name for name, _ in pins)
    return sorted(name + version for name, version in pins if counts[name] == 1)


def of_project() -> Requirements:
    """Returns the first list that the project in the current folder has."""
    if Path("requirements.txt").exists():
        return Requirements("requirements.txt", _lines_of(Path("requirements.txt")), [])

    project = _toml("pyproject.toml")
    if "dependencies" in project.get("project", {}):
        return Requirements("pyproject.toml", project["project"]["dependencies"], _locked())
    if of_poetry := project.get("tool", {}).get("poetry", {}).get("dependencies"):
        return Requirements("pyproject.toml", _of_table("pyproject.toml", of_poetry), _locked())
    if of_pipenv := _toml("Pipfile").get("packages"):
        return Requirements("Pipfile", _of_table("Pipfile", of_pipenv), _locked())

    if unknown := next((name for name in UNKNOWN_LISTS if Path(name).exists()), None):
        fail(f"the build cannot read the dependencies in {unknown}: list them in requirements.txt")
    return Requirements("requirements.txt", [], [])
