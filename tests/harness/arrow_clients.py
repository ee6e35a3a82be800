"""Python's Arrow clients, in pinned versions, and clusters that serve Flight SQL."""

import os
import subprocess
import sys
import venv
from collections.abc import Iterable
from typing import Self

from tests.harness.duckdb_process import CACHE
from tests.harness.servers import FlareDB, SecuredFlareDB, free_ports

PACKAGES = [
    "adbc-driver-flightsql==1.13.0",
    "adbc-driver-postgresql==1.13.0",
    "duckdb==1.5.5",
    "polars==2.2.0",
    "psycopg[binary]==3.3.11",
    "pyarrow==27.0.0",
]


def restart_with_packages(more: Iterable[str] = ()) -> None:
    """Runs this program again with the cached Python that has PACKAGES and `more`, unless it is that Python."""
    restart_in_environment("arrow", [*PACKAGES, *more])


def restart_in_environment(name: str, packages: Iterable[str]) -> None:
    """Runs this program again in the cached environment `name`, with `packages`, unless it runs there."""
    environment = CACHE / name
    if sys.prefix == str(environment):
        return

    if not (environment / "bin/pip").exists():
        venv.create(environment, with_pip=True)
    python = str(environment / "bin/python")
    subprocess.run([python, "-m", "pip", "install", "--quiet", *packages], check=True)

    os.execv(python, [python, *sys.orig_argv[1:]])


class FlightCluster(FlareDB):
    """A cluster whose nodes serve Flight SQL on the ports in `flight`."""

    def __enter__(self) -> Self:
        self.flight = free_ports(self.count)
        return super().__enter__()

    def advertised(self, n: int) -> list[str]:
        return ["--flight-listen", f"127.0.0.1:{self.flight[n]}"]


class SecuredFlightCluster(FlightCluster, SecuredFlareDB):
    """A cluster with Flight SQL and TLS."""
