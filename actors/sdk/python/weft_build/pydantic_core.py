"""Builds the core of pydantic for Wasm, which its authors do not publish, and keeps it in the user's cache.

The source is pinned by its digest, and its own lock file pins its crates. The library contains no path of the machine,
so the same version of Rust builds the same bytes.
"""

import hashlib
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

from . import fail

PYDANTIC = "2.14.4"
VERSION = "2.50.5"
SOURCE_SHA256 = "1e740886083ff95530d694e6a3f09ed914bcf92a496d16acd307c6c3484fc36d"
TARGET = "wasm32-wasip2"
LIBRARY = "_pydantic_core.cpython-315-wasm32-wasi.so"

INTERPRETER = "implementation=CPython version=3.15 shared=true abi3=false pointer_width=32"
# Without the last two flags, the library exports so many symbols that hosts refuse the component.
LINKER_FLAGS = """--shared --experimental-pic --skip-wit-component --unresolved-symbols=import-dynamic
    --no-export-dynamic -Bsymbolic"""

# pip finds the source through the user's own index. `pip download` would also run the source's build backend.
DOWNLOAD = """
import re, sys, urllib.parse
from pip._internal.commands import create_command
command = create_command("download")
options, _ = command.parse_args([])
session = command._build_session(options)
page = session.get(options.index_url.rstrip("/") + "/pydantic-core/", headers={"Accept": "text/html"})
link = re.search(f'href="([^"#]*{re.escape(sys.argv[1])})', page.text)[1]
sys.stdout.buffer.write(session.get(urllib.parse.urljoin(page.url, link)).content)
"""


def _check_rust() -> None:
    remedy = f"install Rust, and run `rustup target add {TARGET}`"
    if not shutil.which("cargo"):
        fail(f"pydantic needs Rust, which builds its core for Wasm: {remedy}")

    found = subprocess.run(["rustc", "--print=target-libdir", f"--target={TARGET}"], capture_output=True, text=True)
    if found.returncode != 0 or not Path(found.stdout.strip()).exists():
        fail(f"pydantic needs Rust's target {TARGET}: {remedy}")


def _unpack(python: str, folder: Path) -> Path:
    name = f"pydantic_core-{VERSION}"
    fetched = subprocess.run([python, "-c", DOWNLOAD, f"{name}.tar.gz"], capture_output=True)
    if fetched.returncode != 0:
        fail(f"failed to download {name}.tar.gz from pip's index: {fetched.stderr.decode().splitlines()[-1]}")
    if hashlib.sha256(fetched.stdout).hexdigest() != SOURCE_SHA256:
        fail(f"{name}.tar.gz from pip's index does not have the expected digest")

    (folder / "source.tar.gz").write_bytes(fetched.stdout)
    with tarfile.open(folder / "source.tar.gz") as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(folder)
    return folder / name


def _compile(source: Path, folder: Path) -> Path:
    (folder / "pyo3.cfg").write_text("\n".join([*INTERPRETER.split(), "suppress_build_script_link_lines=true"]))
    # The interpreter provides the C library, and an empty archive satisfies the linker.
    (folder / "libc.a").write_text("!<arch>\n")

    crates = os.environ.get("CARGO_HOME", Path.home() / ".cargo")
    environment = {
        **os.environ,
        "CARGO_ENCODED_RUSTFLAGS": f"--remap-path-prefix={folder}=.\x1f--remap-path-prefix={crates}=crates",
        "CARGO_PROFILE_RELEASE_CODEGEN_UNITS": "16",
        "CARGO_PROFILE_RELEASE_LTO": "off",
        "CARGO_PROFILE_RELEASE_OPT_LEVEL": "s",
        "CARGO_TARGET_DIR": str(folder / "target"),
        "PYO3_CONFIG_FILE": str(folder / "pyo3.cfg"),
    }
    command = ["cargo", "rustc", "--locked", "--release", "--lib", f"--target={TARGET}", "--crate-type=cdylib"]
    command += ["--features=pyo3/extension-module", "--", "-Clink-self-contained=no", "-L.."]
    command += [f"-Clink-arg={flag}" for flag in LINKER_FLAGS.split()]

    if subprocess.call(command, cwd=source, env=environment) != 0:
        fail("failed to build the core of pydantic")
    return folder / "target" / TARGET / "release/_pydantic_core.wasm"


def install(python: str, site_packages: Path) -> None:
    """Puts the library beside pydantic's own library, where componentize-py finds it."""
    recipe = hashlib.sha256(repr([SOURCE_SHA256, INTERPRETER, LINKER_FLAGS]).encode()).hexdigest()[:16]
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "weft")
    kept = cache / f"pydantic-core-{VERSION}-{recipe}.wasm"

    if not kept.exists():
        _check_rust()
        print(f"building the core of pydantic for Wasm, which takes minutes; {cache} keeps it", file=sys.stderr)
        cache.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=cache) as folder:
            _compile(_unpack(python, Path(folder)), Path(folder)).replace(kept)
    shutil.copyfile(kept, site_packages / "pydantic_core" / LIBRARY)
