"""architectures.py ROOT SCRATCH: checks that the same components give the same answers on every architecture.

The native host is in the PATH. The other hosts are SCRATCH/architectures/ARCHITECTURE/weft, and run under qemu-user.
A host starts its own binary to compile components, so the kernel must know to run that binary with qemu. This program
registers qemu in a user namespace of its own, which leaves the machine's settings unchanged.
"""

import json
import os
import platform
import subprocess
import sys
import tempfile
from pathlib import Path
from urllib.error import HTTPError

from measure import OPENER, host, report, run

ROOT, SCRATCH = Path(sys.argv[1]), Path(sys.argv[2])
GUESTS = ROOT / "target/guests"
IN_NAMESPACE = "--in-namespace"
ELF_MACHINES = {"x86_64": 62, "aarch64": 183, "riscv64": 243}
# WebAssembly's SIMD instructions need the vector extension on RISC-V.
PROCESSORS = {"x86_64": "max", "aarch64": "cortex-a72", "riscv64": "rv64,v=true,vext_spec=v1.0"}
LINES = [{"product": "rug", "quantity": 3}]
ORDER = json.dumps({"customer": "Ada", "lines": LINES}).encode()
# What each request shows, its path, its body, and the status that it must get.
REQUESTS: list[tuple[str, str, bytes | None, int]] = [
    ("WASI 0.2", "/hello/plain", None, 200),
    ("WASI 0.3", "/hello-async/plain", None, 200),
    ("writes to redb", "/api/seed", b"", 200),
    ("reads from redb", "/api/products", None, 200),
    ("calls between actors", "/api/quotes", json.dumps({"lines": LINES}).encode(), 200),
    ("writes to SQLite", "/api/orders", ORDER, 201),
    ("reads from SQLite", "/api/sales", None, 200),
    ("a trap", "/fault/trap", None, 500),
    ("a stack overflow", "/fault/stack", None, 500),
    ("an endless loop", "/fault/spin", None, 500),
    ("a request after these failures", "/fault/ok", None, 200),
]


def register_qemu(architecture: str, folder: Path) -> None:
    """Makes the kernel run the programs of an architecture with qemu, in this user namespace only."""
    starter = folder / f"qemu-{architecture}"
    options = f"-L /usr/{architecture}-linux-gnu -cpu {PROCESSORS[architecture]}"
    starter.write_text(f'#!/bin/sh\nexec "{run(f"command -v {starter.name}", folder).strip()}" {options} "$@"\n')
    starter.chmod(0o755)
    # An ELF file names its machine at offset 18.
    magic, mask = b"\x7fELF" + bytes(14) + bytes([ELF_MACHINES[architecture], 0]), b"\xff" * 4 + bytes(14) + b"\xff" * 2
    pattern = ":".join("".join(f"\\x{byte:02x}" for byte in part) for part in (magic, mask))
    (folder / "binfmt/register").write_text(f":{architecture}:M::{pattern}:{starter}:")


def answers(folder: Path) -> list[tuple[int, bytes]]:
    """Sends the requests to a new host of the first `weft` in the PATH."""
    names = ["hello", "hello-async", "fault"]
    app = {
        "apiVersion": "weft/v1",
        "name": "checks",
        "actors": {name: {"component": str(GUESTS / f"{name}.wasm")} for name in names},
        "routes": [{"actor": name, "path": f"/{name}", "stripPrefix": True} for name in names],
    }
    (folder / "app.yaml").write_text(json.dumps(app))
    found: list[tuple[int, bytes]] = []
    # qemu needs memory for every slot of the pool, whether or not the slot is used.
    with host(ROOT / "actors/examples/shop/app.yaml", folder / "app.yaml", options=["--instances", "64"]) as own:
        for _, path, body, _ in REQUESTS:
            try:
                with OPENER.open(own.url + path, body, timeout=120) as response:
                    # An order contains the time, and an error contains the id of its trace.
                    found.append((response.status, response.read() if response.status == 200 else b""))
            except HTTPError as error:
                found.append((error.code, b""))
    return found


def check_simd(architecture: str, folder: Path) -> None:
    ran = subprocess.run(["weft", "run", "simd.wasm"], cwd=folder, check=False, stdout=subprocess.PIPE, text=True)
    report(f"{architecture}: SIMD", ran.stdout.strip() or "no output", "70", ran.stdout == "70\n")


def main() -> None:
    if IN_NAMESPACE not in sys.argv:
        os.execvp("unshare", ["unshare", "--map-root-user", "--mount", sys.executable, *sys.argv, IN_NAMESPACE])
    with tempfile.TemporaryDirectory() as scratch:
        folder = Path(scratch)
        source = Path(__file__).with_name("simd.rs")
        run(f"rustc --edition 2024 -O --target wasm32-wasip2 -C target-feature=+simd128 '{source}'", folder)
        run("mkdir binfmt; mount -t binfmt_misc none binfmt", folder)
        try:
            native = answers(folder)
            hosts = {platform.machine(): native}
            check_simd(platform.machine(), folder)
            for other in sorted((SCRATCH / "architectures").iterdir()):
                register_qemu(other.name, folder)
                os.environ["PATH"] = f"{other}:{os.environ['PATH']}"
                hosts[other.name] = answers(folder)
                check_simd(other.name, folder)
        finally:
            subprocess.run(["umount", "binfmt"], cwd=folder, check=True)
    for architecture, found in hosts.items():
        for (what, _, _, status), answer, expected in zip(REQUESTS, found, native, strict=True):
            figure = f"status {answer[0]}, {len(answer[1])} bytes compared"
            is_met = answer[0] == status and answer == expected
            report(f"{architecture}: {what}", figure, f"{status}, as on the native host", is_met)


main()
