"""The actor in Python for the suite in tests/it/project/reports.rs."""

import logging
import sys
from urllib.error import URLError
from urllib.request import urlopen

from componentize_py_types import Err
from wit_world import exports

from weft_sdk.http import Request, Response

logging.basicConfig(level=logging.DEBUG)


class Charges(exports.Charges):
    def charge(self, card: str) -> int:
        if card == "declined":
            raise Err(card)
        raise ValueError(f"no card {card}")  # charge fails here

    def count(self, card: str) -> int:
        raise ValueError(f"no card {card}")  # count fails here


def app(request: Request) -> Response:
    text = request.body.decode()
    if request.path == "/log":
        logging.debug("detail")
        logging.info("routine %s", text)
        logging.getLogger("ledger").warning("unusual")
        logging.error("wrong ledger", extra={"order": 7, "paid": True})
    if request.path == "/print":
        print(text, file=sys.stderr)
    if request.path == "/crash":
        raise ValueError(f"no card {text}")  # the request fails here
    if request.path == "/wait":
        try:
            urlopen(text, timeout=0.2)
        except URLError as error:
            if isinstance(error.reason, TimeoutError):
                return Response("timeout")
    return Response("done")
