"""The CPU time of all servers for one transaction, with clients on all three nodes.

    ./dev bench transactions [tpcc] [regions] [tracker] [proxy] [--baseline BINARY] [--only flaredb]

tpcc      TPC-C with 4 warehouses and 12 terminals
regions   the same in over 30 regions: one for each warehouse and table, and two for its stock
tracker   all short statements of the tracker, equally often, prepared; the layout's training has never seen them
proxy     TPC-C through `flaredb proxy` with sessions that follow their leader, and on PostgreSQL through HAProxy

The systems take turns, and PostgreSQL has two standbys. The CPU time of a proxy does not count.
"""

import argparse
import concurrent.futures
import contextlib
import dataclasses
import json
import pathlib
import signal
import statistics
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence

from bench import application
from tests.harness import balancers, pgbench, systems, tpcc
from tests.harness.arguments import positive
from tests.harness.proxy import Proxy
from tests.harness.report import Report
from tests.harness.servers import FlareDB, System

WAREHOUSES = 4
TERMINALS = 12
TRACKER_SIZE = 50_000
# The limit and the aim of the speed through the proxy ÷ PostgreSQL's.
PROXY_SPEED = (0.7, 1.2)

# Runs the clients of one system for so many seconds, and returns the number of their transactions.
Load = Callable[[int], float]


@dataclasses.dataclass
class Figures:
    tps: float
    cpu_us: float


def medians(rounds: Sequence[Figures]) -> Figures:
    return Figures(statistics.median(one.tps for one in rounds), statistics.median(one.cpu_us for one in rounds))


def tpcc_load(system: System, ports: Sequence[int] | None = None) -> Load:
    def run(seconds: int) -> float:
        flags = ["--sessions", TERMINALS, "--duration", f"{seconds}s", "--output", "json"]
        result = json.loads(tpcc.run_verb(system, "run", *flags, ports=ports))
        if result["errors"]:
            raise SystemExit(f"{system.name}: TPC-C has met errors: {result['errors']}")
        return float(result["completed"])

    return run


def tracker_load(system: System) -> Load:
    sections = application.statements("statements.sql", argparse.Namespace(workload="tracker", only=""))
    scripts = dict.fromkeys(sections.values(), 1)
    flags = ["-D", f"n={TRACKER_SIZE}", f"--max-tries={application.MAX_TRIES}"]

    def run(seconds: int) -> float:
        def run_on(port: int) -> float:
            return pgbench.run(system, scripts, "prepared", 4, seconds, flags=flags, port=port).tps * seconds

        with concurrent.futures.ThreadPoolExecutor(3) as clients:
            return sum(clients.map(run_on, systems.gateway_ports(system, 3)))

    return run


@contextlib.contextmanager
def front_port(system: System) -> Iterator[int]:
    if isinstance(system, FlareDB):
        pgbench.execute(system, "ALTER DATABASE postgres SET flaredb.session_relay = on")
        with Proxy(system) as proxy:
            yield proxy.port
    else:
        with balancers.PlainHAProxy(system.folder.with_name("haproxy"), system.sql_port()) as haproxy:
            yield haproxy.port


def prepare(part: str, system: System, options: argparse.Namespace, stack: contextlib.ExitStack) -> Load:
    if part == "tracker":
        application.load(system, "tracker", TRACKER_SIZE)
        return tracker_load(system)

    is_split = part == "regions" and isinstance(system, FlareDB)
    tpcc.load(system, WAREHOUSES, options, is_split)
    if is_split:
        middles = (f"({warehouse}, {tpcc.ITEMS // options.shrink // 2})" for warehouse in range(1, WAREHOUSES + 1))
        pgbench.execute(system, f"ALTER TABLE tpcc_stock SPLIT AT VALUES {', '.join(middles)}")
    return tpcc_load(system, [stack.enter_context(front_port(system))] if part == "proxy" else None)


def in_turns(loads: dict[System, Load], options: argparse.Namespace) -> dict[str, Figures]:
    """Returns the medians of the rounds, by the name of the system."""
    for load in loads.values():
        load(options.warm_up)

    rounds: dict[str, list[Figures]] = {system.name: [] for system in loads}
    turns = list(loads.items())
    for _ in range(options.rounds):
        for system, load in turns:
            before = system.cpu_seconds()
            count = load(options.seconds)
            rounds[system.name].append(Figures(count / options.seconds, (system.cpu_seconds() - before) * 1e6 / count))
        # The order alternates, so that a drift of the machine's speed cancels out.
        turns.reverse()

    return {name: medians(own) for name, own in rounds.items()}


def measure(part: str, options: argparse.Namespace, report: Report) -> None:
    with contextlib.ExitStack() as stack:
        options.folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(dir=options.dir)))
        # PostgreSQL may run as another user.
        options.folder.chmod(0o755)
        started = stack.enter_context(systems.systems(options, 3))
        for number, binary in enumerate(options.baseline, 1):
            name = f"baseline {number}"
            started.append(stack.enter_context(systems.flaredb(options.folder / name, 3, name=name, binary=binary)))

        figures = in_turns({system: prepare(part, system, options, stack) for system in started}, options)
        assert isinstance(started[0], FlareDB)
        report.head(f"{part}, in {len(started[0].ctl('region', 'list'))} regions")

    for name, own in figures.items():
        report.line(f"{name}: CPU of a transaction, µs", round(own.cpu_us), f"{own.tps:,.0f} a second")

    ours = figures.pop(started[0].name)
    for name, peer in figures.items():
        report.line(f"CPU ÷ {name}'s", ours.cpu_us / peer.cpu_us)
        if (part, name) == ("proxy", "PostgreSQL"):
            report.at_least(f"speed ÷ {name}'s", ours.tps / peer.tps, *PROXY_SPEED)
        else:
            report.line(f"speed ÷ {name}'s", ours.tps / peer.tps)


def argument_parser(name: str, description: str | None) -> argparse.ArgumentParser:
    """Returns a parser with the options that `cores` shares."""
    parser = argparse.ArgumentParser(
        prog=f"./dev bench {name}", description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--baseline", action="append", default=[], metavar="BINARY", help="another build; repeatable")
    parser.add_argument("--seconds", type=positive, default=4, help="of each turn")
    parser.add_argument("--rounds", type=positive, default=4)
    parser.add_argument("--warm-up", type=positive, default=10, help="seconds in which caches fill and leaders move")
    parser.add_argument("--shrink", type=positive, default=1, help="divides TPC-C's items and customers")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    return parser


def main() -> None:
    parts = ["tpcc", "regions", "tracker", "proxy"]
    parser = argument_parser("transactions", __doc__)
    parser.add_argument("parts", nargs="*", metavar="PART")
    parser.add_argument("--only", choices=["flaredb"], help="leaves PostgreSQL out")
    options = parser.parse_args()
    if unknown := set(options.parts) - set(parts):
        parser.error(f"no such part: {', '.join(sorted(unknown))}")

    # SIGTERM unwinds the stack as Ctrl-C does, so that servers are stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    report = Report()
    for part in options.parts or parts:
        measure(part, options, report)
    report.end()


if __name__ == "__main__":
    main()
