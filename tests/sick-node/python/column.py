"""What the columns in Python share. ../README.md says what a column does and prints."""

import itertools
import os
import threading
import time
from collections.abc import Callable, Iterator
from urllib.parse import urlsplit

NAME = os.environ["NAME"]
ENDPOINTS = os.environ["ENDPOINTS"].split(",")
HOST, PORT = urlsplit(ENDPOINTS[0]).hostname or "", urlsplit(ENDPOINTS[0]).port or 0

TIMEOUT_SECONDS = 10
LEASE_SECONDS = 10
RENEWAL_SECONDS = 3
INTERVAL_SECONDS = 0.5


def report(line: str) -> None:
    # One write for each line, since many threads report.
    os.write(1, (line.replace("\n", " ")[:500] + "\n").encode())


def in_background(function: Callable[..., object], *arguments: object) -> None:
    threading.Thread(target=function, args=arguments, daemon=True).start()


def rounds(seconds: float) -> Iterator[int]:
    """Counts at each multiple of these seconds on the clock, and does not make up for rounds that took too long."""
    for number in itertools.count():
        time.sleep(seconds - time.time() % seconds)
        yield number


def call(label: str, request: Callable[..., object], *arguments: object) -> None:
    report(f"call {label}")
    try:
        request(*arguments)
        report(f"ok {label}")
    except Exception as error:
        report(f"failed {label} {error!r}")


def keep_lease(renew: Callable[[], int]) -> None:
    """The loop of an application whose library renews only on request. `renew` returns the new time to live."""
    is_lost = threading.Event()

    def renew_and_check() -> None:
        if renew() <= 0:
            is_lost.set()

    for number in rounds(RENEWAL_SECONDS):
        call(f"#renew-{number}", renew_and_check)
        if is_lost.is_set():
            return report("lost the lease has expired")


def write_and_read(write: Callable[[str], object], read: Callable[[], object]) -> None:
    for number in rounds(INTERVAL_SECONDS):
        in_background(call, f"#write-{number}", write, str(number))
        in_background(call, f"#read-{number}", read)
