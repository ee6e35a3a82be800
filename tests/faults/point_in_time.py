"""Restores to random seconds of a run with DDL, bulk loads and kill -9.

    ./dev faults point-in-time [--seconds 120] [--restores 20] [--seed N]

Three nodes write encrypted backups and their change log on a schedule. Meanwhile clients move money and change the
schema, and nodes are killed, every other time the one that writes the log. Right after each second, the whole database
is read AS OF SYSTEM TIME that second. Each restore goes into a new cluster, and must equal what was read then.
"""

import argparse
import contextlib
import datetime
import itertools
import json
import pathlib
import random
import subprocess
import tempfile
import threading
import time

import psycopg

from tests.harness.arguments import positive
from tests.harness.checks import Checks, wait_for
from tests.harness.servers import READY_SECONDS, FlareDB

ACCOUNTS = 200
# From this many rows on, an INSERT or COPY into an empty table is a bulk load.
BULK_ROWS = 10_000
KILL_EVERY_SECONDS = 12
DOWN_SECONDS = 5
# A slow machine reads few seconds, and so may run this much longer.
OVERTIME_SECONDS = 300

SCHEMA = f"""
    CREATE TABLE accounts (id int PRIMARY KEY, balance bigint);
    CREATE INDEX ON accounts (balance);
    INSERT INTO accounts SELECT n, 0 FROM generate_series(1, {ACCOUNTS}) n;
    CREATE TABLE transfers (id bigserial, amount int);
    SELECT lo_from_bytea(4711, 'a photo')"""

# The life of a table. Several of these statements write past the change feed.
TABLE_LIFE = [
    "CREATE TABLE {t} (id int PRIMARY KEY, v int)",
    "INSERT INTO {t} SELECT n, n * {n} % 1000 FROM generate_series(1, {rows}) n",
    "CREATE INDEX ON {t} (v)",
    "DELETE FROM {t} WHERE id % 50 = {n} % 50; SELECT lo_put(4711, {n}, 'changed')",
    "ALTER TABLE {t} ALTER v TYPE text",
    "BEGIN; CREATE INDEX ON {t} (v, id); CREATE TABLE {t}_never AS TABLE {t}; ROLLBACK",
    "CREATE INDEX CONCURRENTLY ON {t} (length(v))",
    "CREATE TABLE {t}_copy AS SELECT * FROM {t} WHERE id % 3 = 0; TRUNCATE {t}; INSERT INTO {t} VALUES ({n}, 'again')",
    "ALTER TABLE {t}_copy ADD r float8 DEFAULT random()",
    "DROP TABLE IF EXISTS {before}, {before}_copy",
]

RELATIONS = """
    SELECT relname, relkind, oid, relfilenode, relnatts, (SELECT indisvalid FROM pg_index WHERE indexrelid = c.oid)
    FROM pg_class c WHERE relnamespace = 'public'::regnamespace ORDER BY relname"""


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev faults point-in-time", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=positive, default=120)
    parser.add_argument("--restores", type=positive, default=20)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    return parser.parse_args()


def connect(cluster, node, database="postgres"):
    return psycopg.connect(
        host="127.0.0.1",
        port=cluster.sql[node],
        user="postgres",
        dbname=database,
        autocommit=True,
        prepare_threshold=None,
        connect_timeout=2,
    )


def text(second):
    return datetime.datetime.fromtimestamp(second, datetime.UTC).strftime("%Y-%m-%dT%H:%M:%S.000Z")


def contents(session, relations):
    """A checksum of each table, the value of each sequence, and the large object."""
    queries = {"r": "SELECT count(*), sum(hashtext(r::text)) FROM {} r", "S": "SELECT last_value, is_called FROM {}"}
    found = {
        name: session.execute(queries[kind].format(name)).fetchone() for name, kind, *_ in relations if kind in queries
    }
    return {**found, "relations": relations, "large object": session.execute("SELECT md5(lo_get(4711))").fetchone()}


class Run:
    """The clients of the source cluster. `samples` maps seconds to what was read as of them."""

    def __init__(self, cluster, seed):
        self.cluster, self.stop, self.samples, self.up = cluster, threading.Event(), {}, [0, 1, 2]
        self.transfers, self.statements = 0, 0
        # False from a failed DDL statement to the next successful one: it may have committed without being published.
        self.is_schema_known = True
        clients = [self.transfer, self.transfer, self.change_schema, self.sample]
        self.threads = [
            threading.Thread(target=self.repeat, args=(client, random.Random(seed + n)))
            for n, client in enumerate(clients)
        ]
        for thread in self.threads:
            thread.start()

    def end(self):
        self.stop.set()
        for thread in self.threads:
            thread.join()

    def repeat(self, client, rng):
        while not self.stop.wait(0.1):
            with contextlib.suppress(psycopg.Error), connect(self.cluster, rng.choice(self.up)) as session:
                while not self.stop.is_set():
                    client(session, rng)

    def transfer(self, session, rng):
        (payer, payee), amount = sorted(rng.sample(range(1, ACCOUNTS + 1), 2)), rng.randrange(-99, 100)
        with session.transaction():
            session.execute("UPDATE accounts SET balance = balance - %s WHERE id = %s", (amount, payer))
            session.execute("UPDATE accounts SET balance = balance + %s WHERE id = %s", (amount, payee))
            session.execute("INSERT INTO transfers (amount) VALUES (%s)", (amount,))
        self.transfers += 1
        self.stop.wait(0.02)

    def change_schema(self, session, rng):
        table, step = divmod(self.statements, len(TABLE_LIFE))
        self.statements += 1
        try:
            session.execute(
                TABLE_LIFE[step].format(t=f"t{table + 1}", before=f"t{table}", n=rng.randrange(1, 999), rows=BULK_ROWS)
            )
            self.is_schema_known |= step == 0
        except (psycopg.errors.UndefinedTable, psycopg.errors.UniqueViolation):
            session.execute("ROLLBACK")
        except psycopg.Error:
            # Begin with the next table, whose creation publishes the catalog.
            self.is_schema_known, self.statements = False, (table + 1) * len(TABLE_LIFE)
            raise
        self.stop.wait(rng.uniform(0.3, 2.5))

    def sample(self, session, _):
        """Reads the next second.

        The relations are listed before that second, so the sample counts only if none has changed.
        """
        time.sleep((0.7 - time.time()) % 1)
        was_known, relations = self.is_schema_known, session.execute(RELATIONS).fetchall()
        second = int(time.time()) + 1
        time.sleep(max(0, second + 0.06 - time.time()))
        session.execute(f"BEGIN AS OF SYSTEM TIME '{text(second)}'")
        found = contents(session, relations)
        session.execute("COMMIT")
        if was_known and self.is_schema_known and session.execute(RELATIONS).fetchall() == relations:
            self.samples[second] = found


def call(command):
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode != 0:
        raise SystemExit(f"failed: {' '.join(command)}\n{done.stderr}")
    return json.loads(done.stdout)


def schedule(cluster, *verb):
    return call(cluster.command(0, "backup", "schedule", *verb))


def kill_nodes(cluster, run, options, rng):
    """Kills and restarts a node at intervals, until the time is up and enough seconds were read.

    Returns the number of kills.
    """
    start, stores = time.monotonic(), [cluster.store(node) for node in range(3)]
    for kills in itertools.count():
        time.sleep(KILL_EVERY_SECONDS - DOWN_SECONDS)
        overtime = time.monotonic() - start - options.seconds
        if overtime >= (0 if len(run.samples) >= options.restores else OVERTIME_SECONDS):
            return kills
        writer = schedule(cluster, "show")["store"]
        victim = stores.index(writer) if writer and kills % 2 == 0 else rng.randrange(3)
        run.up = [node for node in range(3) if node != victim]
        cluster.kill(victim)
        time.sleep(DOWN_SECONDS)
        cluster.restart(victim)
        wait_for("the node is back", READY_SECONDS, lambda node=victim: cluster.ask(node, "cluster", "wait-ready")[0])
        run.up = [0, 1, 2]


def record(folder, flags, options, checks, rng):
    """Runs the source cluster, and returns the samples."""
    with FlareDB(folder / "source", pinned=False) as cluster:
        with connect(cluster, 0) as session:
            session.execute(SCHEMA)
        schedule(
            cluster,
            "set",
            "--to",
            folder / "backups",
            "--every",
            f"{options.seconds // 3 + 1}s",
            "--log-every",
            "1s",
            *flags,
        )
        wait_for("the first backup", READY_SECONDS, lambda: schedule(cluster, "show")["restorable_from"])
        run = Run(cluster, options.seed)
        try:
            kills = kill_nodes(cluster, run, options, rng)
        finally:
            run.end()
        end = text(time.time() + 1)
        wait_for(
            "the log catches up",
            READY_SECONDS,
            lambda: (schedule(cluster, "show")["restorable_to"] or "") >= end,
            every=0.5,
        )
        status = schedule(cluster, "show")
    checks.say(
        f"seed {options.seed}: {run.transfers} transfers, {run.statements} schema steps, {kills} kills, {len(run.samples)} seconds read"
    )
    checks.holds("the log has no gap", status["last_gap_at"] is None, status["last_gap_at"] or "")
    checks.holds("enough seconds were read", len(run.samples) >= options.restores)
    return run.samples


def main():
    options, checks = arguments(), Checks()
    rng = random.Random(options.seed)
    with tempfile.TemporaryDirectory(prefix="flaredb-point-in-time-", dir=options.dir) as name:
        folder = pathlib.Path(name)
        (folder / "key").write_text(rng.randbytes(32).hex())
        flags = ["--key-file", folder / "key"]
        samples = record(folder, flags, options, checks, rng)
        for second in sorted(rng.sample(sorted(samples), min(options.restores, len(samples)))):
            with FlareDB(folder / str(second), pinned=False, count=1) as target:
                call(target.command(0, "restore", "--from", folder / "backups", "--to-time", text(second), *flags))
                with connect(target, 0) as session:
                    found = contents(session, session.execute(RELATIONS).fetchall())
                    [total] = session.execute("SELECT sum(balance) FROM accounts").fetchone()
                    # The hidden row ids and the sequence must not repeat.
                    session.execute("INSERT INTO transfers (amount) VALUES (0)")
                    [repeats] = session.execute("SELECT count(*) - count(DISTINCT id) FROM transfers").fetchone()
                wanted, (_, damage) = samples[second], target.ask(0, "check")
                differences = [
                    f"{key}: {found.get(key)}, then {wanted.get(key)}"
                    for key in sorted(found | wanted)
                    if found.get(key) != wanted.get(key)
                ]
                faults = (
                    differences
                    + [damage] * bool(damage)
                    + [f"sum {total}, {repeats} repeated ids"] * bool(total or repeats)
                )
                checks.holds(f"{text(second)} with {len(found['relations'])} relations", not faults, "; ".join(faults))
    checks.end()


if __name__ == "__main__":
    main()
