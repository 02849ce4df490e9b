"""Usage: `python3 .weft-sdk/python/build.py ACTOR`, in the project's folder.

Builds build/ACTOR.wasm from ACTOR/app.py in two steps. componentize-py first builds an interpreter with the actor's
packages, which is slow, so the interpreter is kept in build/.cache. `weft preinitialize` then loads the actor's own
files into that interpreter. If their top-level code needs a setting, it is left for the actor's start-up on a host.
"""

import ast
import hashlib
import json
import os
import pickle
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any, NamedTuple, NoReturn

import stubs

SDK = Path(__file__).resolve().parent
VENV = Path(".venv").resolve()
PYTHON = str(VENV / "bin/python")
WORLD = "weft-actor"
# Larger data belongs in the actor's `files`, which a host reads from disk.
FILES_LEN_MAX = 32 << 20
# The second step fails with these lines if top-level code needs a setting, or if the first step has missed one.
NEEDS_SETTINGS = "weft: the top-level code needs settings"
MISSED_EARLY = "weft: a package has read these variables too early: "

# The names in wit_world.imports. By default, a name changes when another package has an interface of that name.
NAMES = {
    "wasi:blobstore/types@0.2.0-draft": "blobstore_types",
    "wasi:cli/stderr@0.2.10": "wasi_stderr",
    "wasi:config/store@0.2.0-rc.1": "config",
    "wasi:http/types@0.2.10": "http_types",
    "wasi:keyvalue/store@0.2.0-draft": "store",
    "wasi:otel/metrics@0.2.0-rc.2": "otel_metrics",
    "wasi:otel/tracing@0.2.0-rc.2": "otel_tracing",
    "wasi:otel/types@0.2.0-rc.2": "otel_types",
    "wasmcloud:messaging/types@0.2.0": "messaging_types",
    "wasmcloud:postgres/types@0.1.1-draft": "postgres_types",
    "wasmcloud:secrets/store@0.1.0-draft": "secrets",
    "weft:calls/jobs@0.1.0": "weft_jobs",
    "weft:sql-batch/batches@0.1.0": "sql_batches",
    "weft:sql-batch/json-rows@0.1.0": "sql_json_rows",
    "weft:sql/types@0.1.0": "sql_types",
}
SQL = ["weft:sql/database@0.1.0", "weft:sql-batch/json-rows@0.1.0"]
# The interfaces that each module of the SDK adds to the actor's world.
INTERFACES = {
    "": ["wasi:cli/environment@0.2.10", "wasi:cli/stderr@0.2.10", "wasi:http/outgoing-handler@0.2.10"],
    "_tracer": ["wasi:otel/tracing@0.2.0-rc.2", "wasi:otel/metrics@0.2.0-rc.2"],
    "blobs": ["wasi:blobstore/blobstore@0.2.0-draft"],
    "calls": ["weft:awaited/awaited-calls@0.1.0"],
    "config": ["wasi:config/store@0.2.0-rc.1"],
    "dbapi": SQL,
    "jobs": ["weft:calls/jobs@0.1.0"],
    "kv": ["wasi:keyvalue/store@0.2.0-draft", "wasi:keyvalue/atomics@0.2.0-draft", "weft:keyvalue/expiry@0.1.0"],
    "links": ["wasmcloud:bus/lattice@2.0.1"],
    "messages": ["wasmcloud:messaging/consumer@0.2.0"],
    "passwords": ["weft:passwords/hashing@0.1.0"],
    "secrets": ["wasmcloud:secrets/store@0.1.0-draft", "wasmcloud:secrets/reveal@0.1.0-draft"],
    "sql": SQL,
    "sql_batch": [*SQL, "weft:sql-batch/batches@0.1.0"],
    "sqlalchemy": [*SQL, "wasi:config/store@0.2.0-rc.1"],
}
# Code with these words needs the host's password hashes, which hashlib then uses.
HASHES_PASSWORDS = re.compile(rb"pbkdf2|scrypt|password_hash|passlib|django\.contrib\.auth")


class Import(NamedTuple):
    module: str
    place: str
    # A name after `from MODULE import`, which is a module or an attribute.
    is_guess: bool
    is_in_function: bool


def fail(text: str) -> NoReturn:
    sys.exit(f"error: {text}")


def run(*command: str) -> None:
    if subprocess.call(command) != 0:
        sys.exit(1)


def install() -> bytes:
    """Installs the packages into .venv, and returns their list."""
    lists = [file for file in [Path("requirements.txt"), SDK / "requirements.txt"] if file.exists()]
    wanted, stamp = b"".join(file.read_bytes() for file in lists), VENV / ".installed"
    if not stamp.exists() or stamp.read_bytes() != wanted:
        print("installing the packages of requirements.txt into .venv", file=sys.stderr)
        if not VENV.exists():
            run(sys.executable, "-m", "venv", str(VENV))
        if not (VENV / "bin/pip3").exists():
            run(PYTHON, "-m", "ensurepip")
        pip = [PYTHON, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-compile"]
        run(*pip, *(f"--requirement={file}" for file in lists))
        stamp.write_bytes(wanted)
    # The names of these folders contain the installed versions.
    return wanted + str(sorted(folder.name for folder in site_packages().glob("*.dist-info"))).encode()


def site_packages() -> Path:
    return next(VENV.glob("lib/*/site-packages"))


def files_in(*folders: Path) -> dict[Path, bytes]:
    """Reads the files in `folders`, except for hidden files and folders, caches and the backups of editors."""

    def is_wanted(name: str) -> bool:
        return name not in ("__pycache__", "node_modules") and not name.startswith(".") and not name.endswith("~")

    files: dict[Path, bytes] = {}
    for folder in folders:
        for parent, inner, names in os.walk(folder, followlinks=True):
            inner[:] = sorted(filter(is_wanted, inner))
            found = (Path(parent, name) for name in sorted(filter(is_wanted, names)))
            files |= {file: file.read_bytes() for file in found if file.is_file()}
    return files


def imports_of(file: Path, source: bytes) -> list[Import]:
    try:
        tree = ast.parse(source)
    except (SyntaxError, ValueError):
        # The actor's Python may be newer than this one, and reports the error if the file has one.
        lines = re.finditer(rb"^[ \t]*((?:import|from) [\w. ,]+(?:\([^)]*\))?)", source, re.MULTILINE)
        return [found for line in lines if line[1] != source for found in imports_of(file, line[1])]
    functions = (node for node in ast.walk(tree) if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef)))
    late = {node for function in functions for node in ast.walk(function)}
    found = []
    for node in ast.walk(tree):
        names = []
        if isinstance(node, ast.Import):
            names = [(alias.name, False) for alias in node.names]
        elif isinstance(node, ast.ImportFrom) and node.module and node.level == 0:
            names = [(node.module, False), *((f"{node.module}.{alias.name}", True) for alias in node.names)]
        found += [Import(name, f"{file}:{getattr(node, 'lineno', 1)}", guess, node in late) for name, guess in names]
    return found


def world_files(actor: str, modules: list[str], has_own_handler: bool) -> dict[str, bytes]:
    """Returns the project's WIT files, the SDK's files for other packages, and a world for both."""

    def package_of(text: bytes) -> bytes:
        found = re.search(rb"^\s*package\s+([^\s;{]+)\s*;", text, re.MULTILINE)
        return found[1] if found else b""

    own = {str(file.relative_to("wit")): text for file, text in files_in(Path("wit")).items()}
    if not any(f"world {actor}-actor".encode() in text for text in own.values()):
        fail(f"no file in wit/ defines `world {actor}-actor`: add that world to wit/{actor}.wit")
    packages = set(map(package_of, own.values()))
    added = files_in(SDK / "wit/deps").items()
    used = {name for module, names in INTERFACES.items() for name in names if f"weft_sdk.{module}" in modules}
    imports = "".join(f"import {name}; " for name in sorted(used | set(INTERFACES[""])))
    load = "export weft-boot: func(input: list<u8>) -> result<string, string>; export weft-start: func();"
    serves = rb"world %s-actor\s*\{[^}]*export\s+wasi:http/incoming-handler@0\.2\.10\s*;" % actor.encode()
    if not has_own_handler and any(re.search(serves, re.sub(rb"//.*", b"", text)) for text in own.values()):
        load += " export weft:http/packed-handler@0.1.0;"
    return {
        **own,
        **{f"deps/weft-sdk-{file.name}": text for file, text in added if package_of(text) not in packages},
        "weft-sdk.wit": f"world {WORLD} {{ include {actor}-actor; {imports}{load} }}".encode(),
    }


def files_of_packages(names: set[str]) -> list[str]:
    """Returns the files and folders in site-packages that the packages with these modules, or their needs, install."""
    from importlib.metadata import distributions

    def plain(name: str) -> str:
        return re.split(r"[^\w.-]", name)[0].lower().replace("-", "_").replace(".", "_")

    installed = {plain(found.name): found for found in distributions(path=[str(site_packages())])}
    roots = {name: {file.parts[0] for file in found.files or []} - {".."} for name, found in installed.items()}
    needed = [name for name in installed if any(root.removesuffix(".py") in names for root in roots[name])]
    for name in needed:
        # The extras for development would pull in pytest.
        needs = (need for need in installed[name].requires or [] if not re.search(r"extra *== *.(dev|test|doc)", need))
        needed += {plain(need) for need in needs} & set(installed) - set(needed)
    return sorted({root for name in needed for root in roots[name]} - {"__pycache__"})


def write_files(folder: Path, files: dict[str, bytes]) -> None:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(text)


def resolved(program: str, wit: dict[str, bytes]) -> Any:
    """Returns the types of the actor's world, and a digest that ignores the WIT which this world does not use."""
    with tempfile.TemporaryDirectory() as folder:
        write_files(Path(folder, "wit"), wit)
        command = [os.path.abspath(program), "resolve-world", "wit", WORLD]
        done = subprocess.run(command, cwd=folder, stdout=subprocess.PIPE)
    return json.loads(done.stdout) if done.returncode == 0 else sys.exit(1)


def build_interpreter(
    actor: str, cache: Path, wit: dict[str, bytes], world: Any, modules: list[str], imports_packages: bool
) -> None:
    print(f"preparing the interpreter with the packages of {actor}; later builds reuse it", file=sys.stderr)
    shutil.rmtree(cache, ignore_errors=True)
    packages = files_of_packages({module.split(".")[0] for module in modules} | {"tzdata"})
    early = [module for module in modules if imports_packages or module.startswith(("weft_sdk", "wit_world"))]
    config = f"MODULES = {early!r}\nPACKAGES = {packages!r}\nNAMES = {NAMES!r}\nWORLD = {world!r}\n"
    write_files(cache / "config", {"weft_config.py": config.encode()})
    write_files(cache / "wit", wit)
    os.environ["VIRTUAL_ENV"] = str(VENV)
    tool = [PYTHON, str(VENV / "bin/componentize-py"), "--quiet", "--wit-path", str(cache / "wit"), "--world", WORLD]
    tool += [f"--import-interface-name={interface}={name}" for interface, name in NAMES.items()]
    # Editors and type checkers find the SDK and the types of the actor's imports.
    (site_packages() / "weft-sdk.pth").write_text(f"{SDK}\n")
    shutil.rmtree(f"types/{actor}", ignore_errors=True)
    run(*tool, "bindings", f"types/{actor}")
    stubs.adapt(Path("types", actor, "wit_world"))
    paths = ["-p", str(cache / "config"), "-p", str(SDK)]
    run(*tool, "componentize", *paths, "weft_boot", "--output", str(cache / "interpreter.wasm"))
    # Wizer removes every export with the name of the function that it calls, but the core module's export must stay.
    # Only the component's export therefore gets that name.
    before, _, after = (cache / "interpreter.wasm").read_bytes().rpartition(b"\x00\x09weft-boot\x01")
    (cache / "interpreter.wasm").write_bytes(before + b"\x00\x09weft-load\x01" + after)


def main_module(actor: str) -> str:
    """Returns `app`, or else the WSGI module of a Django project."""
    if Path(actor, "app.py").exists():
        return "app"
    found = list(Path(actor).glob("*/wsgi.py"))
    if len(found) != 1:
        fail(f"{actor}/app.py is missing")
    return f"{found[0].parent.name}.wsgi"


def with_unused_start(component: bytes) -> bytes:
    """Tells hosts that the start-up has nothing to do."""
    name = b"weft:unused-imports"
    section = bytes([len(name)]) + name + b"weft-start"
    return component + bytes([0, len(section)]) + section


def load(program: str, cache: Path, app: dict[str, Any]) -> str | None:
    """Writes the component. Returns the output instead if it asks for another attempt."""
    output = cache / "actor.wasm"
    (cache / "app.pickle").write_bytes(pickle.dumps(app, protocol=4))
    command = [program, "preinitialize", str(cache / "interpreter.wasm"), str(cache / "app.pickle"), str(output)]
    done = subprocess.run(command, stderr=subprocess.PIPE, text=True)
    if done.returncode != 0 and (NEEDS_SETTINGS in done.stderr or MISSED_EARLY in done.stderr):
        return done.stderr

    sys.stderr.write(done.stderr)
    if done.returncode != 0:
        sys.exit(1)
    if not app["waits_for_host"]:
        output.write_bytes(with_unused_start(output.read_bytes()))
    output.replace(f"build/{app['actor']}.wasm")
    return None


def build(actor: str) -> None:
    program = os.environ.get("WEFT_PROGRAM") or shutil.which("weft") or fail("`weft` is missing: run `weft build`")
    main = main_module(actor)
    installed, files = install(), files_in(Path(actor), Path("lib"))
    if sum(map(len, files.values())) > FILES_LEN_MAX:
        fail(f"{actor}/ and lib/ have more than {FILES_LEN_MAX >> 20} MiB: list large data in the actor's `files`")
    sources = {file: text for file, text in files.items() if file.suffix == ".py"}
    own = {file.parts[1].removesuffix(".py") for file in sources}
    imports = [found for file, text in sources.items() for found in imports_of(file, text)]
    imports = [found for found in imports if found.module.split(".")[0] not in own]
    modules = sorted({found.module for found in imports if found.module.split(".")[0] not in sys.stdlib_module_names})
    if any(map(HASHES_PASSWORDS.search, sources.values())):
        modules.append("weft_sdk.passwords")
    # A package may use the API although the app does not import it.
    roots = {module.split(".")[0] for module in modules}
    if (site_packages() / "opentelemetry").exists() and "opentelemetry" in files_of_packages(roots):
        modules += ["opentelemetry.trace", "weft_sdk._tracer"]

    has_own_handler = any(b"IncomingHandler" in text for text in sources.values())
    wit, cache = world_files(actor, modules, has_own_handler), Path("build/.cache", actor)
    settings = json.loads(os.environ.get("WEFT_SETTINGS", "{}"))
    # A package that reads one of the manifest's variables when it is imported must wait for the start-up too.
    missed = cache.with_name(f"{actor}.missed")
    imports_packages = not (missed.exists() and set(missed.read_text().split()) & set(settings.get("variables", [])))
    # The second step can import any module of these packages, so a new module needs no new interpreter.
    present = {path.name.split(".")[0] for folder in (site_packages(), SDK) for path in folder.iterdir()}
    packages = sorted({module.split(".")[0] for module in modules} & present)
    sdk = list(files_in(SDK / "weft_sdk", SDK / "weft_boot").values())
    scripts = [(SDK / name).read_bytes() for name in ("build.py", "stubs.py")]
    world = resolved(program, wit)
    key = hashlib.sha256(repr([installed, world, packages, sdk, scripts, imports_packages]).encode()).hexdigest()
    if not (cache / key).exists():
        build_interpreter(actor, cache, wit, world, modules, imports_packages)
        (cache / key).touch()
    late = [(found.module, found.place, found.is_guess) for found in imports if found.is_in_function]
    late += [(module, "", True) for module in modules if module.startswith("weft_sdk.")]
    times = {f"/{file}": file.stat().st_mtime for file in files if file not in sources}
    contents = {f"/{file}": text for file, text in files.items()}
    app: dict[str, Any] = {"actor": actor, "main": main, "files": contents, "times": times, "late": late}
    app |= {"settings": settings, "waits_for_host": not imports_packages, "standard": []}

    refusal = load(program, cache, app)
    if refusal and MISSED_EARLY in refusal and imports_packages:
        missed.write_text(refusal.partition(MISSED_EARLY)[2])
        build(actor)
    elif refusal:
        # The start-up then has less to do.
        standard = [found.module for found in imports if found.module.split(".")[0] in sys.stdlib_module_names]
        if refusal := load(program, cache, app | {"waits_for_host": True, "standard": standard}):
            fail(refusal)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        fail("name the actor to build, as in `python3 .weft-sdk/python/build.py api`")
    build(sys.argv[1])
