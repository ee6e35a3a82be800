"""pgbench's `tpcb-like` through `flaredb proxy`, divided by the same through HAProxy.

    ./dev bench proxy [--clients 9] [--seconds 10] [--rounds 3]

Both stand in front of one cluster of three nodes, and take turns. HAProxy has the book's settings. Each runs once with
sessions that stay where they were put, and once with `flaredb.session_relay`, under which they follow their leader.
"""

import argparse
import collections
import pathlib
import statistics
import tempfile

from tests.harness import balancers, pgbench, systems
from tests.harness.arguments import positive
from tests.harness.proxy import Proxy
from tests.harness.report import Report
from tests.harness.servers import FlareDB

LIMIT = 0.8
# For sessions that follow their leader.
AIM = 1.3


def measure(cluster: FlareDB, ports: dict[str, int], options: argparse.Namespace) -> dict[tuple[str, str], float]:
    """Returns the median transactions a second, by the name of the port and the value of the relay's setting."""

    def run(name: str, relay: str) -> float:
        pgbench.execute(cluster, f"ALTER DATABASE postgres SET flaredb.session_relay = {relay}")
        return pgbench.run(cluster, "tpcb-like", "prepared", options.clients, options.seconds, port=ports[name]).tps

    # Fills the caches, and lets PD choose a leader for the database.
    run("HAProxy", "on")

    turns = [(name, relay) for relay in ("off", "on") for name in ports]
    rates = collections.defaultdict(list)
    for _ in range(options.rounds):
        for turn in turns:
            rates[turn].append(run(*turn))
        print(", ".join(f"{name}, relay {relay}: {rates[name, relay][-1]:.0f}" for name, relay in turns), flush=True)

        # The order alternates, so that a drift of the machine's speed cancels out.
        turns.reverse()
    return {turn: statistics.median(runs) for turn, runs in rates.items()}


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="./dev bench proxy", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--scale", type=positive, default=10)
    parser.add_argument("--clients", type=positive, default=9)
    parser.add_argument("--seconds", type=positive, default=10, help="of each turn")
    parser.add_argument("--rounds", type=positive, default=3)
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()

    with (
        tempfile.TemporaryDirectory(prefix="flaredb-proxy-", dir=options.dir) as folder,
        systems.logs_on_failure(pathlib.Path(folder)),
        systems.flaredb(pathlib.Path(folder, "flaredb"), 3, balancers.NODE_FLAGS) as cluster,
        Proxy(cluster) as proxy,
        balancers.HAProxy(pathlib.Path(folder, "haproxy"), zip(cluster.sql, cluster.http)) as haproxy,
    ):
        pgbench.initialise(cluster, options.scale)
        tps = measure(cluster, {"HAProxy": haproxy.port, "proxy": proxy.port}, options)

    report = Report()
    baseline = tps["HAProxy", "off"]
    report.head(f"tpcb-like ÷ the {baseline:.0f} transactions a second through HAProxy")
    report.at_least("through the proxy", tps["proxy", "off"] / baseline, LIMIT, "")
    report.at_least("through the proxy, following the leader", tps["proxy", "on"] / baseline, LIMIT, AIM)
    report.line("through HAProxy, relayed to the leader", tps["HAProxy", "on"] / baseline)
    report.end()


if __name__ == "__main__":
    main()
