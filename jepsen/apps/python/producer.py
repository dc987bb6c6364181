"""What the frameworks in Python have in common. jobs_test.go tells how they talk to the test."""

import faulthandler
import os
import sys
from collections.abc import Callable


def tell(text: str) -> None:
    """Prints a line in one piece, also where a worker has redirected sys.stdout."""
    os.write(1, f"{text}\n".encode())


def produce(add: Callable[[int], None]) -> None:
    """Adds a job for each number of the input."""
    for number in map(int, sys.stdin):
        faulthandler.dump_traceback_later(20)  # tells where a library hangs
        try:
            add(number)
            tell(f"accepted {number}")
        except Exception as error:  # noqa: BLE001 - the libraries fail in many ways
            tell(f"failed {number} {error!r}")
        faulthandler.cancel_dump_traceback_later()
