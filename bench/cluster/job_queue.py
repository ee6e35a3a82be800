"""The benchmark `queue`: whether dead rows slow down a job queue or a counter.

An aged table and a fresh one are measured in alternating rounds, so that changes of the machine's speed affect both.
"""

import contextlib
import dataclasses
import itertools
import statistics

from tests.harness import pgbench
from tests.harness.systems import systems

WORKERS = 4
# The number of waiting jobs. A worker adds one before it takes one, so it always finds a job.
BACKLOG = 100
# Jobs that one statement adds or finishes while a table ages.
BATCH = 1_000
# Each update of a counter is a transaction, so a counter gets fewer of them than a queue gets jobs.
JOBS_PER_UPDATE = 10


@dataclasses.dataclass
class JobQueue:
    """Jobs are taken in the order of their ids.

    Without an index a finished job is deleted; with one it stays, in another state.
    """

    index: str = ""

    def create(self, session, table):
        session.execute(
            f"CREATE TABLE {table} (id bigserial PRIMARY KEY, state text NOT NULL DEFAULT 'new', body text)"
        )
        if self.index:
            session.execute(f"CREATE INDEX ON {table} {self.index}")

    def finish(self, table, condition):
        return (
            f"UPDATE {table} SET state = 'done' WHERE {condition}"
            if self.index
            else f"DELETE FROM {table} WHERE {condition}"
        )

    def age(self, session, table, jobs):
        """Leaves `jobs` finished jobs in front of the backlog."""
        batches = [(first, min(first + BATCH - 1, jobs)) for first in range(1, jobs + 1, BATCH)]
        for first, last in batches:
            session.execute(
                f"INSERT INTO {table} (id, body) SELECT id, md5(id::text) FROM generate_series({first}, {last}) id"
            )
        for first, last in batches:
            session.execute(self.finish(table, f"id BETWEEN {first} AND {last}"))
        session.execute(f"SELECT setval('{table}_id_seq', {jobs + 1})")
        session.execute(f"INSERT INTO {table} (body) SELECT md5(n::text) FROM generate_series(1, {BACKLOG}) n")

    def script(self, table):
        waiting = "WHERE state = 'new'" if self.index else ""
        return f"""INSERT INTO {table} (body) VALUES ('a job');
            BEGIN;
            SELECT id FROM {table} {waiting} ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED \\gset
            {self.finish(table, "id = :id")};
            COMMIT"""


class HotCounter:
    """One row that all workers update and read."""

    def create(self, session, table):
        session.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, n bigint)")

    def age(self, session, table, jobs):
        session.execute(f"INSERT INTO {table} VALUES (1, 0)")
        for _ in range(jobs // JOBS_PER_UPDATE):
            session.execute(f"UPDATE {table} SET n = n + 1 WHERE id = 1")

    def script(self, table):
        return f"UPDATE {table} SET n = n + 1 WHERE id = 1;\nSELECT n FROM {table} WHERE id = 1;\nSELECT sum(n) FROM {table}"


KINDS: dict[str, JobQueue | HotCounter] = {
    "delete": JobQueue(),
    "partial-index": JobQueue("(id) WHERE state = 'new'"),
    "index": JobQueue("(state, id)"),
    "counter": HotCounter(),
}


@contextlib.contextmanager
def open_snapshot(system, table):
    """Holds a REPEATABLE READ snapshot of the empty table, and checks at the end that it still sees no rows."""
    with contextlib.closing(pgbench.connect(system)) as session:
        count = f"SELECT count(*) FROM {table}"
        session.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
        session.execute(count)
        yield
        if rows := session.execute(count).fetchone()[0]:
            raise SystemExit(f"{system.name}: a snapshot of the empty table {table} sees {rows} rows")


def rates(system, load, table, has_snapshot, options):
    """The median rates of a new table and of the old one, in jobs a second."""

    def rate(name):
        return pgbench.run(system, {load.script(name): 1}, "prepared", WORKERS, options.seconds).tps

    with pgbench.connect(system) as session:
        load.create(session, table)
        with open_snapshot(system, table) if has_snapshot else contextlib.nullcontext():
            load.age(session, table, options.jobs)
            new, old = [], []
            for name in (f"{table}_{n}" for n in range(options.rounds)):
                load.create(session, name)
                load.age(session, name, 0)
                new.append(rate(name))
                old.append(rate(table))
    return statistics.median(new), statistics.median(old)


def queue(options, report):
    snapshots = {"without": [False], "with": [True], "both": [False, True]}[options.snapshot]
    with systems(options, 1) as started:
        report.head(f"queue, behind {options.jobs:,} jobs ÷ at the start")
        for n, (kind, has_snapshot) in enumerate(itertools.product(options.kinds, snapshots)):
            (new, old), *peers = (rates(system, KINDS[kind], f"queue{n}", has_snapshot, options) for system in started)
            note = f"{old:,.0f} : {new:,.0f} a second"
            note += "".join(f"; PostgreSQL {old / new:.2f} = {old:,.0f} : {new:,.0f}" for new, old in peers)
            report.at_least(kind + ", beside an open snapshot" * has_snapshot, old / new, 0.7, 0.95, note)
