"""Variables that give a process a host name for the cluster, or another clock. See machine.c."""

import itertools
import time
from pathlib import Path

from cluster import HOSTS, NAME, WORK, Cluster, kvctl

SHIM = {"LD_PRELOAD": str(WORK / "machine.so")}
_numbers = itertools.count()


def with_name(addresses: int = len(HOSTS)) -> dict[str, str]:
    """`NAME` resolves to this many of `HOSTS`."""
    return SHIM | {"CLUSTER_ADDRESSES": ",".join(HOSTS[:addresses])}


def by_name(url: str, scheme: str = "http") -> str:
    return f"{scheme}://{NAME}:{url.rpartition(':')[2]}"


class NameServers:
    """The resolver for `NAME` and the names below it."""

    def __init__(self, delay: int = 0) -> None:
        self._file = WORK / f"names{next(_numbers)}"
        self._deleted = self._file.with_suffix(".deleted")
        self.variables = with_name(1) | {"LOOKUP_DELAY_FILE": str(self._file), "NAME_DELETED_FILE": str(self._deleted)}
        self.answer_after(delay)

    def answer_after(self, seconds: int) -> None:
        (new := self._file.with_suffix(".new")).write_text(str(seconds))
        new.replace(self._file)

    def fail_after(self, seconds: int) -> None:
        self.answer_after(-seconds)

    def delete_names(self) -> None:
        self._deleted.write_text("1")


class Clock:
    def __init__(self, shift: int = 0) -> None:
        self._file = WORK / f"clock{next(_numbers)}"
        self.variables = SHIM | {"CLOCK_SHIFT_FILE": str(self._file)}
        self.shift(shift)

    def shift(self, seconds: int) -> None:
        (new := self._file.with_suffix(".new")).write_text(str(seconds))
        new.replace(self._file)


class Certificate:
    """The files of a client's certificate."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self._command = ["certificate", "client", name, "--renew", "--directory", cluster.directory]
        self.files: dict[str, Path] = {
            "tls_ca": cluster.directory / "ca.pem",
            "tls_cert": cluster.directory / f"{name}.pem",
            "tls_key": cluster.directory / f"{name}.key",
        }
        self.settings = {setting: str(file) for setting, file in self.files.items()}

    async def issue(self, seconds: int = 86_400) -> float:
        """Writes a new certificate, and returns a time at which it has expired."""
        # kvctl counts in days, so it issues the certificate in the past.
        await kvctl(*self._command, "--days", "1", variables=Clock(seconds - 86_400).variables)
        return time.time() + seconds + 1
