"""Finds an actor's own files: in the layout of `weft new`, or in the layout of an existing project."""

import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Collection
from pathlib import Path
from typing import NamedTuple

from . import fail

# Larger data belongs in the actor's `files`, which a host reads from disk.
FILES_LEN_MAX = 32 << 20
# An existing project has these folders for its tools. They count only at its top level.
OF_TOOLS = ["build", "dist", "docs", "htmlcov", "test", "tests", "types", "wit"]
# These files of an existing project usually contain settings, keys or local data.
PRIVATE = re.compile(
    r".*\.(env|pem|key|p12|pfx|db|sqlite3?|log|lock|tf|tfvars|tfstate)(\.\w+)?"
    r"|env(\.\w+)?|.*compose.*\.ya?ml|Dockerfile.*",
    re.IGNORECASE,
)
# Code, templates and static files are never private, whatever their names are.
OF_APP = ".py .html .htm .jinja .j2 .js .mjs .css .svg .png".split()
# Files with settings can have any name. Longer files are not read.
SETTING = re.compile(rb"(export\s+)?[A-Z]\w*=")
SETTINGS_LEN_MAX = 64 << 10
LISTED_MAX = 12
# The imports of these files are not those of the app.
NOT_SERVED = re.compile(r"/((alembic|migrations|tests?)/|(conftest|noxfile|setup|tests|test_\w+|gunicorn\W?\w*)\.py$)")


class Layout(NamedTuple):
    # The first module, and the name or the call that gives its app. Without that, it may define several exports.
    main: str
    app: str | None
    # The files, by their paths in the actor.
    files: dict[Path, bytes]
    # The folders in which the actor finds modules.
    path: list[str]

    def sources(self) -> dict[Path, bytes]:
        """The files whose imports the actor needs."""
        sources = {file: text for file, text in self.files.items() if file.suffix == ".py"}
        return {file: text for file, text in sources.items() if not (self.app and NOT_SERVED.search(str(file)))}

    def own_modules(self) -> set[str]:
        within = (file.relative_to(root) for file in self.sources() for root in self.path if file.is_relative_to(root))
        return {file.parts[0].removesuffix(".py") for file in within}


def files_in(*folders: Path, is_private: Callable[[Path], bool] = lambda _: False) -> dict[Path, bytes]:
    """Reads the files in `folders`, except for hidden files and folders, caches and the backups of editors."""

    def is_wanted(path: Path) -> bool:
        is_hidden = path.name.startswith(".") or path.name.endswith("~")
        return path.name not in ("__pycache__", "node_modules") and not is_hidden and not is_private(path)

    files: dict[Path, bytes] = {}
    for folder in folders:
        for parent, inner, names in os.walk(folder, followlinks=True):
            inner[:] = sorted(name for name in inner if is_wanted(Path(parent, name)))
            found = filter(is_wanted, (Path(parent, name) for name in sorted(names)))
            files |= {file: file.read_bytes() for file in found if file.is_file()}
    return files


def _ignored_by_git(files: Collection[Path]) -> set[Path]:
    """Those of `files` that a `.gitignore` lists, apart from code, which a project may generate."""
    folders = [Path.cwd(), *Path.cwd().parents]
    root = next((folder for folder in folders if (folder / ".git").exists()), folders[0])
    data = [file for file in files if file.suffix not in OF_APP]
    around = {folder for file in data for folder in file.absolute().parents if folder.is_relative_to(root)}
    if not any((folder / ".gitignore").exists() for folder in around):
        return set()

    # An empty repository lets git read those files also in a folder that is no checkout.
    with tempfile.TemporaryDirectory() as empty:
        git = ["git", f"--git-dir={empty}", f"--work-tree={root}", "-c", "core.excludesFile="]
        try:
            subprocess.run([*git, "init", "--quiet"], check=True)
        except FileNotFoundError:
            fail("the build needs git to leave out the files that .gitignore lists: install git")

        # git does not follow links, so it gets the link itself.
        asked = {file: next(filter(Path.is_symlink, reversed(file.parents)), file) for file in data}
        names = b"".join(bytes(name.absolute()) + b"\0" for name in set(asked.values()))
        done = subprocess.run([*git, "check-ignore", "-z", "--stdin"], input=names, stdout=subprocess.PIPE)

    if done.returncode > 1:
        fail("git has failed to read the files that .gitignore lists")
    ignored = set(done.stdout.split(b"\0"))
    return {file for file, name in asked.items() if bytes(name.absolute()) in ignored}


def _public_files(*folders: Path, is_private: Callable[[Path], bool] = lambda _: False) -> dict[Path, bytes]:
    """Reads the project's files, and names the private ones, in case that the app needs one of them."""
    left_out = []

    def is_left_out(path: Path) -> bool:
        if found := is_private(path):
            left_out.append(path)
        return found

    files = files_in(*folders, is_private=is_left_out)
    ignored = _ignored_by_git(files)

    if named := [name for name in map(str, [*left_out, *sorted(ignored)]) if name not in ("build", "app.yaml")]:
        listed = ", ".join(named[:LISTED_MAX]) + " and others" * (len(named) > LISTED_MAX)
        advice = "pass settings and keys as secrets in `env`, and add other files that the app reads to `files`"
        print(f"note: the component leaves out {listed}: {advice}", file=sys.stderr)
    return {file: content for file, content in files.items() if file not in ignored}


def _checked(files: dict[Path, bytes], where: str) -> dict[Path, bytes]:
    if sum(map(len, files.values())) > FILES_LEN_MAX:
        largest = max(files, key=lambda file: len(files[file]))
        fail(f"{where} more than {FILES_LEN_MAX >> 20} MiB, such as {largest}: list large data in the actor's `files`")
    return files


def of_weft(actor: str) -> Layout:
    """The first module is `app`, or else the WSGI module of a Django project."""
    found = list(Path(actor).glob("*/wsgi.py"))
    if not Path(actor, "app.py").exists() and len(found) != 1:
        fail(f"{actor}/app.py is missing: for an existing project, add `--main MODULE:APP` to the build command")

    main = "app" if Path(actor, "app.py").exists() else f"{found[0].parent.name}.wsgi"
    files = _checked(_public_files(Path(actor), Path("lib")), f"{actor}/ and lib/ have")
    return Layout(main, None, files, [actor, "lib"])


def _is_private(path: Path) -> bool:
    if path.is_dir():
        return str(path) in OF_TOOLS and not (path / "__init__.py").exists() or (path / "pyvenv.cfg").exists()
    if path.suffix in (".yaml", ".yml") and re.search(rb"^\W*(apiVersion\W+weft/|actors:)", path.read_bytes(), re.M):
        return True

    # A link can lead to such a file under another name.
    real = path.resolve().name
    if real.startswith(".") and path.suffix != ".py":
        return True
    return path.suffix not in OF_APP and (any(map(PRIVATE.fullmatch, (path.name, real))) or _has_settings(path))


def _has_settings(file: Path) -> bool:
    """Whether the file has the format of `.env`. A value may have several lines, so most lines must be settings."""
    if not file.is_file() or file.stat().st_size > SETTINGS_LEN_MAX:
        return False
    lines = [line for line in map(bytes.strip, file.read_bytes().splitlines()) if line and not line.startswith(b"#")]
    return 2 * sum(bool(SETTING.match(line)) for line in lines) > len(lines)


def of_existing(actor: str, given: str) -> Layout:
    """The project's folder appears in the actor under the actor's name."""
    found = re.fullmatch(r"([\w.]+?)(?::(\w+(?:\(\))?))?", given)
    if not found or found[1].endswith(".py"):
        fail(f"expected MODULE:APP or MODULE:FACTORY() after --main, as in `--main shop.main:app`, but got `{given}`")

    main, stem = found[1], found[1].replace(".", "/")
    has_main = [
        root for root in (".", "src") if any(Path(root, stem + end).exists() for end in (".py", "/__init__.py"))
    ]
    if not has_main:
        fail(f"the module {main} is missing: expected {stem}.py in the project's folder or in src/")

    files = _checked(_public_files(Path("."), is_private=_is_private), "the project has")
    path = [str(Path(actor, root)) for root in dict.fromkeys([has_main[0], "."])]
    return Layout(main, found[2] or "app", {Path(actor, file): text for file, text in files.items()}, path)


def warn_of_dotenv(named: Collection[str]) -> None:
    """Names the variables of `.env` that the app will not see."""
    text = Path(".env").read_text(errors="replace") if Path(".env").is_file() else ""
    names = [name for name in re.findall(r"^\s*(?:export\s+)?(\w+)\s*=", text, re.MULTILINE) if name not in named]
    if names:
        advice = f"add the variables that the app needs to the actor's `env`: {', '.join(names)}"
        print(f"warning: .env is not part of the actor, so {advice}", file=sys.stderr)
