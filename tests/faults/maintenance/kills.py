"""The part `kills`: the old host, a new host or the proxy gets `kill -9` while sessions move.

The sessions' transactions have random lengths, so their moves begin at different times. A kill then meets each move at
another step.
"""

import collections
import itertools
import random
import threading
import time

import psycopg

from tests.faults.maintenance.cluster import STEP_SECONDS, connect
from tests.harness.checks import wait_for
from tests.harness.proxy import Proxy

# Each move is one of the stop.
FLAGS = ("--stop-unready-time", "0s", "--session-balance-interval", "0s")
VICTIMS = ("the old host", "a new host", "the proxy")
SESSIONS = 48
ROLES = 4
LONGEST_TRANSACTION_SECONDS = 0.3
# Lost connections, unknown outcomes, lost row locks, and nodes that stop or start.
CRASH_STATES = ("08", "40001", "57P01", "57P03")
ACCOUNT = "beside kills"
# No key covers the numbers, so that a statement that runs twice leaves two rows.
TABLE = """CREATE TABLE numbered (
    client int, number int, login name DEFAULT session_user, acting name DEFAULT current_user,
    mark int DEFAULT current_setting('app.client')::int, id uuid PRIMARY KEY DEFAULT gen_random_uuid())"""
INSERT = """
INSERT INTO numbered (client, number) VALUES (%s, %s) RETURNING client, number, current_setting('port')::int"""


def roles_of(client):
    """The role as which a client logs in, and that as which it acts."""
    login = f"login_{client % ROLES}"
    return login, f"acting_{client % ROLES}" if client // ROLES % 2 else login


class Writer(threading.Thread):
    """Inserts each number once, and connects again after an error."""

    def __init__(self, journal, port, client, moves):
        super().__init__(daemon=True)
        self.journal = journal
        self.port = port
        self.client = client
        # The SQL port of the new host of each move that any writer has seen.
        self.moves = moves
        self.stop = threading.Event()
        self.numbers = itertools.count()
        self.acknowledged = set()
        self.lost_sessions = 0
        self.host = None

    def fail(self, error):
        self.journal.fail(ACCOUNT, "a writer", error)

    def run(self):
        while not self.stop.wait(0.2):
            try:
                self.write()
            except psycopg.Error as error:
                self.lost_sessions += self.host is not None
                self.host = None
                if error.sqlstate and not error.sqlstate.startswith(CRASH_STATES):
                    self.fail(error)

    def write(self):
        login, acting = roles_of(self.client)
        with connect(self.port, login) as session:
            session.execute(f"SET ROLE {acting}; SET app.client = {self.client}", prepare=False)
            while not self.stop.is_set():
                # The second insert is under way when the end of the transaction lets the move begin.
                with session.transaction():
                    number = self.insert(session)
                    time.sleep(random.uniform(0, LONGEST_TRANSACTION_SECONDS))
                self.acknowledged.add(number)
                self.acknowledged.add(self.insert(session))

    def insert(self, session):
        number = next(self.numbers)
        *row, host = session.execute(INSERT, [self.client, number]).fetchone()
        if row != [self.client, number]:
            self.fail(f"the insert of {[self.client, number]} has got the answer {row}")

        if self.host not in (None, host):
            self.moves.append(host)
        self.host = host
        return number


def create_tables(cluster):
    with connect(cluster.sql[0]) as session:
        session.execute(TABLE)
        session.execute("GRANT INSERT, SELECT ON numbered TO PUBLIC")
        for n in range(ROLES):
            session.execute(f"CREATE ROLE acting_{n}")
            session.execute(f"CREATE ROLE login_{n} LOGIN IN ROLE acting_{n}")


def wait_for_progress(writers):
    before = [len(writer.acknowledged) for writer in writers]

    def all_have_written():
        return all(writer.host and len(writer.acknowledged) > count for writer, count in zip(writers, before))

    wait_for("each writer commits again", STEP_SECONDS, all_have_written)


def kill_during_moves(cluster, proxy, writers, moves, victim):
    """Stops the node with the most sessions, and kills `victim` when a random number of them have moved."""
    [(port, sessions)] = collections.Counter(writer.host for writer in writers if writer.host).most_common(1)
    old_host = cluster.sql.index(port)
    cluster.reserve(old_host)

    enough = len(moves) + random.randint(1, max(1, sessions // 2))
    cluster.processes[old_host].terminate()
    wait_for("sessions move", STEP_SECONDS, lambda: len(moves) >= enough, every=0.001)

    if victim == "the old host":
        cluster.kill(old_host)
    elif victim == "a new host":
        new_host = cluster.sql.index(next(host for host in reversed(moves) if host != port))
        cluster.kill(new_host)
        cluster.restart(new_host)
        cluster.wait_for_exit(old_host)
    else:
        proxy.kill()
        proxy.start()
        cluster.wait_for_exit(old_host)

    cluster.restart(old_host)
    cluster.wait_ready()


def report_rows(cluster, report, writers):
    with connect(cluster.sql[0]) as session:
        rows = session.execute("SELECT client, number, login, acting, mark FROM numbered").fetchall()

    stored = collections.Counter((client, number) for client, number, *_ in rows)
    acknowledged = {(writer.client, number) for writer in writers for number in writer.acknowledged}
    strangers = [row for row in rows if row[2:] != (*roles_of(row[0]), row[0])]
    report.none("statements that ran twice", len(rows) - len(stored), f"of {len(rows)}")
    report.none("acknowledged rows that are missing", len(acknowledged - stored.keys()))
    report.none("statements with another role or setting", len(strangers), str(strangers[:3]) if strangers else "")


def run(cluster, journal, report, options):
    create_tables(cluster)
    moves = []
    with Proxy(cluster) as proxy:
        writers = [Writer(journal, proxy.port, client, moves) for client in range(SESSIONS)]
        for writer in writers:
            writer.start()
        try:
            wait_for_progress(writers)
            for victim in VICTIMS * options.rounds:
                journal.begin(f"kill -9 of {victim}")
                kill_during_moves(cluster, proxy, writers, moves, victim)
                wait_for_progress(writers)
        finally:
            for writer in writers:
                writer.stop.set()
        wait_for("the writers end", STEP_SECONDS, lambda: not any(writer.is_alive() for writer in writers))

    report.head("kill -9 while sessions move")
    report.line("moves", len(moves))
    report.line("sessions that ended with an error", sum(writer.lost_sessions for writer in writers))
    report.errors("wrong answers, and errors that no crash explains", journal.errors[ACCOUNT])
    report_rows(cluster, report, writers)
