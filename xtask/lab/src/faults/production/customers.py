"""Clients that buy in the checkout and write to a replicated store, and remember what was acknowledged."""

import http.client
import json
import random
import socket
import ssl
import threading
import time
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import NamedTuple

SHOP = "shop.example.com"
NOTES = "notes.internal"

# The visit with curl checks the certificate, because only the laptop trusts the authority.
TLS = ssl.create_default_context()
TLS.check_hostname, TLS.verify_mode = False, ssl.CERT_NONE


def send(address: str, host: str, method: str, path: str, body: str | None = None) -> tuple[int, str]:
    """Returns the status and the body, after a redirect to HTTPS. The status is 0 if the connection has failed."""

    def attempt(is_secure: bool) -> tuple[int, str]:
        with closing(http.client.HTTPConnection(address, timeout=60)) as connection:
            if is_secure:
                connection.sock = TLS.wrap_socket(socket.create_connection((address, 443), 60), server_hostname=host)
            connection.request(method, path, body, {"host": host, "content-type": "application/json"})
            response = connection.getresponse()
            return response.status, response.read().decode()

    try:
        status, text = attempt(is_secure=False)
        return attempt(is_secure=True) if status == http.HTTPStatus.PERMANENT_REDIRECT else (status, text)
    except (OSError, http.client.HTTPException) as error:
        return 0, repr(error)


def buy(address: str, key: str) -> tuple[int, str]:
    purchase = {"id": key, "product": "rug", "quantity": 1, "country": "DE", "card": "visa"}
    return send(address, SHOP, "POST", "/checkout", json.dumps(purchase))


def write_note(address: str, key: str) -> tuple[int, str]:
    return send(address, NOTES, "PUT", f"/default/{key}", key)


def has_note(address: str, key: str) -> bool:
    return send(address, NOTES, "GET", f"/default/{key}") == (200, key)


class FailedRequest(NamedTuple):
    address: str
    key: str
    # These times are on the monotonic clock.
    began: float
    ended: float


class Customers:
    def __init__(self) -> None:
        # The machines to which a load balancer would send requests.
        self.addresses: list[str] = []
        # The machines that fail the load balancer's check.
        self.unready: set[str] = set()
        self.orders: list[str] = []
        self.notes: list[str] = []
        self.failures: list[str] = []
        self.failed_requests: list[FailedRequest] = []
        self.closed = threading.Event()
        self.threads: list[threading.Thread] = []

    def start(self, visit: Callable[[str, str], tuple[int, str]], acknowledged: list[str]) -> None:
        def repeat() -> None:
            while not self.closed.wait(0.1):
                ready = [address for address in self.addresses if address not in self.unready]
                if not ready:
                    continue

                address, key = random.choice(ready), str(uuid.uuid4())
                began = time.monotonic()
                status, text = visit(address, key)
                if 200 <= status < 300:
                    acknowledged.append(key)
                else:
                    self.failed_requests.append(FailedRequest(address, key, began, time.monotonic()))
                    self.failures.append(f"{time.strftime('%X')} {visit.__name__} at {address}: {status} {text}")

        self.threads.append(threading.Thread(target=repeat, daemon=True))
        self.threads[-1].start()

    def check_readiness(self) -> None:
        """Asks each machine for /ready once a second, as a load balancer does."""

        def repeat() -> None:
            while not self.closed.wait(1):
                statuses = {each: send(f"{each}:9464", each, "GET", "/ready")[0] for each in list(self.addresses)}
                self.unready = {address for address, status in statuses.items() if status != 200}

        threading.Thread(target=repeat, daemon=True).start()

    def stop(self) -> None:
        self.closed.set()
        for thread in self.threads:
            thread.join()

    def lost_writes(self, address: str) -> list[str]:
        def has_order(address: str, key: str) -> bool:
            return '"paid"' in send(address, SHOP, "GET", f"/orders/{key}")[1]

        # The customers may still add to these lists.
        checks = [(has_order, key) for key in list(self.orders)] + [(has_note, key) for key in list(self.notes)]
        with ThreadPoolExecutor(16) as pool:
            found = pool.map(lambda check: check[0](address, check[1]), checks)
            return [key for (_, key), is_found in zip(checks, found, strict=True) if not is_found]
