"""containers.py ROOT SCRATCH: compares the same small service as an actor and as a container of runc. It needs root."""

import json
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from urllib.error import URLError

from measure import Host, fetch, host, pss_kib, report, run

COMPONENT = Path(sys.argv[1]) / "target/guests/hello.wasm"
COPIES = 100
GIB_IN_KIB = 1 << 20


def answered(start: Callable[[], object], url: str) -> float:
    """The milliseconds from calling `start` until `url` answers."""
    started = time.monotonic()
    start()
    while True:
        try:
            assert fetch(url) == b"Hello from Weft!\n"
            return (time.monotonic() - started) * 1e3
        except URLError:
            if time.monotonic() - started > 30:
                raise
            time.sleep(0.001)


def start_container(folder: Path, name: str, stack: ExitStack) -> float:
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    config = json.loads((folder / "config.json").read_text())
    config["process"].update(terminal=False, args=["/hello", address])
    # Sharing the machine's network spares the container the time and the memory for its own.
    config["linux"]["namespaces"] = [each for each in config["linux"]["namespaces"] if each["type"] != "network"]
    (folder / "config.json").write_text(json.dumps(config))
    stack.callback(run, f"runc --root state delete --force {name}", folder)
    command = ["runc", "--root", "state", "run", "--detach", "--pid-file", f"{name}.pid", name]
    quiet = subprocess.DEVNULL
    return answered(
        lambda: subprocess.run(command, cwd=folder, check=True, stdin=quiet, stdout=quiet, stderr=quiet),
        f"http://{address}/",
    )


def start_actor(folder: Path, name: str, own: Host) -> float:
    routes = [{"actor": "hello", "path": f"/{name}", "stripPrefix": True}]
    app = {"apiVersion": "weft/v1", "name": name, "actors": {"hello": {"component": str(COMPONENT)}}, "routes": routes}
    (folder / "app.yaml").write_text(json.dumps(app))
    command = ["weft", "deploy", "app.yaml", "--data", own.data]
    return answered(
        lambda: subprocess.run(command, cwd=folder, check=True, capture_output=True), f"{own.url}/{name}/plain"
    )


def main() -> None:
    with tempfile.TemporaryDirectory() as scratch, host() as own, ExitStack() as stack:
        folder, source = Path(scratch), Path(__file__).with_name("hello.rs")
        flags = "-C opt-level=s -C lto -C panic=abort -C strip=symbols -C target-feature=+crt-static"
        run(f"mkdir rootfs; rustc --edition 2024 {flags} '{source}' -o rootfs/hello; runc spec", folder)
        first = start_actor(folder, "first", own)
        base = pss_kib(own.pid)
        names = [f"weft-{os.getpid()}-{number}" for number in range(COPIES)]
        times = [(start_actor(folder, name, own), start_container(folder, name, stack)) for name in names]
        actor = (pss_kib(own.pid) - base) / COPIES
        container = median(pss_kib(int((folder / f"{name}.pid").read_text())) for name in names)
        sizes = [file.stat().st_size / 1024 for file in [COMPONENT, folder / "rootfs/hello"]]
        for what, (of_actor, of_container) in {
            "size in KiB": sizes,
            "ms to the first answer": [median(each) for each in zip(*times, strict=True)],
            "idle memory of one more, in KiB": [actor, container],
            "copies in 1 GiB, extrapolated": [(GIB_IN_KIB - base) / actor, GIB_IN_KIB / container],
        }.items():
            report(f"actor / container: {what}", f"{of_actor:,.0f} / {of_container:,.0f}")
        report("actor: ms to the first answer of a new host", f"{first:,.0f}")
        report("actor: memory of the host with one actor, in KiB", f"{base:,}")


main()
