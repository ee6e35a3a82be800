"""Runs pgbench and parses its output."""

import dataclasses
import os
import pathlib
import re
import statistics
import subprocess
import tempfile
import time

COMMITS = 2000


@dataclasses.dataclass
class Result:
    tps: float
    cpu_us: float  # of all server processes, per transaction


def _run(system, *arguments, port=None):
    command = [
        "pgbench",
        "-h",
        "127.0.0.1",
        "-p",
        str(port or system.sql_port()),
        "-U",
        "postgres",
        *arguments,
        "postgres",
    ]
    environment = {**os.environ, "PGOPTIONS": ""}
    done = subprocess.run(command, capture_output=True, text=True, env=environment)
    if done.returncode != 0:
        raise SystemExit(f"{system.name}: {' '.join(command)} failed:\n{done.stderr[-2000:]}")
    return done.stdout


def _number(pattern, text, default=None):
    found = re.search(pattern, text)
    if found is None and default is None:
        raise SystemExit(f"pgbench did not print {pattern!r}:\n{text}")
    return float(found.group(1)) if found else default


def initialise(system, scale):
    started = time.monotonic()
    _run(system, "-i", "-q", "-s", str(scale))
    return time.monotonic() - started


def run(system, workload, mode, clients, seconds, scale=1, flags=(), port=None):
    """`workload` is the name of a built-in script, or a dict of script texts to weights. Scripts read `scale` as `:scale`."""
    before = system.cpu_seconds()
    with tempfile.TemporaryDirectory() as folder:
        scripts = ["-b", workload] if isinstance(workload, str) else ["-s", str(scale)]
        for at, (text, weight) in enumerate({}.items() if isinstance(workload, str) else workload.items()):
            path = pathlib.Path(folder, f"{at}.sql")
            path.write_text(text.rstrip(";\n") + ";\n")
            scripts += ["-f", f"{path}@{weight}"]
        out = _run(
            system,
            "-n",
            *scripts,
            *flags,
            "-M",
            mode,
            "-c",
            str(clients),
            "-j",
            str(min(clients, 2)),
            "-T",
            str(seconds),
            port=port,
        )
    cpu = system.cpu_seconds() - before
    transactions = _number(r"number of transactions actually processed: (\d+)", out)
    failed = _number(r"number of failed transactions: (\d+)", out, 0)
    if failed:
        raise SystemExit(f"{system.name}: {failed:.0f} transactions failed in {workload}")
    return Result(
        tps=_number(r"tps = ([\d.]+) \(without initial connection time\)", out),
        cpu_us=cpu * 1e6 / transactions,
    )


def connection_seconds(system, clients):
    """How long pgbench needs to connect so many clients."""
    out = _run(system, "-n", "-S", "-c", str(clients), "-j", str(min(clients, 2)), "-t", "1")
    return _number(r"initial connection time = ([\d.]+) ms", out) / 1000


def compare(systems, table, name, limit, rounds, measure):
    """Calls `measure(system)` for the systems in alternating rounds, and adds the results to `table` as one line."""
    runs = {system.name: [] for system in systems}
    for system in systems * rounds:
        runs[system.name].append(measure(system))
    cpu = " : ".join(f"{statistics.median(run.cpu_us for run in results):.0f}" for results in runs.values())
    table.line(
        name, limit, {system: [run.tps for run in results] for system, results in runs.items()}, note=f"  CPU µs {cpu}"
    )


def execute(system, *statements):
    psql = ["psql", "-h", "127.0.0.1", "-p", str(system.sql_port()), "-U", "postgres", "-qc"]
    for statement in statements:
        subprocess.run([*psql, statement], check=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def connect(system):
    """A session in autocommit."""
    import psycopg

    return psycopg.connect(
        host="127.0.0.1", port=system.sql_port(), user="postgres", autocommit=True, prepare_threshold=None
    )


def latency_ms(system, *statements, **numbers):
    """The median latency of `statements` on one connection, from pgbench's transaction log.

    `numbers` maps pgbench variables to the ranges from which they are drawn.
    """
    with tempfile.TemporaryDirectory() as folder:
        script = os.path.join(folder, "script.sql")
        with open(script, "w") as file:
            drawn = (f"\\set {name} random({first}, {last})" for name, (first, last) in numbers.items())
            file.write("\n".join([*drawn, *(f"{statement};" for statement in statements), ""]))
        prefix = os.path.join(folder, "log")
        _run(
            system, "-n", "-f", script, "-M", "prepared", "-c", "1", "-t", str(COMMITS), "-l", f"--log-prefix={prefix}"
        )
        [name] = [name for name in os.listdir(folder) if name.startswith("log")]
        with open(os.path.join(folder, name)) as log:
            return statistics.median(int(line.split()[2]) for line in log) / 1000
