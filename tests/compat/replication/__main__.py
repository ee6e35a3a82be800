"""Real consumers follow a bank workload by logical replication, while nodes and the consumers are killed and regions
move.

    ./dev compat replication [--consumers postgresql,postgresql-18,debezium,pg_recvlogical,psycopg2] [--changes 200000]
                             [--rounds 12] [--publisher flaredb|postgresql] [--dir FOLDER]

Each round has one fault: kill -9 of the first, second or third node, or of all consumers. A fourth node receives moved
regions. Fails if a consumer ends with other rows than the publisher, a subscriber applies a transaction twice, another
consumer gets something else when a transaction is sent again, or the bank's sum is wrong after a commit.
"""

import argparse
import contextlib
import pathlib
import random
import sys
import tempfile
import threading
import time

import psycopg

from tests.compat.clients.installs import Missing
from tests.compat.replication import bank
from tests.compat.replication.consumers import CONSUMERS
from tests.faults.churn import Changers
from tests.harness import tables
from tests.harness.checks import Checks, wait_for
from tests.harness.servers import FlareDB, Postgres

# How long a consumer may take to connect or to catch up, and the load to get through a round.
PATIENCE_SECONDS = 300
CONFIRM_SECONDS = 30
# The node that each round kills; None means the consumers. Those connect to the first node that answers.
VICTIMS = (0, None, 0, 1, 2)
REGIONS = 8
REGION_CHANGE_PAUSE_SECONDS = 0.5


class FlarePublisher(FlareDB):
    """A cluster whose founding nodes serve the clients."""

    def __init__(self, folder):
        super().__init__(folder, ["--verify-every", "0"], pinned=False)

    def client_ports(self):
        return self.sql[: self.count]

    @contextlib.contextmanager
    def without_node(self, n):
        self.kill(n)
        yield True
        self.restart(n)

    @contextlib.contextmanager
    def changing_regions(self, checks):
        with tables.connect(self, 0) as session:
            tables.cut(session, bank.ACCOUNTS_TABLE, tables.borders(bank.ACCOUNTS, REGIONS))
            tables.cut(session, "transfers", [seat * bank.IDS_OF_A_WRITER for seat in range(1, bank.WRITERS)])
        changers = Changers(self, {self.store(n) for n in (*range(self.count), self.join())})
        chance, stop = random.Random(1), threading.Event()

        def change():
            while not stop.wait(REGION_CHANGE_PAUSE_SECONDS):
                if picked := changers.pick(chance):
                    changers.done[picked[0]] += self.ask(self.count, "region", *picked[2])[0] is not None

        thread = threading.Thread(target=change)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()
        checks.say("       regions: " + ", ".join(f"{count} {kind}s" for kind, count in sorted(changers.done.items())))


class PostgresPublisher(Postgres):
    """PostgreSQL in FlareDB's place, which shows that the checks are fair."""

    def __init__(self, folder):
        super().__init__(folder, standbys=0)

    def __enter__(self):
        super().__enter__()
        self.sql("ALTER SYSTEM SET wal_level = logical")
        self.sql("ALTER SYSTEM SET max_wal_senders = 20")
        self.crash()
        return self

    def client_ports(self):
        return self.ports

    @contextlib.contextmanager
    def without_node(self, _):
        self.crash()
        yield False

    def changing_regions(self, _):
        return contextlib.nullcontext()


PUBLISHERS = {"flaredb": FlarePublisher, "postgresql": PostgresPublisher}


def ask(ports, query):
    """The first value of a query's result, or None while no node answers."""
    with contextlib.suppress(psycopg.OperationalError), bank.connect(ports) as session:
        return session.execute(query).fetchone()[0]


def await_streams(ports, consumers):
    """Waits until every consumer has its initial copy and reads its slot."""
    for consumer in consumers:
        active = f"SELECT count(*) FROM pg_replication_slots WHERE active AND slot_name = '{consumer.slot}'"
        wait_for(
            f"{consumer.name} streams", PATIENCE_SECONDS, lambda: consumer.has_copy() and ask(ports, active), every=0.3
        )


def disturb(publisher, consumers, load, options, checks):
    """Lets the load run round by round, with a fault in the middle of each."""
    ports, share, began = publisher.client_ports(), options.changes / options.rounds, time.monotonic()
    for number in range(options.rounds):
        # Until the consumers stream, the load only trickles. So the first copies are made under load too.
        await_streams(ports, consumers)
        load.allowed = (number + 1) * share
        reach = lambda part: wait_for(
            "the load goes on", PATIENCE_SECONDS, lambda: load.changes >= (number + part) * share, every=0.01
        )
        reach(0.5)
        node = VICTIMS[number % len(VICTIMS)]
        victim = "the consumers" if node is None else f"node {node + 1}"
        checks.say(f"       {time.monotonic() - began:.0f} s, {load.changes:,} changes: killing {victim}")
        if node is None:
            for consumer in consumers:
                consumer.kill()
        else:
            with publisher.without_node(node) as has_others:
                if has_others:
                    reach(1)
                    await_streams(ports, consumers)
            for port in ports:
                wait_for("all nodes serve", PATIENCE_SECONDS, lambda: ask([port], "SELECT true"))
        reach(1)


def follow(publisher, folder, options, checks):
    ports = publisher.client_ports()
    bank.create(ports)
    with contextlib.ExitStack() as stack:
        consumers = [CONSUMERS[name](name, folder / name, options.dir or folder, ports) for name in options.consumers]
        with publisher.changing_regions(checks), bank.Load(ports) as load:
            for consumer in consumers:
                stack.enter_context(consumer)
            disturb(publisher, consumers, load, options, checks)
        end_of_load = ask(ports, "SELECT pg_current_wal_lsn()")
        expected = bank.close(ports)
        checks.say(f"       {load.changes:,} changes in {load.transactions:,} transactions; {options.rounds} faults")
        for consumer in consumers:
            wait_for(f"{consumer.name} gets the last transfer", PATIENCE_SECONDS, consumer.has_last_transfer, every=0.3)
            confirmed = f"SELECT confirmed_flush_lsn >= '{end_of_load}' FROM pg_replication_slots WHERE slot_name = '{consumer.slot}'"
            wait_for(f"{consumer.name} confirms the load", CONFIRM_SECONDS, lambda: ask(ports, confirmed), every=0.3)
            consumer.replica().compare(consumer.name, expected, checks)


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev compat replication", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--consumers", default=",".join(CONSUMERS), help="separated by commas; they all run at once")
    parser.add_argument("--changes", type=int, default=200_000, help="the number of changed rows")
    parser.add_argument("--rounds", type=int, default=12, help="the number of faults")
    parser.add_argument("--publisher", choices=PUBLISHERS, default="flaredb")
    parser.add_argument(
        "--dir", type=lambda text: pathlib.Path(text).resolve(), help="keeps the installed consumers for the next run"
    )
    options = parser.parse_args()
    options.consumers = options.consumers.split(",")
    if unknown := set(options.consumers) - set(CONSUMERS):
        parser.error(f"no such consumer: {', '.join(sorted(unknown))}")
    return options


def main():
    options, checks = arguments(), Checks()
    with tempfile.TemporaryDirectory(prefix="flaredb-replication-") as name:
        folder = pathlib.Path(name)
        # PostgreSQL runs as another user than root.
        folder.chmod(0o755)
        try:
            with PUBLISHERS[options.publisher](folder / "publisher") as publisher:
                follow(publisher, folder, options, checks)
            checks.end()
        except Missing as missing:
            raise SystemExit(f"missing: {missing}") from None
        except BaseException:
            for log in sorted(folder.glob("*/*.log")):
                print(f"  {log.relative_to(folder)}: {log.read_text(errors='replace')[-2000:]}", file=sys.stderr)
            raise


if __name__ == "__main__":
    main()
