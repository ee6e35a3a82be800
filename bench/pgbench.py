"""pgbench on FlareDB and on PostgreSQL with two synchronous standbys, in alternating rounds on one machine.

    ./dev bench pgbench [--scale 10] [--seconds 3] [--rounds 5] [--clients 1,8,32] [--mode prepared] [--only NAME,…]
        [--baseline BINARY] [--encryption]

FlareDB runs with default placement: PD places the leaders, and clients connect to the first node. The column `pinned`
is a second cluster, whose first node leads all regions. Prints medians, FlareDB's speed as a multiple of PostgreSQL's,
and the servers' CPU time per transaction. Fails when a speed is below its limit.

With --encryption, only the workloads run: on a cluster with a key, compared with one that has none.
"""

import argparse
import contextlib
import pathlib
import statistics
import tempfile
import time

from bench import hardware_latency, large_table
from tests.harness import pgbench
from tests.harness.comparison import Table
from tests.harness.encryption import EncryptedFlareDB
from tests.harness.servers import FlareDB, Postgres

AID = "\\set aid random(1, 100000 * :scale - 100)\n"
ID = "\\set id random(1, 9000000000000000) * 100\n"
HUNDRED = ", ".join(f"(:id::bigint + {n}, {n}, 'some text')" for n in range(100))
# For each workload: the script, the limit, and fixed client counts (None follows --clients).
WORKLOADS = {
    "tpcb-like": ("tpcb-like", 0.6, None),
    "simple-update": ("simple-update", None, [8]),
    "update-one": ({AID + "UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = :aid": 1}, 0.8, None),
    "insert-one": ({ID + "INSERT INTO bench_inserts VALUES (:id, 1, 'some text')": 1}, 0.8, None),
    "insert-100": ({ID + f"INSERT INTO bench_inserts VALUES {HUNDRED}": 1}, None, [8]),
    "select-only": ("select-only", 0.9, None),
    "range-100": (
        {AID + "\\set end :aid + 99\nSELECT aid, abalance FROM pgbench_accounts WHERE aid BETWEEN :aid AND :end": 1},
        None,
        [8],
    ),
}
SECTIONS = [*WORKLOADS, "planning", "latency", "large"]
# Seconds of load before the first measurement. Caches fill, and PD moves the leaders.
WARM_UP = 10
# The share of its speed that each workload must keep with a key.
ENCRYPTED_LIMIT = 0.9


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev bench pgbench", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--scale", type=int, default=10)
    parser.add_argument("--seconds", type=int, default=3)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--clients", type=lambda text: [int(count) for count in text.split(",")], default=[1, 8, 32])
    parser.add_argument("--mode", default="prepared", choices=["simple", "extended", "prepared"])
    parser.add_argument("--only", type=lambda text: text.split(","), default=SECTIONS, help=", ".join(SECTIONS))
    parser.add_argument("--rows", type=int, default=1_000_000, help="rows of the large table")
    parser.add_argument(
        "--baseline", help="the binary of another build of FlareDB, which takes the place of the pinned cluster"
    )
    parser.add_argument("--encryption", action="store_true", help="compares FlareDB with a key and without")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()
    if unknown := set(options.only) - set(SECTIONS):
        parser.error(f"no such section: {', '.join(sorted(unknown))}")
    if options.encryption:
        options.only = [name for name in options.only if name in WORKLOADS]
    return options


def choose_systems(folder, options):
    """The first system is measured against the second."""
    if options.encryption:
        # Both are pinned, so that their leaders lie alike.
        return [EncryptedFlareDB(folder / "encrypted", name="encrypted"), FlareDB(folder / "plain", name="plain")]

    third = FlareDB(
        folder / "third",
        pinned=not options.baseline,
        name="baseline" if options.baseline else "pinned",
        binary=options.baseline,
    )
    return [FlareDB(folder / "flaredb", pinned=False), Postgres(folder / "postgres"), third]


def main():
    options = arguments()
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(
            stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-bench-", dir=options.dir))
        )
        folder.chmod(0o755)
        systems = [stack.enter_context(system) for system in choose_systems(folder, options)]
        for system in systems:
            pgbench.initialise(system, options.scale)
            pgbench.execute(system, "CREATE TABLE bench_inserts (id bigint PRIMARY KEY, n int, body text)", "ANALYZE")
        table = Table(systems)
        if "planning" in options.only:
            planning(systems)
        for system in systems:
            pgbench.run(system, "tpcb-like", options.mode, 8, WARM_UP)
        table.head(f"tps, median of {options.rounds} × {options.seconds} s")
        for name in (name for name in WORKLOADS if name in options.only):
            compare(systems, table, name, options)
        if "latency" in options.only:
            latency(systems, folder)
            if systems[-1].pinned:
                two_regions(systems[-1])
        if "large" in options.only:
            large_table.compare(systems, table, options.rows, options.rounds)
    table.end()


def compare(systems, table, name, options):
    script, limit, own_clients = WORKLOADS[name]
    if options.encryption:
        limit = ENCRYPTED_LIMIT
    for clients in own_clients or options.clients:

        def measure(system):
            return pgbench.run(system, script, options.mode, clients, options.seconds, options.scale)

        pgbench.compare(
            systems, table, f"{name}, {clients} client{'s' * (clients > 1)}", limit, options.rounds, measure
        )


def planning(systems):
    """A join of five tables, by EXPLAIN. Each statement has another text, so that no cached plan is found."""
    print("\nEXPLAIN of a 5-way join (median of 200), with its round trip")
    joins = "pgbench_accounts a JOIN pgbench_branches b ON b.bid = a.bid JOIN pgbench_tellers t ON t.bid = b.bid"
    joins += " JOIN pgbench_history h ON h.tid = t.tid JOIN pgbench_accounts o ON o.aid = h.aid"
    with contextlib.ExitStack() as stack:
        sessions = {system.name: (stack.enter_context(pgbench.connect(system)), []) for system in systems}
        for first in range(0, 200, 40):
            for session, times in sessions.values():
                for number in range(first, first + 40):
                    began = time.monotonic()
                    session.execute(
                        f"EXPLAIN SELECT a.aid AS c{number}, t.tbalance, o.abalance FROM {joins} WHERE h.delta > {number}"
                    )
                    times.append(time.monotonic() - began)
    for name, (_, times) in sessions.items():
        print(f"  {name:<10} {statistics.median(times) * 1000:9.3f} ms", flush=True)


def latency(systems, folder):
    sync, trip = hardware_latency.fdatasync_ms(folder), hardware_latency.round_trip_ms()
    print("\none-row commit of a single connection (median), -M prepared")
    print(
        f"  floor      {sync + trip:9.3f} ms = fdatasync while three processes sync {sync:.3f} + loopback round trip {trip:.3f}"
    )
    for system in systems:
        pgbench.execute(
            system,
            "DROP TABLE IF EXISTS bench_commit",
            "CREATE TABLE bench_commit (id int PRIMARY KEY, n int)",
            "INSERT INTO bench_commit VALUES (1, 0)",
        )
        took = pgbench.latency_ms(system, "UPDATE bench_commit SET n = n + 1 WHERE id = :one", one=(1, 1))
        print(f"  {system.name:<10} {took:9.3f} ms = {took / (sync + trip):.2f} × the floor", flush=True)


def two_regions(flaredb):
    """The latency of a two-row transaction: in one region, in two regions of one store, in regions of two stores, and
    in one remote region.
    """
    pgbench.execute(
        flaredb,
        "DROP TABLE IF EXISTS bench_pair",
        "CREATE TABLE bench_pair (id int PRIMARY KEY, n int)",
        "INSERT INTO bench_pair SELECT id, 0 FROM generate_series(1, 20000) AS id",
        "ALTER TABLE bench_pair SPLIT AT VALUES (10001)",
    )
    updates = [f"UPDATE bench_pair SET n = n + 1 WHERE id = :{id}" for id in ("a", "b")]

    def took(second):
        return pgbench.latency_ms(flaredb, "BEGIN", *updates, "COMMIT", a=(1, 5000), b=second)

    regions = flaredb.ctl("region", "list", "--table", "bench_pair")
    print("\ntwo rows updated in one transaction of a single connection (median), -M prepared")
    one, beside = took((5001, 10000)), took((10001, 20000))
    flaredb.ctl("region", "transfer-leader", str(regions[-1]["id"]), str(flaredb.store(1)))
    apart = took((10001, 20000))
    away = pgbench.latency_ms(flaredb, "BEGIN", *updates, "COMMIT", a=(10001, 15000), b=(15001, 20000))
    print(f"  one region                  {one:9.3f} ms")
    print(f"  two regions, one store      {beside:9.3f} ms = {beside / one:.2f} × one region")
    print(f"  two regions, two stores     {apart:9.3f} ms = {apart / one:.2f} × one region")
    print(f"  one region, another store   {away:9.3f} ms", flush=True)


if __name__ == "__main__":
    main()
