"""Two regions, each a bridge. A relay between them delays every frame, which needs no queueing discipline."""

import fcntl
import os
import queue
import struct
import subprocess
import threading
import time

ONE_WAY_S = 0.04
FRAMES_MAX = 10_000
TUNSETIFF = 0x400454CA
IFF_TAP_WITHOUT_HEADER = 0x1002


def ip(arguments: str) -> None:
    subprocess.run(["ip", *arguments.split()], check=True)


def create_region(name: str) -> int:
    """Creates the bridge of a region, and returns the descriptor of its link to the other region."""
    tap = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(tap, TUNSETIFF, struct.pack("16sH22x", f"tap-{name}".encode(), IFF_TAP_WITHOUT_HEADER))

    # Without an address of its own, a bridge changes its address as containers come and go.
    ip(f"link add {name} address 02:00:00:00:{name.encode().hex(':')} up type bridge")
    ip(f"link set tap-{name} master {name} up")
    return tap


def relay(source: int, target: int) -> None:
    frames: queue.Queue[tuple[float, bytes]] = queue.Queue(FRAMES_MAX)

    def receive() -> None:
        while frame := os.read(source, 65_536):
            frames.put((time.monotonic() + ONE_WAY_S, frame))

    def send() -> None:
        while True:
            due, frame = frames.get()
            time.sleep(max(0, due - time.monotonic()))
            os.write(target, frame)

    for task in (receive, send):
        threading.Thread(target=task, daemon=True).start()


def create() -> None:
    """Creates the regions `eu` and `us`. This process has the address 10.0.0.254 in the first."""
    near, far = create_region("eu"), create_region("us")
    ip("link set lo up")
    ip("link set us arp off")
    ip("address add 10.0.0.254/8 dev eu")

    relay(near, far)
    relay(far, near)
