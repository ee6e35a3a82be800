"""Benchmarks of a cluster under load, compared with PostgreSQL in alternating rounds.

    ./dev bench NAME… [--seconds N] [--only flaredb] [--kinds KIND,…]

    overload    a light session beside 16 heavy ones on one node with 1 GiB, also beside busy loops
    truncates   a node after a large INSERT and 400 TRUNCATEs, also beside busy loops
    clients     throughput with 512 clients ÷ the best with fewer
    queue       the rate of a job queue or a counter with many dead rows ÷ its initial rate, also beside an open
                snapshot
    retention   the rate of a job queue and of TPC-C with a long past ÷ that with a short one
    gateways    clients on all three nodes ÷ PostgreSQL with two standbys
    tpcc        TPC-C through three nodes ÷ PostgreSQL with two standbys, and the latency of each statement

Prints each figure with its limit and its aim. Fails when a limit is missed.
"""

import argparse
import pathlib
import resource
import signal
import sys
import tempfile

from bench.cluster import job_queue, overload, retention, throughput, tpcc
from tests.harness.arguments import positive
from tests.harness.report import Report

# For each benchmark: its function, the default of --seconds, and the values that --kinds accepts.
PARTS = {
    "overload": (overload.overload, 30, overload.KINDS),
    "truncates": (overload.truncates, 60, ()),
    "clients": (throughput.clients, 5, throughput.KINDS),
    "queue": (job_queue.queue, 3, job_queue.KINDS),
    "retention": (retention.retention, 60, retention.KINDS),
    "gateways": (throughput.gateways, 3, throughput.KINDS),
    "tpcc": (tpcc.tpcc, 20, ()),
}


def counts(text):
    return [int(count) for count in text.split(",")]


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev bench", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    kinds = "; ".join(f"{name}: {', '.join(kinds)}" for name, (_, _, kinds) in PARTS.items() if kinds)
    parser.add_argument("parts", nargs="+", choices=PARTS, metavar="NAME")
    parser.add_argument("--seconds", type=positive, help="the duration of one measurement")
    parser.add_argument("--rounds", type=positive, default=3, help="measurements of which the median counts")
    parser.add_argument(
        "--only", choices=["flaredb"], help="leaves PostgreSQL out, and the limits that are ratios to it"
    )
    parser.add_argument("--kinds", type=lambda text: text.split(","), help=kinds)
    parser.add_argument(
        "--busy", type=counts, default=[0, 16], help="overload, truncates: numbers of busy loops [0,16]"
    )
    parser.add_argument("--rows", type=positive, default=500_000, help="overload: rows of the large table")
    parser.add_argument(
        "--jobs", type=positive, default=500_000, help="queue: finished jobs; a counter gets a tenth as many updates"
    )
    parser.add_argument(
        "--snapshot", choices=["without", "with", "both"], default="both", help="queue: an open snapshot"
    )
    parser.add_argument("--scale", type=positive, default=10, help="clients, gateways: pgbench's scale")
    parser.add_argument("--clients", type=positive, default=3, help="gateways: clients of each node")
    parser.add_argument("--warehouses", type=positive, default=4, help="tpcc [4]")
    parser.add_argument("--sessions", type=positive, default=12, help="tpcc: terminals [12]")
    parser.add_argument("--shrink", type=positive, default=1, help="tpcc: divides TPC-C's items and customers")
    parser.add_argument("--split", action="store_true", help="tpcc: a region for each warehouse and table")
    parser.add_argument("--random-node", action="store_true", help="tpcc: each transaction goes through a random node")
    parser.add_argument(
        "--baseline", metavar="BINARY", help="tpcc: another build of FlareDB, which runs in turns with this one"
    )
    parser.add_argument(
        "--warm-up", type=positive, default=10, help="seconds of load in which caches fill and PD moves leaders"
    )
    parser.add_argument("--retention", type=positive, default=3600, help="retention: the longer one, in seconds")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()
    if unknown := set(options.kinds or ()) - {kind for part in options.parts for kind in PARTS[part][2]}:
        parser.error(f"no such kind in {', '.join(options.parts)}: {', '.join(sorted(unknown))}")
    return options


def main():
    options, report = arguments(), Report()
    resource.setrlimit(resource.RLIMIT_NOFILE, 2 * resource.getrlimit(resource.RLIMIT_NOFILE)[1:])
    # SIGTERM unwinds the stack as Ctrl-C does, so that servers and busy loops are stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    for name in options.parts:
        part, seconds, kinds = PARTS[name]
        with tempfile.TemporaryDirectory(prefix="flaredb-cluster-", dir=options.dir) as folder:
            # PostgreSQL may run as another user.
            pathlib.Path(folder).chmod(0o755)
            chosen = [kind for kind in kinds if kind in (options.kinds or kinds)]
            own = {"seconds": options.seconds or seconds, "kinds": chosen, "folder": pathlib.Path(folder)}
            part(argparse.Namespace(**{**vars(options), **own}), report)
    report.end()


if __name__ == "__main__":
    main()
