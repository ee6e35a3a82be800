"""Runs pgbench and parses its output."""

from __future__ import annotations

import dataclasses
import os
import pathlib
import re
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING

from tests.harness.comparison import Table
from tests.harness.servers import System

if TYPE_CHECKING:
    import psycopg

COMMITS = 2000


@dataclasses.dataclass
class Result:
    tps: float
    cpu_us: float  # of all server processes, per transaction


def _run(system: System, *arguments: str, port: int | None = None, database: str = "postgres") -> str:
    connection = ["-h", "127.0.0.1", "-p", str(port or system.sql_port()), "-U", "postgres"]
    command = ["pgbench", *connection, *arguments, database]
    environment = {**os.environ, "PGOPTIONS": ""}

    done = subprocess.run(command, capture_output=True, text=True, env=environment)
    if done.returncode != 0:
        raise SystemExit(f"{system.name}: {' '.join(command)} failed:\n{done.stderr[-2000:]}")
    return done.stdout


def _number(pattern: str, text: str, default: float | None = None) -> float:
    if match := re.search(pattern, text):
        return float(match.group(1))
    if default is None:
        raise SystemExit(f"pgbench did not print {pattern!r}:\n{text}")
    return default


def _client_flags(clients: int) -> list[str]:
    return ["-c", str(clients), "-j", str(min(clients, 2))]


def _script_flags(folder: str, workload: str | Mapping[str, int], scale: int) -> list[str]:
    """Returns the flags that select `workload`, whose scripts it writes to `folder`."""
    if isinstance(workload, str):
        return ["-b", workload]

    flags = ["-s", str(scale)]
    for number, (text, weight) in enumerate(workload.items()):
        path = pathlib.Path(folder, f"{number}.sql")
        path.write_text(text.rstrip(";\n") + ";\n")
        flags += ["-f", f"{path}@{weight}"]
    return flags


def initialise(system: System, scale: int, database: str = "postgres") -> float:
    """Creates and fills pgbench's tables. Returns the elapsed seconds."""
    started = time.monotonic()
    _run(system, "-i", "-q", "-s", str(scale), database=database)
    return time.monotonic() - started


def run(
    system: System,
    workload: str | Mapping[str, int],
    mode: str,
    clients: int,
    seconds: int,
    scale: int = 1,
    flags: Sequence[str] = (),
    port: int | None = None,
    database: str = "postgres",
) -> Result:
    """`workload` is the name of a built-in script, or a dict of script texts to weights.

    Scripts read `scale` as `:scale`.
    """
    before = system.cpu_seconds()
    with tempfile.TemporaryDirectory() as folder:
        scripts = _script_flags(folder, workload, scale)
        arguments = ["-n", *scripts, *flags, "-M", mode, *_client_flags(clients), "-T", str(seconds)]
        out = _run(system, *arguments, port=port, database=database)
    cpu = system.cpu_seconds() - before

    failed = _number(r"number of failed transactions: (\d+)", out, 0)
    if failed:
        raise SystemExit(f"{system.name}: {failed:.0f} transactions failed in {workload}")

    transactions = _number(r"number of transactions actually processed: (\d+)", out)
    tps = _number(r"tps = ([\d.]+) \(without initial connection time\)", out)
    return Result(tps=tps, cpu_us=cpu * 1e6 / transactions)


def repeat(system: System, script: str, mode: str, transactions: int) -> None:
    """Runs a built-in script so many times on one connection, always with the same random numbers."""
    _run(system, "-n", "-b", script, "-M", mode, "-t", str(transactions), "--random-seed=1")


def connection_seconds(system: System, clients: int) -> float:
    """How long pgbench needs to connect so many clients."""
    out = _run(system, "-n", "-S", *_client_flags(clients), "-t", "1")
    return _number(r"initial connection time = ([\d.]+) ms", out) / 1000


def compare(
    systems: list[System],
    table: Table,
    name: str,
    limit: float | None,
    rounds: int,
    measure: Callable[[System], Result],
) -> None:
    """Calls `measure(system)` for the systems in alternating rounds, and adds the results to `table` as one line."""
    runs: dict[str, list[Result]] = {system.name: [] for system in systems}
    for system in systems * rounds:
        runs[system.name].append(measure(system))

    cpu = " : ".join(f"{statistics.median(run.cpu_us for run in results):.0f}" for results in runs.values())
    tps = {system: [run.tps for run in results] for system, results in runs.items()}
    table.line(name, limit, tps, note=f"  CPU µs {cpu}")


def execute(system: System, *statements: str) -> None:
    psql = ["psql", "-h", "127.0.0.1", "-p", str(system.sql_port()), "-U", "postgres", "-qc"]
    for statement in statements:
        subprocess.run([*psql, statement], check=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def connect(system: System) -> psycopg.Connection:
    """A session in autocommit."""
    import psycopg

    return psycopg.connect(
        host="127.0.0.1", port=system.sql_port(), user="postgres", autocommit=True, prepare_threshold=None
    )


def latency_ms(system: System, *statements: str, **numbers: tuple[int, int]) -> float:
    """The median latency of `statements` on one connection, from pgbench's transaction log.

    `numbers` maps pgbench variables to the ranges from which they are drawn.
    """
    lines = [f"\\set {name} random({first}, {last})\n" for name, (first, last) in numbers.items()]
    lines += [f"{statement};\n" for statement in statements]

    with tempfile.TemporaryDirectory() as folder:
        script = pathlib.Path(folder, "script.sql")
        script.write_text("".join(lines))

        log_flags = ["-l", f"--log-prefix={folder}/log"]
        _run(system, "-n", "-f", str(script), "-M", "prepared", "-c", "1", "-t", str(COMMITS), *log_flags)

        [log] = pathlib.Path(folder).glob("log*")
        latencies_us = [int(line.split()[2]) for line in log.read_text().splitlines()]
    return statistics.median(latencies_us) / 1000
