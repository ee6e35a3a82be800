"""A join from a few sessions and from thousands, on one node. Then what the node takes while those sessions are idle.

    ./dev bench sessions [--sessions 5000] [--baseline BINARY]

The rates come from pgbench's progress reports, because its total includes the first statement of each session.
"""

import argparse
import pathlib
import re
import resource
import signal
import statistics
import subprocess
import sys
import tempfile
import time

from tests.harness import pgbench, systems
from tests.harness.arguments import positive
from tests.harness.report import Report
from tests.harness.servers import READY_SECONDS, FlareDB

FEW_SESSIONS = 16
JOIN = """\\set aid random(1, 100000)
SELECT abalance, bbalance FROM pgbench_accounts JOIN pgbench_branches USING (bid) WHERE aid = :aid;
"""
# The limit and the aim of the rate with many sessions ÷ that with few.
KEPT_SPEED = (0.5, 1)
# The limit and the aim of an idle node's CPU time, in percent of one core.
IDLE_PERCENT = (1, 0.2)
IDLE_SECONDS = 20


def pgbench_command(node: FlareDB, script: str, sessions: int, *flags: str) -> list[str]:
    path = node.folder / "script.sql"
    path.write_text(script)
    command = ["pgbench", "-h", "127.0.0.1", "-p", str(node.sql_port()), "-U", "postgres", "-n", "-M", "prepared"]
    return [*command, "-f", str(path), "-c", str(sessions), "-j", "2", *flags, "postgres"]


def rate(node: FlareDB, sessions: int, seconds: int) -> float:
    """Returns the median of the statements in each second of the run's second half."""
    command = pgbench_command(node, JOIN, sessions, "-T", str(seconds), "-P", "1")
    done = subprocess.run(command, capture_output=True, text=True)
    rates = [float(tps) for tps in re.findall(r"^progress: .* s, ([\d.]+) tps", done.stderr, re.M)]
    if done.returncode != 0 or not rates:
        raise SystemExit(f"{node.name}: pgbench failed:\n{done.stderr[-2000:]}")
    return statistics.median(rates[len(rates) // 2 :])


def wait_until_idle(node: FlareDB, sessions: int) -> None:
    count = (
        "SELECT count(*) FROM pg_stat_activity WHERE state = 'idle' AND application_name = 'pgbench' AND query <> ''"
    )
    deadline = time.monotonic() + READY_SECONDS
    with pgbench.connect(node) as session:
        while session.execute(count).fetchall() != [(sessions,)]:
            if time.monotonic() > deadline:
                raise SystemExit(f"{node.name}: {sessions} sessions are not idle after {READY_SECONDS} s")
            time.sleep(0.5)
    # Sessions give their threads back within this time.
    time.sleep(2)


def idle_percent(node: FlareDB, sessions: int) -> float:
    with subprocess.Popen(
        pgbench_command(node, JOIN + "\\sleep 1000 s\n", sessions), stderr=subprocess.DEVNULL
    ) as clients:
        try:
            wait_until_idle(node, sessions)
            before = node.cpu_seconds()
            time.sleep(IDLE_SECONDS)
            return 100 * (node.cpu_seconds() - before) / IDLE_SECONDS
        finally:
            clients.kill()


def measure(node: FlareDB, options: argparse.Namespace, report: Report) -> None:
    pgbench.initialise(node, 1)
    few, many = rate(node, FEW_SESSIONS, options.seconds), rate(node, options.sessions, 2 * options.seconds)

    report.head(node.name)
    name = f"joins a second of {options.sessions:,} sessions ÷ of {FEW_SESSIONS}"
    report.at_least(name, many / few, *KEPT_SPEED, note=f"{many:,.0f} : {few:,.0f}")
    report.at_most("CPU while they are idle, % of a core", idle_percent(node, options.sessions), *IDLE_PERCENT)


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="./dev bench sessions", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--sessions", type=positive, default=5000)
    parser.add_argument("--seconds", type=positive, default=8, help="with few sessions; many get twice as long")
    parser.add_argument("--baseline", metavar="BINARY", help="another build, to which no limit applies")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()

    resource.setrlimit(resource.RLIMIT_NOFILE, 2 * resource.getrlimit(resource.RLIMIT_NOFILE)[1:])
    # SIGTERM unwinds the stack as Ctrl-C does, so that servers are stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    # The sessions of one measurement may still be closing when the next one connects.
    flags = ["--max-connections", str(2 * options.sessions + 100)]

    report = Report()
    with tempfile.TemporaryDirectory(dir=options.dir) as folder:
        with systems.flaredb(pathlib.Path(folder, "flaredb"), 1, flags) as node:
            measure(node, options, report)
        if options.baseline:
            with systems.flaredb(pathlib.Path(folder, "baseline"), 1, flags, "baseline", options.baseline) as node:
                measure(node, options, Report())
    report.end()


if __name__ == "__main__":
    main()
