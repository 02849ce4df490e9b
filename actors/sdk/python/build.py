"""Usage: `python3 .weft-sdk/python/build.py ACTOR [--main MODULE:APP]`, in the project's folder.

Builds build/ACTOR.wasm from ACTOR/app.py in two steps. componentize-py first builds an interpreter with the actor's
packages, which is slow, so the interpreter is kept in build/.cache. `weft preinitialize` then loads the actor's own
files into that interpreter. If their top-level code needs a setting, it is left for the actor's start-up on a host.
With `--main`, the actor is an existing project with its own layout and its own list of dependencies.
"""

import argparse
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
from collections.abc import Collection
from pathlib import Path
from typing import Any, NamedTuple

import stubs
from weft_build import fail, layout, requirements, run, state
from weft_build.layout import Layout, files_in
from weft_build.packages import Environment
from weft_sdk._bindings import python_name

SDK = Path(__file__).resolve().parent
WORLD = "weft-actor"
# The second step fails with these lines if top-level code needs a setting, or if the first step has missed one.
NEEDS_SETTINGS = "weft: the top-level code needs settings"
MISSED_EARLY = "weft: a package has read these variables too early: "
# The actor's Python fails with this line when it has checked the sources.
CHECKED = re.compile(r'weft: the check has found (null|".*")')
# The second step prints this line if top-level code has used its own default of a variable.
MISSED_VARIABLES = re.compile(r"^weft: (missed-variables .*)\n?", re.MULTILINE)

# The names in wit_world.imports. Any other name changes when another package has an interface of that name.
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
    "weft:sql-errors/server-errors@0.1.0": "sql_server_errors",
    "weft:sql/types@0.1.0": "sql_types",
}
CONFIG = "wasi:config/store@0.2.0-rc.1"
SQL = ["weft:sql/database@0.1.0", "weft:sql-batch/json-rows@0.1.0"]
# The interfaces that each module of the SDK adds to the actor's world.
INTERFACES = {
    "": ["wasi:cli/environment@0.2.10", "wasi:cli/stderr@0.2.10", "wasi:http/outgoing-handler@0.2.10"],
    "_tracer": ["wasi:otel/tracing@0.2.0-rc.2", "wasi:otel/metrics@0.2.0-rc.2"],
    "blobs": ["wasi:blobstore/blobstore@0.2.0-draft"],
    "calls": ["weft:awaited/awaited-calls@0.1.0"],
    "config": [CONFIG],
    "dbapi": SQL,
    "jobs": ["weft:calls/jobs@0.1.0"],
    "kv": ["wasi:keyvalue/store@0.2.0-draft", "wasi:keyvalue/atomics@0.2.0-draft", "weft:keyvalue/expiry@0.1.0"],
    "links": ["wasmcloud:bus/lattice@2.0.1"],
    "messages": ["wasmcloud:messaging/consumer@0.2.0"],
    "passwords": ["weft:passwords/hashing@0.1.0"],
    "postgres": [*SQL, "weft:sql-errors/server-errors@0.1.0", "wasmcloud:bus/lattice@2.0.1", CONFIG],
    "secrets": ["wasmcloud:secrets/store@0.1.0-draft", "wasmcloud:secrets/reveal@0.1.0-draft"],
    "sql": SQL,
    "sql_batch": [*SQL, "weft:sql-batch/batches@0.1.0"],
    "sqlalchemy": [*SQL, CONFIG],
}
# Code with these words needs the host's password hashes, which hashlib then uses.
HASHES_PASSWORDS = re.compile(rb"pbkdf2|scrypt|password_hash|passlib|django\.contrib\.auth|bcrypt|argon2|pwdlib")
HASHING = {"argon2_cffi_bindings", "bcrypt"}
# The modules that weft_replacements/ implements on the SQL link.
DRIVERS = {"psycopg", "psycopg2", "psycopg_pool"}
USUAL_ADDRESS = re.compile(rb"postgresql(\+(?!weft)\w+)?://")


class Import(NamedTuple):
    module: str
    place: str
    # A name after `from MODULE import`, which is a module or an attribute.
    is_guess: bool
    is_in_function: bool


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


def world_files(actor: str, modules: list[str], has_own_handler: bool, needs_own_world: bool) -> dict[str, bytes]:
    """Returns the project's WIT files, the SDK's files for other packages, and a world for both."""

    def package_of(text: bytes) -> bytes:
        found = re.search(rb"^\s*package\s+([^\s;{]+)\s*;", text, re.MULTILINE)
        return found[1] if found else b""

    own = {str(file.relative_to("wit")): text for file, text in files_in(Path("wit")).items()}
    if not any(f"world {actor}-actor".encode() in text for text in own.values()):
        if needs_own_world:
            fail(f"no file in wit/ defines `world {actor}-actor`: add that world to wit/{actor}.wit")
        world = f"package app:actors; world {actor}-actor {{ export wasi:http/incoming-handler@0.2.10; }}"
        own = {"actor.wit": world.encode()}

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


class Interpreter(NamedTuple):
    """Everything that the first step depends on, besides the packages and the SDK."""

    wit: dict[str, bytes]
    world: Any
    modules: list[str]
    imports_packages: bool


def module_names(interfaces: Collection[str], fixed: dict[str, str]) -> dict[str, str]:
    """Returns the name of each interface's module, which contains the package and the version only if it needs them."""
    unversioned = [interface.partition("@")[0] for interface in interfaces]
    short = [name.rpartition("/")[2] for name in set(unversioned)]

    names = {}
    for interface, name in zip(interfaces, unversioned, strict=True):
        if unversioned.count(name) > 1:
            name = interface
        elif short.count(name.rpartition("/")[2]) == 1:
            name = name.rpartition("/")[2]
        names[interface] = fixed.get(interface) or python_name(name)
    return names


def write_types(tool: list[str], actor: str, environment: Environment) -> None:
    """Lets editors and type checkers find the SDK and the types of the actor's imports."""
    (environment.site_packages / "weft-sdk.pth").write_text(f"{SDK}\n")
    shutil.rmtree(f"types/{actor}", ignore_errors=True)
    run(*tool, "bindings", f"types/{actor}")
    stubs.adapt(Path("types", actor, "wit_world"))


def build_interpreter(actor: str, cache: Path, environment: Environment, wanted: Interpreter) -> None:
    print(f"preparing the interpreter with the packages of {actor}; later builds reuse it", file=sys.stderr)
    shutil.rmtree(cache, ignore_errors=True)
    packages = environment.files_for({module.split(".")[0] for module in wanted.modules} | {"tzdata"})
    early = [name for name in wanted.modules if wanted.imports_packages or name.startswith(("weft_sdk", "wit_world"))]
    config = f"MODULES = {early!r}\nPACKAGES = {packages!r}\nNAMES = {NAMES!r}\nWORLD = {wanted.world!r}\n"
    write_files(cache / "config", {"weft_config.py": config.encode()})
    write_files(cache / "wit", wanted.wit)

    os.environ["VIRTUAL_ENV"] = str(environment.folder)
    tool = [environment.python, str(environment.folder / "bin/componentize-py"), "--quiet"]
    tool += ["--wit-path", str(cache / "wit"), "--world", WORLD, "--bindings-module", "wit_world"]
    # Without these options, each module is nested in packages, as in `wit_world.imports.wasi.http_v0_2.types`.
    for direction, fixed in (("import", NAMES), ("export", {})):
        names = module_names(wanted.world[f"{direction}s"], fixed)
        tool += [f"--{direction}-interface-name={interface}={name}" for interface, name in names.items()]
    if Path("wit").exists():
        write_types(tool, actor, environment)

    # A world with an `async` function would otherwise get an interpreter for WASI 0.3, but the SDK needs WASI 0.2.
    options = ["--target", "wasm32-wasip2", "-p", str(cache / "config"), "-p", str(SDK)]
    run(*tool, "componentize", *options, "weft_boot", "--output", str(cache / "interpreter.wasm"))
    # Wizer removes every export with the name of the function that it calls, but the core module's export must stay.
    # Only the component's export therefore gets that name.
    before, _, after = (cache / "interpreter.wasm").read_bytes().rpartition(b"\x00\x09weft-boot\x01")
    (cache / "interpreter.wasm").write_bytes(before + b"\x00\x09weft-load\x01" + after)


def with_notes(component: bytes, lines: list[str]) -> bytes:
    """Adds the section in which hosts look for unused imports and exports, and for missed variables."""
    name = b"weft:unused-imports"
    section = bytes([len(name)]) + name + "\n".join(lines).encode()

    # A length has seven bits in each byte, and the highest bit says that another byte follows.
    *first, last = (len(section) >> shift & 0x7F for shift in range(0, len(section).bit_length(), 7))
    return component + bytes([0, *(part | 0x80 for part in first), last]) + section


def preinitialize(program: str, cache: Path, app: dict[str, Any]) -> subprocess.CompletedProcess[str]:
    """Runs the second step, which writes actor.wasm in `cache`."""
    (cache / "app.pickle").write_bytes(pickle.dumps(app, protocol=4))
    files = (str(cache / name) for name in ("interpreter.wasm", "app.pickle", "actor.wasm"))
    return subprocess.run([program, "preinitialize", *files], stderr=subprocess.PIPE, text=True)


def is_readable(source: bytes) -> bool:
    try:
        ast.parse(source)
    except (SyntaxError, ValueError):
        return False
    return True


def subject_of_check(actor: str, own: Layout) -> tuple[str, dict[str, bytes], list[str], str | None]:
    """Returns the arguments of the check for state in memory."""

    # The files of an existing project are in the actor's folder only within the component.
    def shown(path: Path) -> str:
        return str(path.relative_to(actor) if own.app else path)

    sources = {shown(file): text for file, text in own.sources().items()}
    factory = own.app.removesuffix("()") if own.app and own.app.endswith("()") else None
    return actor, sources, [shown(Path(root)) for root in own.path], factory


def check_in_actor(program: str, cache: Path, subject: object) -> None:
    """Lets the actor's Python check sources that are too new for this one."""
    output = preinitialize(program, cache, {"check": subject}).stderr
    if fault := json.loads(found[1]) if (found := CHECKED.search(output)) else output:
        fail(fault)


def load(program: str, cache: Path, app: dict[str, Any]) -> str | None:
    """Writes the component. Returns the output instead if it asks for another attempt."""
    output = cache / "actor.wasm"
    done = preinitialize(program, cache, app)
    if done.returncode != 0 and (NEEDS_SETTINGS in done.stderr or MISSED_EARLY in done.stderr):
        return done.stderr

    sys.stderr.write(MISSED_VARIABLES.sub("", done.stderr))
    if done.returncode != 0:
        sys.exit(1)
    if not app["waits_for_host"]:
        # The start-up has nothing to do.
        output.write_bytes(with_notes(output.read_bytes(), ["weft-start", *MISSED_VARIABLES.findall(done.stderr)]))
    output.replace(f"build/{app['actor']}.wasm")
    return None


def modules_of_sdk(own: Layout, roots: set[str], environment: Environment) -> list[str]:
    """Returns the modules that the app's packages need, although the app does not import them."""
    modules, sources, needed = [], own.sources().values(), environment.needed_for(roots)
    # A package such as fastapi-users hashes passwords through other packages.
    if any(map(HASHES_PASSWORDS.search, sources)) or environment.direct_needs(needed) & HASHING:
        modules.append("weft_sdk.passwords")
    if "opentelemetry_api" in needed:
        modules += ["opentelemetry.trace", "weft_sdk._tracer"]

    has_usual_addresses = "sqlalchemy" in needed and (own.app or any(map(USUAL_ADDRESS.search, sources)))
    if has_usual_addresses or roots & DRIVERS:
        modules.append("weft_sdk.postgres")
    if has_usual_addresses:
        modules.append("weft_sdk._sqlalchemy_postgres")
    return modules


def prepare_packages(actor: str, own: Layout, imported: set[str]) -> Environment:
    """Installs the packages, and names those that cannot work before the slow steps begin."""
    # An existing project may use .venv for its own runtime.
    environment = Environment(Path("build/.cache/.venv" if own.app else ".venv"))
    environment.install(requirements.of_project())

    if obstacles := environment.obstacles(imported):
        listed = "".join(f"\n  - {obstacle}" for obstacle in obstacles)
        print(f"warning: these parts of {actor} will not work as they do on CPython:{listed}", file=sys.stderr)
    environment.adapt(imported)
    return environment


def build(actor: str, main: str | None) -> None:
    program = os.environ.get("WEFT_PROGRAM") or shutil.which("weft") or fail("`weft` is missing: run `weft build`")
    settings = json.loads(os.environ.get("WEFT_SETTINGS", "{}"))
    own = layout.of_existing(actor, main) if main else layout.of_weft(actor)
    if main:
        layout.warn_of_dotenv(settings.get("variables", []))
    sources, own_modules = own.sources(), own.own_modules()
    subject, is_checked_here = subject_of_check(actor, own), all(map(is_readable, sources.values()))
    if is_checked_here and (fault := state.fault_of(*subject)):
        fail(fault)

    imports = [found for file, text in sources.items() for found in imports_of(file, text)]
    imports = [found for found in imports if found.module.split(".")[0] not in own_modules]
    roots = {found.module.split(".")[0] for found in imports}
    environment = prepare_packages(actor, own, roots)
    modules = sorted({found.module for found in imports if found.module.split(".")[0] not in sys.stdlib_module_names})
    modules += modules_of_sdk(own, roots, environment)

    has_own_handler = any(b"IncomingHandler" in text for text in sources.values())
    wit, cache = world_files(actor, modules, has_own_handler, needs_own_world=not main), Path("build/.cache", actor)
    # A package that reads one of the manifest's variables when it is imported must wait for the start-up too.
    missed = cache.with_name(f"{actor}.missed")
    imports_packages = not (missed.exists() and set(missed.read_text().split()) & set(settings.get("variables", [])))
    interpreter = Interpreter(wit, resolved(program, wit), modules, imports_packages)

    # The second step can import any module of these packages, so a new module needs no new interpreter.
    present = {path.name.split(".")[0] for folder in (environment.site_packages, SDK) for path in folder.iterdir()}
    packages = sorted({module.split(".")[0] for module in modules} & present)
    installed = sorted((name, found.version) for name, found in environment.installed.items())
    sdk = [*files_in(*SDK.glob("weft_*/")).values(), *((SDK / name).read_bytes() for name in ("build.py", "stubs.py"))]
    inputs = [(environment.folder / ".installed").read_text(), installed, packages, sdk]
    key = hashlib.sha256(repr([inputs, interpreter.world, imports_packages]).encode()).hexdigest()
    if not (cache / key).exists():
        build_interpreter(actor, cache, environment, interpreter)
        (cache / key).touch()
    if not is_checked_here:
        check_in_actor(program, cache, subject)

    late = [(found.module, found.place, found.is_guess) for found in imports if found.is_in_function]
    late += [(module, "", True) for module in modules if module.startswith("weft_sdk.")]
    data = (file for file in own.files if file.suffix != ".py")
    times = {f"/{file}": (file.relative_to(actor) if main else file).stat().st_mtime for file in data}
    contents = {f"/{file}": text for file, text in own.files.items()}
    app: dict[str, Any] = {"actor": actor, "main": own.main, "app": own.app, "path": own.path, "late": late}
    app |= {"files": contents, "times": times, "settings": settings}
    app |= {"waits_for_host": not imports_packages, "standard": []}

    refusal = load(program, cache, app)
    if refusal and MISSED_EARLY in refusal and imports_packages:
        missed.write_text(refusal.partition(MISSED_EARLY)[2])
        build(actor, main)
    elif refusal:
        # The start-up then has less to do.
        standard = [found.module for found in imports if found.module.split(".")[0] in sys.stdlib_module_names]
        if refusal := load(program, cache, app | {"waits_for_host": True, "standard": standard}):
            fail(refusal)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Builds an actor, as in `python3 .weft-sdk/python/build.py api`.")
    parser.add_argument("actor", help="name of the actor to build")
    parser.add_argument("--main", metavar="MODULE:APP", help="the WSGI or ASGI app of an existing project")
    build(**vars(parser.parse_args()))
