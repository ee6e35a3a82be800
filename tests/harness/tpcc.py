"""Loads and checks a TPC-C database with `flaredb workload`."""

import os
import subprocess
import time

from tests.harness.servers import FlareDB
from tests.harness.systems import gateway_ports

ITEMS, CUSTOMERS = 100_000, 3_000


def workload_command(system, *words, ports=None):
    """`flaredb workload` through `ports`, or all nodes of a system. FLAREDB_WORKLOAD_BIN names another build than the servers' for it."""
    binary = os.environ.get("FLAREDB_WORKLOAD_BIN") or os.environ.get("FLAREDB_BIN") or "target/release/flaredb"
    ports = ports or gateway_ports(system, len(system.sql) if isinstance(system, FlareDB) else 1)
    return [binary, "workload", *map(str, words), "--dsn", ",".join(f"127.0.0.1:{port}" for port in ports)]


def run_verb(system, *words, ports=None):
    done = subprocess.run(workload_command(system, "tpcc", *words, ports=ports), capture_output=True, text=True)
    if done.returncode != 0:
        raise SystemExit(f"{system.name}: workload tpcc {words[0]} failed:\n{done.stdout[-1000:]}{done.stderr[-2000:]}")
    return done.stdout


def load(system, warehouses, options, is_split):
    """Creates and fills the TPC-C tables. Returns the elapsed seconds."""
    began = time.monotonic()
    size = ["--warehouses", warehouses, "--items", ITEMS // options.shrink, "--customers", CUSTOMERS // options.shrink]
    run_verb(system, "init", *size, *["--split"] * is_split)
    return time.monotonic() - began


def check(system, report, name):
    began = time.monotonic()
    done = subprocess.run(workload_command(system, "tpcc", "check"), capture_output=True, text=True)
    report.holds(name, done.returncode == 0, f"checked in {time.monotonic() - began:.1f} s")
    report.details(line for line in (done.stdout + done.stderr).splitlines() if not line.startswith("ok"))
