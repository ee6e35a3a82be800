"""The published tables, the load on them, and a consumer's copy of them."""

import collections
import contextlib
import itertools
import random
import threading

import psycopg

from tests.faults.churn import ACCOUNTS, EACH
from tests.faults.churn import TABLE as ACCOUNTS_TABLE
from tests.harness import tables

PUBLICATION = "money"
TOTAL = ACCOUNTS * EACH
WRITERS = 3
IDS_OF_A_WRITER = 1 << 40
# The numbers of transfers in a transaction, and how often each occurs.
SIZES, WEIGHTS = (1, 10, 100), (90, 9, 1)
TRICKLE_PAUSE_SECONDS = 0.3
# The id of the transfer that ends the load, and its note.
LAST_ID, LAST_NOTE = -1, "the last transfer"
ACCOUNTS_DDL = f"CREATE TABLE {ACCOUNTS_TABLE} (id bigint PRIMARY KEY, n bigint NOT NULL)"
TRANSFERS_DDL = "CREATE TABLE transfers (id bigint NOT NULL, source bigint, target bigint, note text)"


def conninfo(ports):
    """A connection string for the first of these ports that answers."""
    return f"host={','.join('127.0.0.1' for _ in ports)} port={','.join(map(str, ports))} user=postgres dbname=postgres connect_timeout=10"


def connect(ports):
    return psycopg.connect(conninfo(ports), autocommit=True)


def create(ports):
    with connect(ports) as session:
        session.execute(f"{ACCOUNTS_DDL}; {TRANSFERS_DDL}; ALTER TABLE transfers ADD PRIMARY KEY (id)")
        tables.fill(session, ACCOUNTS_TABLE, ((account, EACH) for account in range(1, ACCOUNTS + 1)))
        session.execute(f"CREATE PUBLICATION {PUBLICATION} FOR TABLE {ACCOUNTS_TABLE}, transfers")


def close(ports):
    """Writes two last transfers, and returns the tables' rows.

    Debezium confirms a transaction only when it gets the next one.
    """
    with connect(ports) as session:
        transfer(session, [(LAST_ID - 1, 1, 2)])
        session.execute("INSERT INTO transfers VALUES (%s, 1, 1, %s)", (LAST_ID, LAST_NOTE))
        return Replica.read(session)


class Load:
    """Threads that transfer money for the duration of a `with` block.

    Beyond `allowed` changes they slow to a trickle.
    """

    def __init__(self, ports):
        self.ports, self.stop, self.lock = ports, threading.Event(), threading.Lock()
        self.allowed, self.changes, self.transactions = 0, 0, 0
        self.threads = [threading.Thread(target=self.write, args=(seat,)) for seat in range(WRITERS)]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stop.set()
        for thread in self.threads:
            thread.join()

    def write(self, seat):
        chance, ids = random.Random(seat), itertools.count(seat * IDS_OF_A_WRITER)
        while not self.stop.wait(0.05):
            # Whether a failed transaction has committed does not matter: consumers are compared with the tables.
            with (
                contextlib.suppress(psycopg.OperationalError),
                connect(self.ports[seat:] + self.ports[:seat]) as session,
            ):
                while not self.stop.is_set():
                    is_trickle = self.changes >= self.allowed
                    size = 1 if is_trickle else chance.choices(SIZES, WEIGHTS)[0]
                    changes = transfer(
                        session, [(next(ids), *chance.sample(range(1, ACCOUNTS + 1), 2)) for _ in range(size)]
                    )
                    with self.lock:
                        self.changes, self.transactions = self.changes + changes, self.transactions + 1
                    self.stop.wait(TRICKLE_PAUSE_SECONDS if is_trickle else 0)


def transfer(session, transfers):
    """Moves 1 for each (id, source, target) in one transaction. Returns the number of changed rows."""
    amounts = collections.Counter()
    for _, source, target in transfers:
        amounts.update({source: -1, target: 1})
    with session.transaction(), session.cursor() as cursor:
        # The order of the accounts prevents deadlocks.
        cursor.executemany(
            f"UPDATE {ACCOUNTS_TABLE} SET n = n + %s WHERE id = %s",
            [(amounts[account], account) for account in sorted(amounts)],
        )
        cursor.executemany("INSERT INTO transfers VALUES (%s, %s, %s)", transfers)
    return len(amounts) + len(transfers)


class Replica:
    """The balances by account and the ids of the transfers, with what went wrong while transactions were applied to
    them.
    """

    def __init__(self, balances, transfers):
        self.balances, self.transfers, self.total = (
            dict(balances),
            collections.Counter(transfers),
            sum(dict(balances).values()),
        )
        self.commits, self.wrong_sums, self.repeats, self.wrong_repeats = 0, 0, 0, 0

    @classmethod
    def read(cls, session):
        balances = session.execute(f"SELECT id, n FROM {ACCOUNTS_TABLE}").fetchall()
        return cls(balances, [row[0] for row in session.execute("SELECT id FROM transfers")])

    def apply(self, changes):
        """Applies one transaction: a list of (table, id, balance)."""
        for table, row, balance in changes:
            if table == ACCOUNTS_TABLE:
                self.total += balance - self.balances[row]
                self.balances[row] = balance
            else:
                self.transfers[row] += 1
        self.commits += 1
        self.wrong_sums += self.total != TOTAL

    def note_repeat(self, is_same):
        """Counts something that the consumer has received again after a restart."""
        self.repeats += 1
        self.wrong_repeats += not is_same

    def compare(self, name, expected, checks):
        lost, doubled = (expected.transfers - self.transfers).total(), (self.transfers - expected.transfers).total()
        wrong = sum(self.balances.get(account) != balance for account, balance in expected.balances.items())
        counts = f"{self.transfers.total():,} transfers; {lost} lost, {doubled} doubled, {wrong} wrong balances"
        checks.holds(f"{name} has the publisher's rows", not (lost or doubled or wrong), counts)
        checks.holds(
            f"{name} has the right sum at each commit",
            self.commits and not self.wrong_sums,
            f"{self.wrong_sums} of {self.commits:,} wrong",
        )
        if self.repeats:
            checks.holds(
                f"{name} gets the same when it resumes",
                not self.wrong_repeats,
                f"{self.wrong_repeats} of {self.repeats:,} repeats differ",
            )
