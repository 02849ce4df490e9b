"""python3 build.py ACTOR: makes build/ACTOR.wasm of ACTOR/app.py, and what it imports."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

PYTHON = ".venv/bin/python"
# The modules in wit_world.imports. By default, a name changes when another package has an interface of that name.
MODULES = {
    "wasi:blobstore/types@0.2.0-draft": "blobstore_types",
    "wasi:config/store@0.2.0-rc.1": "config",
    "wasi:http/types@0.2.10": "http_types",
    "wasi:keyvalue/store@0.2.0-draft": "store",
    "wasmcloud:messaging/types@0.2.0": "messaging_types",
    "wasmcloud:postgres/types@0.1.1-draft": "postgres_types",
    "wasmcloud:secrets/store@0.1.0-draft": "secrets",
    "weft:sql/types@0.1.0": "sql_types",
}


def run(*command: str) -> None:
    if subprocess.call(command) != 0:
        sys.exit(1)


actor, venv = sys.argv[1], Path(".venv").resolve()
os.environ["VIRTUAL_ENV"] = str(venv)

wanted, installed = Path("requirements.txt").read_bytes(), venv / ".installed"
if not installed.exists() or installed.read_bytes() != wanted:
    print("installing the packages of requirements.txt into .venv", file=sys.stderr)
    if not venv.exists():
        run(sys.executable, "-m", "venv", ".venv")
    if not (venv / "bin/pip3").exists():
        run(PYTHON, "-m", "ensurepip")
    run(PYTHON, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "-r", "requirements.txt")
    installed.write_bytes(wanted)

tool = [PYTHON, ".venv/bin/componentize-py", "--quiet", "--wit-path", "wit", "--world", f"{actor}-actor"]
tool += [f"--import-interface-name={interface}={name}" for interface, name in MODULES.items()]

# The types of the actor's imports, for editors.
shutil.rmtree(f"types/{actor}", ignore_errors=True)
run(*tool, "bindings", f"types/{actor}")

Path("build").mkdir(exist_ok=True)
run(*tool, "componentize", "-p", actor, "-p", "lib", "app", "--output", f"build/{actor}.wasm")
