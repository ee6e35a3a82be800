"""Clients without a retry loop. Each counts what was acknowledged to it, so that the tables can be checked."""

import dataclasses
import math
import random
import select
import threading
import time

import psycopg

from tests.faults.maintenance.cluster import connect

LONG_SECONDS = 8
HOT_ROWS = 2
# A client that has lost its connection waits this long, so that a dead port does not flood the journal.
RECONNECT_SECONDS = 0.5
# The account of the errors that only miss an aim.
ADVISORY = "holding an advisory lock"
TABLES = [
    "CREATE TABLE hot (id int PRIMARY KEY, n bigint NOT NULL DEFAULT 0)",
    f"INSERT INTO hot (id) SELECT generate_series(1, {HOT_ROWS})",
    "CREATE TABLE slow (id int PRIMARY KEY, n bigint NOT NULL DEFAULT 0)",
    "CREATE TABLE short (id int PRIMARY KEY, n bigint NOT NULL DEFAULT 0) SPLIT INTO 1",
    "CREATE SEQUENCE marks",
]


class WrongAnswer(Exception):
    pass


@dataclasses.dataclass(frozen=True)
class Route:
    """A way to the cluster."""

    name: str
    port: int
    # A connection of this age is closed before its next use, as in a pool.
    lifetime: float = math.inf


class Client(threading.Thread):
    """Calls `work` until it is stopped.

    It repeats nothing. After the loss of its connection it opens another, only so that the later steps are tested too.
    """

    # The seconds between two calls of `work`.
    pause = 0.02
    # The table to whose column `n` it adds, and the sum of its acknowledged additions.
    table = None
    added = 0

    def __init__(self, journal, route, row=None):
        super().__init__(daemon=True)
        self.journal = journal
        self.route = route
        self.row = row
        self.stop = threading.Event()
        self.session = None
        self.rounds = 0

    def fail(self, error, account=None):
        self.journal.fail(account or self.route.name, type(self).__name__, error)

    def open(self):
        self.close()
        self.session = connect(self.route.port)
        self.opened_at = time.monotonic()

    def close(self):
        if self.session:
            self.session.close()

    def run(self):
        while not self.stop.wait(self.pause):
            try:
                if not self.session or self.session.closed or time.monotonic() > self.opened_at + self.route.lifetime:
                    self.open()
                self.work()
                self.rounds += 1
            except (psycopg.Error, WrongAnswer) as error:
                self.fail(error)
                if not self.session or self.session.closed:
                    self.stop.wait(RECONNECT_SECONDS)
        self.close()

    def value(self, query, *parameters):
        return self.session.execute(query, parameters or None).fetchone()[0]

    def add(self, row):
        self.session.execute(f"UPDATE {self.table} SET n = n + 1 WHERE id = %s", [row])


class HotRows(Client):
    """Reads a row under its lock, and writes it a moment later. Without the lock, an addition would be lost."""

    table = "hot"

    def work(self):
        row = random.randint(1, HOT_ROWS)
        with self.session.transaction():
            n = self.value("SELECT n FROM hot WHERE id = %s FOR UPDATE", row)
            time.sleep(0.05)
            self.session.execute("UPDATE hot SET n = %s WHERE id = %s", [n + 1, row])
        self.added += 1


class LongTransaction(Client):
    """Holds its row for 8 s: first idle, then inside a statement."""

    table = "slow"

    def work(self):
        time.sleep(random.random())
        with self.session.transaction():
            self.add(self.row)
            time.sleep(LONG_SECONDS / 2)
            self.session.execute(f"SELECT pg_sleep({LONG_SECONDS / 2})")
            self.add(self.row)
        self.added += 2


class Waiter(Client):
    """Queues for the row of a long transaction, and so would take it the moment that its lock were dropped."""

    table = "slow"
    pause = 0.3

    def work(self):
        self.add(self.row)
        self.added += 1


class ShortStatement(Client):
    """Updates a row of its own, and measures how long that takes."""

    table = "short"

    def __init__(self, *arguments):
        super().__init__(*arguments)
        # The longest statement that has ended in each step, in seconds.
        self.longest = {}

    def work(self):
        began = time.monotonic()
        self.add(self.row)
        self.added += 1

        step = self.journal.step
        self.longest[step] = max(self.longest.get(step, 0), time.monotonic() - began)


class Newcomer(Client):
    """Opens a session for each statement."""

    pause = 0.2

    def work(self):
        self.value("SELECT count(*) FROM hot")
        self.close()


class Stateful(Client):
    """Changes a setting and draws from a sequence, and expects both to be there at its next round."""

    pause = 0.1

    def open(self):
        super().open()
        self.mark = None

    def work(self):
        expected, self.mark = self.mark, None
        if expected:
            found = self.session.execute("SELECT currval('marks'), current_setting('app.mark')::bigint").fetchone()
            if found != (expected, expected):
                raise WrongAnswer(f"currval and the setting are {found} instead of {expected}")
        self.mark = self.value("SELECT set_config('app.mark', nextval('marks')::text, false)::bigint")


class Notifier(Client):
    """Sends the numbers from 1 on."""

    pause = 0.05
    sent = 0

    def work(self):
        self.sent += 1
        self.session.execute("SELECT pg_notify('numbers', %s)", [str(self.sent)])


class Listener(Client):
    """Expects the notifier's numbers, each once and in order. One with an odd `row` also runs statements."""

    pause = 0
    last = 0

    def open(self):
        super().open()
        self.session.add_notify_handler(lambda notification: self.receive(int(notification.payload)))
        self.session.execute("LISTEN numbers")

    def receive(self, number):
        if number != self.last + 1:
            self.fail(f"notification {number} follows {self.last}")
        self.last = number

    def work(self):
        wire = self.session.pgconn
        if is_readable(wire.socket, 0.2):
            wire.consume_input()
        while notification := wire.notifies():
            self.receive(int(notification.extra))

        if self.row % 2:
            self.value("SELECT 1")


def is_readable(descriptor, seconds):
    poll = select.poll()
    poll.register(descriptor, select.POLLIN)
    return bool(poll.poll(1000 * seconds))


class LockRival(Client):
    """Tries to take an advisory lock that its second session holds.

    That the holder's session ends is counted apart. That it goes on without its lock is an error like any other.
    """

    pause = 0.05
    holder = None

    def work(self):
        if not self.holder or self.holder.closed:
            self.holder = connect(self.route.port)
            self.holder.execute("SELECT pg_advisory_lock(%s)", [self.row])

        was_free = self.value("SELECT pg_try_advisory_xact_lock(%s)", self.row)
        try:
            self.holder.execute("SELECT 1")
        except psycopg.Error as error:
            self.fail(error, ADVISORY)
            self.holder.close()
            return

        if was_free:
            self.holder.close()
            raise WrongAnswer("a session goes on without its advisory lock")
