"""kill -9 at random moments of large statements, which must leave all of their effect or nothing.

    ./dev faults large-writes [--seconds 300] [--rows 60000] [--kinds delete,copy,...] [--restores 3] [--seed N]

Each round runs one large write on three nodes, while its regions split and another client updates single rows of its
tables. Its gateway or a leader of its table is killed before the answer or shortly after. Then the tables are compared
with a model. PostgreSQL subscribes to one pair of tables; the other pair is unpublished, because its loads take another
path. Finally the cluster is restored to some seconds between rounds. Every kind runs at least once, even if that
exceeds --seconds.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import itertools
import pathlib
import random
import signal
import sys
import tempfile
import time

import psycopg

from tests.faults.invariants import check_cluster
from tests.faults.point_in_time import call, connect, schedule, text
from tests.faults.write_model import KINDS, Model
from tests.harness import pgbench, systems
from tests.harness.arguments import positive
from tests.harness.checks import Checks, in_background, wait_for
from tests.harness.servers import READY_SECONDS, Postgres

# The SQLSTATEs that a kill may cause: those that promise a rollback, and those that leave the outcome open.
ROLLBACK_ERRORS, AMBIGUOUS_ERRORS = {"40001", "40P01", "57P03"}, {"connection", "57P01", "08007"}
# The share of the kills that wait for the answer, and how long after it they may come.
LATE_KILL_SHARE, LATE_KILL_SECONDS = 0.3, 0.2
# The assumed speed of a kind of write, until one has been answered before its kill.
INITIAL_SECONDS_PER_ROW = 20e-6
ROUND_DEADLINE_SECONDS = 300
SPLITS_PER_ROUND = 3
# The bits of a timestamp below its milliseconds.
LOGICAL_BITS = 18


def attempt(cluster, node, action):
    """Calls `action` with a new session.

    Returns "ok" or the SQLSTATE, and raises the errors that a kill does not explain.
    """
    try:
        with contextlib.closing(connect(cluster, node)) as session:
            action(session)
    except psycopg.OperationalError as error:
        if (state := error.sqlstate or "connection") in ROLLBACK_ERRORS | AMBIGUOUS_ERRORS:
            return state
        raise
    return "ok"


class Run:
    """The rounds on one cluster. `contents` has the rows of each table as last verified."""

    def __init__(self, cluster, subscriber, options, checks):
        self.cluster, self.subscriber, self.options, self.checks = cluster, subscriber, options, checks
        self.rng, self.stores = random.Random(options.seed), [cluster.store(node) for node in range(3)]
        self.models = [Model("unpublished", self.rng), Model("published", self.rng, is_published=True)]
        self.contents = {table: [] for model in self.models for table in model.tables}
        self.progress, self.seconds_per_row = collections.Counter(), {}
        # The bounds of `hits` by table and id: acknowledged increments, and those that may have committed.
        self.min_hits, self.max_hits = collections.Counter(), collections.Counter()
        with connect(cluster, 0) as session:
            for model in self.models:
                model.execute(session)
            session.execute(f"CREATE PUBLICATION large FOR TABLE {', '.join(self.models[1].tables)}")
        Model("published", self.rng).execute(subscriber)
        subscriber.execute("ALTER SYSTEM SET wal_retrieve_retry_interval = '200ms'")
        subscriber.execute("SELECT pg_reload_conf()")
        source = (
            f"host={','.join(['127.0.0.1'] * 3)} port={','.join(map(str, cluster.sql))} user=postgres dbname=postgres"
        )
        subscriber.execute(
            f"CREATE SUBSCRIPTION large CONNECTION '{source}' PUBLICATION large WITH (copy_data = false)"
        )

    def retry(self, node, statement):
        wait_for(
            statement,
            READY_SECONDS,
            lambda: attempt(self.cluster, node, lambda session: session.execute(statement)) == "ok",
        )

    def write_small(self, ids):
        def increment(session):
            for table in ids:
                key = random.choice(ids[table])
                self.max_hits[table, key] += 1
                count = session.execute(f"UPDATE {table} SET hits = hits + 1 WHERE id = {key}").rowcount
                self.min_hits[table, key] += count
                self.max_hits[table, key] += count - 1
                self.progress["small writes"] += count

        attempt(self.cluster, random.randrange(3), increment)

    def split(self, table, ids, turns):
        """Splits the table or its index at a random key.

        A split by `ctl` takes no table lock, and so also reaches schema changes.
        """
        if next(turns) >= SPLITS_PER_ROUND:
            return
        node = random.randrange(3)
        if random.random() < 0.5:
            if regions := self.cluster.ask(node, "region", "list", "--table", table)[0]:
                self.progress["splits"] += not self.cluster.ask(
                    node, "region", "split", random.choice(regions)["id"], "--at-half", "--timeout", 2
                )[1]
            return
        relation, key = random.choice(
            [(f"TABLE {table}", random.choice(ids)), (f"INDEX {table}_v_hits_idx", random.randrange(100_000))]
        )
        with contextlib.suppress(psycopg.OperationalError), connect(self.cluster, node) as session:
            session.execute(f"ALTER {relation} SPLIT AT VALUES ({key})")
            self.progress["splits"] += 1

    def execute_with_kill(self, model, kind, table, count):
        """Runs the model's queue, and kills and restarts a node.

        Returns the client's outcome and a description of the kill.
        """
        rng, cluster = self.rng, self.cluster
        leaders = lambda: [
            region["leader_store"]
            for region in cluster.ctl("region", "list", "--table", table)
            if region["leader_store"] in self.stores
        ]
        leader = self.stores.index(rng.choice(wait_for("a leader", READY_SECONDS, leaders)[0]))
        gateway = rng.randrange(3)
        victim = rng.choice([gateway, leader])
        delay = (
            None
            if rng.random() < LATE_KILL_SHARE
            else rng.random() * count * self.seconds_per_row.get(kind, INITIAL_SECONDS_PER_ROW)
        )
        pool, began = concurrent.futures.ThreadPoolExecutor(1), time.monotonic()
        answer = pool.submit(attempt, cluster, gateway, model.execute)
        pool.shutdown(wait=False)
        if concurrent.futures.wait([answer], delay).done and answer.result() == "ok":
            self.seconds_per_row[kind] = (time.monotonic() - began) / count
            time.sleep(LATE_KILL_SECONDS * rng.random() ** 2)
        moment = "after the answer" if answer.done() else "before the answer"
        description = (
            f"{'gateway' if victim == gateway else 'leader'} killed at {time.monotonic() - began:.2f} s, {moment}"
        )
        if any(process.poll() is not None for process in cluster.processes):
            raise SystemExit("a node has exited by itself")
        cluster.kill(victim)
        self.progress[f"kills {moment}"] += 1
        time.sleep(rng.uniform(0, 2))
        cluster.restart(victim)
        self.retry(victim, "SELECT 1")
        return answer.result(), description

    def round(self, kind, pair):
        before, count = self.models[pair], self.rng.randint(self.options.rows // 3, self.options.rows)
        table = before.prepare(kind, count)
        with connect(self.cluster, self.rng.randrange(3)) as session:
            before.execute(session)
        after = before.clone()
        after.write(kind, table, count)
        ids, turns = {name: list(before.rows[name] | after.rows[name]) for name in before.tables}, itertools.count()
        # A session that uses an empty table can keep a load off the bulk path, so the small writer often leaves it
        # alone.
        targets = {name: ids[name] for name in ids if before.rows[name] or self.rng.random() < 0.5}
        with (
            in_background(lambda: self.write_small(targets), every=0.01),
            in_background(lambda: self.split(table, ids[table], turns), every=0.1),
        ):
            outcome, kill = self.execute_with_kill(after, kind, table, count)
        self.progress["acknowledged large writes"] += outcome == "ok"
        node, allowed = self.rng.randrange(3), {"all": after} if outcome == "ok" else {"nothing": before}
        if outcome in AMBIGUOUS_ERRORS:
            allowed["all"] = after
            # A schema change may have committed without being published. The next one publishes it.
            self.retry(node, "DROP TABLE IF EXISTS barrier; CREATE TABLE barrier (id int)")
        self.models[pair] = self.verify(node, allowed, f"{kind} of {count} rows in {table}; {kill}; {outcome}")

    def verify(self, node, allowed, title):
        """Returns the model in `allowed` that the tables equal.

        Any fault ends the run, because later rounds build on this one.
        """
        with connect(self.cluster, node) as session:
            contents = next(iter(allowed.values())).read(session)
            differences = {name: model.differences(session, contents) for name, model in allowed.items()}
            effect = next((name for name, difference in differences.items() if not difference), None)
            faults = [] if effect else [f"not {name}: {difference}" for name, difference in differences.items()]
            for table, rows in contents.items():
                faults += map(str, session.execute(f"SELECT * FROM flaredb.check_table('{table}')").fetchmany(3))
                wrong = [
                    key
                    for key, _, _, hits in rows
                    if not self.min_hits[table, key] <= hits <= self.max_hits[table, key]
                ]
                faults += [f"{table} has lost or doubled small writes to the ids {wrong[:5]}"] * bool(wrong)
        self.checks.holds(title, not faults, "; ".join(faults) or effect)
        if faults:
            self.checks.end()
        self.contents.update(contents)
        if (model := allowed[effect]).is_published:
            wait_for(
                "the subscriber has the same rows",
                READY_SECONDS,
                lambda: model.read(self.subscriber) == contents,
                every=0.5,
            )
        return model

    def restore_point(self):
        """Lets a full second pass without writes, and returns it with the contents.

        After a failover PD's time may be ahead of the clock.
        """
        second = (
            int(max(time.time(), (self.cluster.ctl("cluster", "status")["last_timestamp"] >> LOGICAL_BITS) / 1000)) + 1
        )
        time.sleep(max(0, second + 0.1 - time.time()))
        return second, dict(self.contents)

    def rounds(self):
        """Runs all rounds, and returns the restore points. A kind alternates between the two pairs of tables."""
        options, began, points = self.options, time.monotonic(), []
        kinds = self.rng.sample(options.kinds, len(options.kinds))
        for n in itertools.count():
            signal.alarm(ROUND_DEADLINE_SECONDS)
            cycle, at = divmod(n, len(kinds))
            self.round(kinds[at], (cycle + at + 1) % 2)
            share = min((time.monotonic() - began) / options.seconds, (n + 1) / len(kinds))
            if share * options.restores >= len(points) + 1:
                points.append(self.restore_point())
            if share >= 1:
                return points


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev faults large-writes", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=positive, default=300)
    parser.add_argument(
        "--rows", type=positive, default=60_000, help="a statement writes between a third of this and all of it"
    )
    parser.add_argument(
        "--kinds", type=lambda names: names.split(","), default=KINDS, help=f"some of {','.join(KINDS)}"
    )
    parser.add_argument("--restores", type=positive, default=3)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()
    if unknown := set(options.kinds) - set(KINDS):
        parser.error(f"unknown kinds: {', '.join(unknown)}")
    return options


def main():
    options, checks = arguments(), Checks()
    checks.say(f"seed {options.seed}")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    signal.signal(signal.SIGALRM, lambda *_: sys.exit(f"no progress for {ROUND_DEADLINE_SECONDS} s"))
    with (
        tempfile.TemporaryDirectory(prefix="flaredb-large-writes-", dir=options.dir) as name,
        systems.logs_on_failure(folder := pathlib.Path(name)),
    ):
        folder.chmod(0o755)
        with (
            systems.flaredb(folder / "source", 3) as cluster,
            Postgres(folder / "postgres", standbys=0) as postgres,
            pgbench.connect(postgres) as subscriber,
        ):
            run = Run(cluster, subscriber, options, checks)
            # With one backup at the start, the restores get all writes from the change log.
            schedule(cluster, "set", "--to", folder / "backups", "--every", "86400s", "--log-every", "1s")
            wait_for("the first backup", READY_SECONDS, lambda: schedule(cluster, "show")["restorable_from"])
            points = run.rounds()
            for event in ["acknowledged large writes", "kills before the answer", "small writes", "splits"]:
                checks.holds(f"there were {event}", run.progress[event] > 0, str(run.progress[event]))
            check_cluster(cluster, checks)
            wait_for(
                "the log catches up",
                READY_SECONDS,
                lambda: (schedule(cluster, "show")["restorable_to"] or "") >= text(points[-1][0]),
                every=0.5,
            )
        signal.alarm(0)
        for second, wanted in points:
            with systems.flaredb(folder / str(second), 1) as target:
                call(target.command(0, "restore", "--from", folder / "backups", "--to-time", text(second)))
                with connect(target, 0) as session:
                    faults = [
                        f"{table} differs"
                        for model in run.models
                        for table, rows in model.read(session).items()
                        if rows != wanted[table]
                    ]
                result, damage = target.ask(0, "check")
                checks.holds(
                    f"a restore to {text(second)} has the same rows",
                    not faults and result is not None,
                    "; ".join(faults) + damage,
                )
    checks.end()


if __name__ == "__main__":
    main()
