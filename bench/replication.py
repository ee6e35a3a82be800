"""Logical replication beside PostgreSQL: changes a second as publisher and as subscriber, the cost to pgbench, and a
large transaction.

    ./dev bench replication [--only publisher,subscriber,cost,large] [--rounds 3] [--changes 100000] [--baseline BINARY]

Publishers and subscribers work off a backlog, so that no writer competes for the cores. There are two backlogs:
pgbench's transactions of four changes each, and UPDATEs of 1,000 rows. Both subscribers read the same changes from a
third PostgreSQL. `cost` runs pgbench alternately with and without a streaming slot and a backup schedule. With
`--baseline`, it also compares a cluster that has neither with another build. Fails when a figure misses its limit.
"""

import argparse
import contextlib
import json
import pathlib
import statistics
import subprocess
import tempfile
import time

from tests.harness import pgbench
from tests.harness.checks import wait_for
from tests.harness.comparison import Table
from tests.harness.report import Report
from tests.harness.servers import FlareDB, Postgres

SECTIONS = ["publisher", "subscriber", "cost", "large"]
SCALE, CLIENTS = 4, 8
SPEED_AT_LEAST = 0.5
PATIENCE_SECONDS = 600
# Seconds of load before the first measurement of pgbench. Caches fill, and PD moves the leaders.
WARM_UP = 10
ROWS_OF_AN_UPDATE = 1000


def where(system):
    return ["-h", "127.0.0.1", "-p", str(system.sql_port()), "-U", "postgres"]


def value(system, query):
    with pgbench.connect(system) as session:
        return session.execute(query).fetchone()[0]


def small_transactions(system, changes):
    command = [
        "pgbench",
        *where(system),
        "-n",
        "-M",
        "prepared",
        "-c",
        str(CLIENTS),
        "-t",
        str(changes // (4 * CLIENTS)),
        "postgres",
    ]
    subprocess.run(command, check=True, capture_output=True)


def large_updates(system, changes):
    with pgbench.connect(system) as session:
        for done in range(0, changes, ROWS_OF_AN_UPDATE):
            first = done % (SCALE * 100_000)
            session.execute(
                f"UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid > {first} AND aid <= {first + ROWS_OF_AN_UPDATE}"
            )


BACKLOGS = {"pgbench's transactions": small_transactions, "UPDATEs of 1,000 rows": large_updates}


@contextlib.contextmanager
def logical_postgres(folder, standbys):
    with Postgres(folder, standbys) as postgres:
        pgbench.execute(
            postgres, "ALTER SYSTEM SET wal_level = logical", "ALTER SYSTEM SET max_wal_senders = 10", "CHECKPOINT"
        )
        postgres.crash()
        yield postgres


def receiver(system, slot, end=None):
    """The command line of pg_recvlogical, which writes the slot's messages to its output without syncing it."""
    options = [
        "-o",
        "proto_version=1",
        "-o",
        "publication_names=everything",
        "-f",
        "-",
        "-F",
        "0",
        "-s",
        "1",
        "--no-loop",
    ]
    return [
        "pg_recvlogical",
        *where(system),
        "-d",
        "postgres",
        "-S",
        slot,
        "--start",
        *options,
        *(["--endpos", end] if end else []),
    ]


def create_slot(system, name):
    pgbench.execute(system, f"SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')")


def drop_slot(system, name):
    wait_for(
        "the slot is free",
        PATIENCE_SECONDS,
        lambda: not value(system, f"SELECT active FROM pg_replication_slots WHERE slot_name = '{name}'"),
    )
    pgbench.execute(system, f"SELECT pg_drop_replication_slot('{name}')")


def publishers(systems, table, options):
    table.head("publisher, changes a second")
    for system in systems:
        pgbench.execute(system, "CREATE PUBLICATION everything FOR ALL TABLES")
    for name, write in BACKLOGS.items():
        slots, ends, runs = [f"round{n}" for n in range(options.rounds)], {}, {system.name: [] for system in systems}
        for system in systems:
            for slot in slots:
                create_slot(system, slot)
            write(system, options.changes)
            ends[system.name] = value(system, "SELECT pg_current_wal_lsn()::text")
        for slot in slots:
            for system in systems:
                began = time.monotonic()
                subprocess.run(receiver(system, slot, ends[system.name]), check=True, stdout=subprocess.DEVNULL)
                runs[system.name].append(options.changes / (time.monotonic() - began))
                drop_slot(system, slot)
        table.line(name, SPEED_AT_LEAST, runs)
    for system in systems:
        pgbench.execute(system, "DROP PUBLICATION everything")


def apply_seconds(system, source, marker):
    """Lets a disabled subscription catch up.

    The time counts from its connection, because launchers start workers at intervals.
    """
    name = system.name.lower()
    with pgbench.connect(source) as publisher, pgbench.connect(system) as subscriber:
        is_active = lambda: publisher.execute(
            f"SELECT active FROM pg_replication_slots WHERE slot_name = '{name}'"
        ).fetchone()[0]
        has_marker = lambda: subscriber.execute(f"SELECT 1 FROM markers WHERE id = {marker}").fetchone()
        subscriber.execute(f"ALTER SUBSCRIPTION {name} ENABLE")
        wait_for("the subscriber connects", PATIENCE_SECONDS, is_active, every=0.005)
        _, seconds = wait_for("the subscriber catches up", PATIENCE_SECONDS, has_marker, every=0.01)
        subscriber.execute(f"ALTER SUBSCRIPTION {name} DISABLE")
        wait_for("the subscriber disconnects", PATIENCE_SECONDS, lambda: not is_active())
    return seconds


def subscribers(systems, source, table, options):
    table.head("subscriber, changes a second")
    for system in (source, *systems):
        pgbench.initialise(system, SCALE)
        pgbench.execute(system, "CREATE TABLE markers (id int PRIMARY KEY)")
    pgbench.execute(
        source, "CREATE PUBLICATION everything FOR ALL TABLES", "ALTER ROLE postgres SET synchronous_commit = off"
    )
    connection = f"CONNECTION 'host=127.0.0.1 port={source.sql_port()} user=postgres dbname=postgres'"
    for system in systems:
        pgbench.execute(
            system,
            f"CREATE SUBSCRIPTION {system.name} {connection} PUBLICATION everything WITH (copy_data = false, enabled = false)",
        )
    markers = iter(range(len(BACKLOGS) * options.rounds))
    for name, write in BACKLOGS.items():
        runs = {system.name: [] for system in systems}
        for _ in range(options.rounds):
            write(source, options.changes)
            marker = next(markers)
            pgbench.execute(source, f"INSERT INTO markers VALUES ({marker})")
            for system in systems:
                runs[system.name].append(options.changes / apply_seconds(system, source, marker))
        table.line(name, SPEED_AT_LEAST, runs)
    contents = "SELECT ((SELECT sum(abalance::bigint * aid) FROM pgbench_accounts), (SELECT count(*) FROM pgbench_history))::text"
    for system in systems:
        if value(system, contents) != value(source, contents):
            raise SystemExit(f"{system.name} has other rows than its publisher")
        pgbench.execute(system, f"DROP SUBSCRIPTION {system.name}")


@contextlib.contextmanager
def slot_and_change_log(cluster, place):
    """A publication of all tables with a consumer, and a backup schedule whose first backup is complete."""

    def schedule(*verb):
        return subprocess.run(cluster.command(0, "backup", "schedule", *verb), check=True, capture_output=True).stdout

    pgbench.execute(cluster, "CREATE PUBLICATION everything FOR ALL TABLES")
    create_slot(cluster, "cost")
    schedule("set", "--to", place)
    wait_for("the first backup", PATIENCE_SECONDS, lambda: json.loads(schedule("show"))["restorable_to"], every=0.3)
    with subprocess.Popen(receiver(cluster, "cost"), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as consumer:
        try:
            yield
            if consumer.poll() is not None:
                raise SystemExit("the consumer has stopped")
        finally:
            consumer.kill()
    schedule("remove")
    drop_slot(cluster, "cost")
    pgbench.execute(cluster, "DROP PUBLICATION everything")


def cost(cluster, folder, report, options):
    def tps(system, seconds=options.seconds):
        return pgbench.run(system, "tpcb-like", "prepared", CLIENTS, seconds).tps

    def compare(name, limit, quiet, other):
        """Each figure of `other` was measured between two of `quiet`."""
        share = statistics.median(2 * own / (before + after) for before, own, after in zip(quiet, other, quiet[1:]))
        report.at_least(name, share, limit, "", f"tps {statistics.median(other):.0f} : {statistics.median(quiet):.0f}")

    report.head("share of its speed that pgbench keeps")
    tps(cluster, WARM_UP)
    quiet, busy = [tps(cluster)], []
    for turn in range(options.rounds):
        with slot_and_change_log(cluster, folder / f"place{turn}"):
            busy.append(tps(cluster))
        quiet.append(tps(cluster))
    compare("beside a slot and the change log", 0.85, quiet, busy)
    if not options.baseline:
        return
    with (
        FlareDB(folder / "old", pinned=False, binary=options.baseline) as old,
        FlareDB(folder / "new", pinned=False) as new,
    ):
        for system in (old, new):
            pgbench.initialise(system, SCALE)
            tps(system, WARM_UP)
        figures = [tps((old, new)[turn % 2]) for turn in range(2 * options.rounds + 1)]
    compare("without them, against the baseline", 0.97, figures[::2], figures[1::2])


def large_transaction(folder, report, rows):
    report.head(f"one transaction of {rows:,} rows, --memory 1GiB")
    with FlareDB(folder / "large", ["--memory", "1GiB"], pinned=False) as cluster:
        # The first row keeps the INSERT from being a bulk load.
        create = ["CREATE TABLE events (id int PRIMARY KEY, body text)", "INSERT INTO events VALUES (0, '')"]
        pgbench.execute(cluster, *create, "CREATE PUBLICATION everything FOR ALL TABLES")
        create_slot(cluster, "large")
        began = time.monotonic()
        pgbench.execute(cluster, f"INSERT INTO events SELECT id, 'an event' FROM generate_series(1, {rows}) AS id")
        report.line("seconds to write it", time.monotonic() - began)
        began, end = time.monotonic(), value(cluster, "SELECT pg_current_wal_lsn()::text")
        # pg_recvlogical ends each message with a newline, so each row is a line that ends with its last column.
        with subprocess.Popen(receiver(cluster, "large", end), stdout=subprocess.PIPE) as consumer:
            counted = subprocess.run(
                ["grep", "-ac", "an event$"], stdin=consumer.stdout, capture_output=True, env={"LC_ALL": "C"}
            )
        report.line("seconds to stream it", time.monotonic() - began)
        report.holds("all rows have arrived", int(counted.stdout) == rows, f"{int(counted.stdout):,}")
        report.at_most("the nodes' peak memory, MiB", max(cluster.peak_bytes()) >> 20, 1024)


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev bench replication", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", type=lambda text: text.split(","), default=SECTIONS, help=", ".join(SECTIONS))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--changes", type=int, default=100_000, help="changed rows of each backlog")
    parser.add_argument(
        "--seconds", type=int, default=10, help="of each run of pgbench; the change log is written every 10 s"
    )
    parser.add_argument("--rows", type=int, default=5_000_000, help="of the large transaction")
    parser.add_argument("--baseline", help="the binary of a build without logical replication")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()
    if unknown := set(options.only) - set(SECTIONS):
        parser.error(f"no such section: {', '.join(sorted(unknown))}")
    return options


def main():
    options, report = arguments(), Report()
    with tempfile.TemporaryDirectory(prefix="flaredb-replication-", dir=options.dir) as name:
        folder = pathlib.Path(name)
        folder.chmod(0o755)
        for section in (section for section in ("publisher", "subscriber") if section in options.only):
            with (
                FlareDB(folder / f"{section}-flaredb", pinned=False) as cluster,
                logical_postgres(folder / f"{section}-postgres", 2) as peer,
            ):
                table = Table([cluster, peer])
                if section == "publisher":
                    for system in (cluster, peer):
                        pgbench.initialise(system, SCALE)
                    publishers([cluster, peer], table, options)
                else:
                    with logical_postgres(folder / "source", 0) as source:
                        subscribers([cluster, peer], source, table, options)
                report.missed += [f"{section}: {name}" for name in table.missed]
        if "cost" in options.only:
            with FlareDB(folder / "cost", pinned=False) as cluster:
                pgbench.initialise(cluster, SCALE)
                cost(cluster, folder, report, options)
        if "large" in options.only:
            large_transaction(folder, report, options.rows)
    report.end()


if __name__ == "__main__":
    main()
