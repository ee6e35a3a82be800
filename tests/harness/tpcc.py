"""Loads and checks a TPC-C database with `flaredb workload`."""

import argparse
import os
import subprocess
import time
from collections.abc import Sequence

from tests.harness.report import Report
from tests.harness.servers import FlareDB, System
from tests.harness.systems import gateway_ports

ITEMS = 100_000
CUSTOMERS = 3_000


def workload_command(system: System, *words: object, ports: Sequence[int] | None = None) -> list[str]:
    """`flaredb workload` through `ports`, or all nodes of a system.

    FLAREDB_WORKLOAD_BIN names another build than the servers' for it.
    """
    binary = os.environ.get("FLAREDB_WORKLOAD_BIN") or os.environ.get("FLAREDB_BIN") or "target/release/flaredb"
    ports = ports or gateway_ports(system, len(system.sql) if isinstance(system, FlareDB) else 1)
    return [binary, "workload", *map(str, words), "--dsn", ",".join(f"127.0.0.1:{port}" for port in ports)]


def run_verb(system: System, *words: object, ports: Sequence[int] | None = None) -> str:
    done = subprocess.run(workload_command(system, "tpcc", *words, ports=ports), capture_output=True, text=True)
    if done.returncode != 0:
        raise SystemExit(f"{system.name}: workload tpcc {words[0]} failed:\n{done.stdout[-1000:]}{done.stderr[-2000:]}")
    return done.stdout


def load(system: System, warehouses: int, options: argparse.Namespace, is_split: bool) -> float:
    """Creates and fills the TPC-C tables. Returns the elapsed seconds."""
    flags = ["--warehouses", warehouses, "--items", ITEMS // options.shrink, "--customers", CUSTOMERS // options.shrink]
    if is_split:
        flags.append("--split")

    began = time.monotonic()
    run_verb(system, "init", *flags)
    return time.monotonic() - began


def check(system: System, report: Report, name: str) -> None:
    began = time.monotonic()
    done = subprocess.run(workload_command(system, "tpcc", "check"), capture_output=True, text=True)

    report.holds(name, done.returncode == 0, f"checked in {time.monotonic() - began:.1f} s")
    report.details(line for line in (done.stdout + done.stderr).splitlines() if not line.startswith("ok"))
