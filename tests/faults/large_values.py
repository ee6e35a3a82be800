"""A value of 256 MiB on every path into and out of a cluster, and on a node that has no room for it.

    ./dev faults large-values [--mib 256] [--memory 4GiB] [--paths parameter,copy,...]

The value hardly compresses. Each path writes or reads it on three nodes, and its MD5 sum is compared. The node of
`refusal` has 512 MiB, and always gets 400 MiB: each statement must fail with 53200 while another session goes on.
"""

import argparse
import base64
import contextlib
import hashlib
import os
import pathlib
import random
import subprocess
import tempfile
import time

import psycopg

from tests.faults.point_in_time import call, connect, schedule, text
from tests.harness import systems
from tests.harness.arguments import positive
from tests.harness.checks import Checks, in_background, wait_for
from tests.harness.servers import Postgres, reference_bin

COPY_PIECE_BYTES = 64 << 10
# The time in which a subscriber or the change log must have a value.
TRANSFER_SECONDS = 600
SMALL_NODE_MIB = 512
REFUSED_VALUE_MIB = 400
# With eight such columns a row is as long as it can be while all of its values lie in it.
INLINE_VALUE_BYTES = 8190
WIDE_ROW_COUNT = 1100


def random_text(mib):
    # One call of `randbytes` yields less than 256 MiB.
    chance = random.Random(mib)
    return "".join(base64.b64encode(chance.randbytes(3 << 18)).decode() for _ in range(mib))


def md5(value):
    return hashlib.md5(value.encode() if isinstance(value, str) else value).hexdigest()


def conninfo(port, database="postgres"):
    return f"host=127.0.0.1 port={port} user=postgres dbname={database}"


def copy_in(session, table, row_id, value):
    """Sends one line in small messages, as psql does."""
    with session.cursor().copy(f"COPY {table} FROM STDIN") as copy:
        copy.write(f"{row_id}\t")
        for start in range(0, len(value), COPY_PIECE_BYTES):
            copy.write(value[start : start + COPY_PIECE_BYTES])
        copy.write("\n")


class Paths:
    """Each public method is one path, and has a table of its own name."""

    def __init__(self, cluster, folder, options, checks):
        self.cluster = cluster
        self.folder = folder
        self.flags = ["--memory", options.memory]
        self.checks = checks
        self.value = random_text(options.mib)
        self.digest = md5(self.value)

    @contextlib.contextmanager
    def _table(self, name):
        """Yields a session of the first node, while the empty table `name` exists."""
        with connect(self.cluster, 0) as session:
            session.execute(f"CREATE TABLE {name} (id int PRIMARY KEY, v text)")
            yield session
            faults = session.execute(f"SELECT * FROM flaredb.check_table('{name}')").fetchmany(3)
            self.checks.holds(f"{name}: check_table finds nothing", not faults, faults or "")
            session.execute(f"DROP TABLE {name}")

    def _insert(self, session, table, row_id):
        session.execute(f"INSERT INTO {table} VALUES (%s, %s)", [row_id, self.value])

    def _expect(self, title, session, table, row_count):
        digests = [row[0] for row in session.execute(f"SELECT md5(v) FROM {table}")]
        self.checks.holds(title, digests == [self.digest] * row_count)

    def _await_rows(self, title, session, table, row_count):
        def has_rows():
            return session.execute(f"SELECT count(*) FROM {table}").fetchone() == (row_count,)

        wait_for(title, TRANSFER_SECONDS, has_rows, every=1)
        self._expect(title, session, table, row_count)

    def parameter(self):
        with self._table("parameter") as session:
            self._insert(session, "parameter", 1)
            for node in range(3):
                with connect(self.cluster, node) as reader:
                    [found] = reader.execute("SELECT v FROM parameter", binary=node == 1).fetchone()
                self.checks.holds(f"a parameter comes back as a result of node {node + 1}", found == self.value)

            session.execute("CREATE TABLE blob (v bytea)")
            session.execute("INSERT INTO blob VALUES (%b)", [self.value.encode()])
            [found] = session.execute("SELECT v FROM blob").fetchone()
            self.checks.holds("a binary parameter comes back in hexadecimal", md5(found) == self.digest)
            session.execute("DROP TABLE blob")

    def statement(self):
        with self._table("statement") as session:
            session.execute(f"INSERT INTO statement VALUES (1, '{self.value}')")
            self._expect("a literal is stored", session, "statement", 1)

    def copy(self):
        with self._table("copy") as session:
            # The first COPY loads files into an empty table, and the second writes through its transaction.
            for row_id in [1, 2]:
                copy_in(session, "copy", row_id, self.value)
                self._expect(f"COPY FROM stores line {row_id}", session, "copy", row_id)

            with session.cursor().copy("COPY (SELECT 3, v FROM copy WHERE id = 1) TO STDOUT (FORMAT binary)") as copy:
                data = b"".join(copy)
            with session.cursor().copy("COPY copy FROM STDIN (FORMAT binary)") as copy:
                copy.write(data)
            self._expect("binary COPY goes out and in", session, "copy", 3)

    def dump(self):
        file = self.folder / "dump.sql"
        source = conninfo(self.cluster.sql[1])
        with self._table("dump") as session:
            self._insert(session, "dump", 1)
            subprocess.run([reference_bin() / "pg_dump", "--table=dump", "--file", file, source], check=True)
            session.execute("DROP TABLE dump")
            load = [reference_bin() / "psql", "-Xq", "-v", "ON_ERROR_STOP=1", "--file", file, source]
            subprocess.run(load, check=True, stdout=subprocess.DEVNULL)
            self._expect("psql loads what pg_dump has written", session, "dump", 1)
        file.unlink()

    def backup(self):
        place = self.folder / "backups"
        with self._table("backup") as session:
            # The first row is in the backup, and the second in the change log.
            self._insert(session, "backup", 1)
            schedule(self.cluster, "set", "--to", place, "--every", "86400s", "--log-every", "1s")
            wait_for("the backup", TRANSFER_SECONDS, lambda: schedule(self.cluster, "show")["restorable_from"])
            self._insert(session, "backup", 2)

            end = text(time.time() + 2)
            wait_for(
                "the log catches up",
                TRANSFER_SECONDS,
                lambda: (schedule(self.cluster, "show")["restorable_to"] or "") >= end,
                every=1,
            )
            schedule(self.cluster, "remove")

        with systems.flaredb(self.folder / "restored", 1, self.flags) as target:
            call(target.command(0, "restore", "--from", place, "--to-time", end))
            with connect(target, 0) as session:
                self._expect("a restore has the values of the backup and of the log", session, "backup", 2)

    def publication(self):
        with (
            self._table("publication") as session,
            Postgres(self.folder / "subscriber", standbys=0) as postgres,
            psycopg.connect(conninfo(postgres.sql_port()), autocommit=True) as subscriber,
        ):
            self._insert(session, "publication", 1)
            session.execute("CREATE PUBLICATION p FOR TABLE publication")
            subscriber.execute("CREATE TABLE publication (id int PRIMARY KEY, v text)")
            subscriber.execute(f"CREATE SUBSCRIPTION s CONNECTION '{conninfo(self.cluster.sql[1])}' PUBLICATION p")
            self._await_rows("PostgreSQL copies the value", subscriber, "publication", 1)

            self._insert(session, "publication", 2)
            self._await_rows("PostgreSQL gets it as a change", subscriber, "publication", 2)
            subscriber.execute("DROP SUBSCRIPTION s")
            session.execute("DROP PUBLICATION p")

    def migrate(self):
        with Postgres(self.folder / "publisher", standbys=0) as postgres:
            postgres.sql("ALTER SYSTEM SET wal_level = logical")
            postgres.sql("CREATE DATABASE shop")
            postgres.crash()
            source = conninfo(postgres.sql_port(), "shop")
            command = [self.cluster.binary, "migrate", "--from", source, "--to", f"127.0.0.1:{self.cluster.sql[0]}"]

            with psycopg.connect(source, autocommit=True) as publisher:
                publisher.execute("CREATE TABLE moved (id int PRIMARY KEY, v text)")
                self._insert(publisher, "moved", 1)
                subprocess.run(command, check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
                self._insert(publisher, "moved", 2)
            subprocess.run([*command, "--cut-over"], check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)

        with psycopg.connect(conninfo(self.cluster.sql[2], "shop"), autocommit=True) as session:
            self._expect("migrate copies the value, and follows a change with it", session, "moved", 2)

    def wide_rows(self):
        """The rows of one request have more bytes than a message between nodes may have."""
        columns = ", ".join(f"c{n} text" for n in range(8))
        ids = list(range(WIDE_ROW_COUNT))
        with connect(self.cluster, 0) as session:
            session.execute(f"CREATE TABLE wide (id int PRIMARY KEY, {columns})")
            session.execute(
                f"INSERT INTO wide SELECT n{', v' * 8} "
                f"FROM generate_series(0, {ids[-1]}) n, repeat('x', {INLINE_VALUE_BYTES}) v"
            )

        for node in range(3):
            with connect(self.cluster, node) as session:
                for name, clause in [("reads", f"WHERE id IN {tuple(ids)}"), ("locks", "FOR UPDATE")]:
                    found = sorted(row[0] for row in session.execute(f"SELECT id FROM wide {clause}"))
                    self.checks.holds(f"node {node + 1} {name} {len(ids)} rows of 64 KiB", found == ids)

    def refusal(self):
        value = random_text(REFUSED_VALUE_MIB)
        attempts = {
            "a parameter": lambda session: session.execute("INSERT INTO t VALUES (1, %s)", [value]),
            "a literal": lambda session: session.execute(f"INSERT INTO t VALUES (1, '{value}')"),
            "a statement of many tokens": lambda session: session.execute(f"VALUES (1){',(1)' * 5_000_000}"),
            "a line of COPY": lambda session: copy_in(session, "t", 1, value),
        }
        with (
            systems.flaredb(self.folder / "small", 1, ["--memory", f"{SMALL_NODE_MIB}MiB"]) as small,
            connect(small, 0) as greedy,
            connect(small, 0) as modest,
        ):
            modest.execute("CREATE TABLE t (id int, v text)")
            with in_background(lambda: modest.execute("INSERT INTO t VALUES (0, 'small')"), every=0.02):
                for name, attempt in attempts.items():
                    state = "no error"
                    try:
                        attempt(greedy)
                    except psycopg.Error as error:
                        state = error.sqlstate
                    self.checks.holds(f"{name} beyond the memory gets 53200", state == "53200", state)

            stored = greedy.execute("SELECT count(*) FROM t WHERE id = 1").fetchone()
            self.checks.holds("the session goes on, and has stored nothing", stored == (0,))
            self.checks.at_most("the small node's memory", small.peak_bytes()[0] >> 20, 1.1 * SMALL_NODE_MIB, "MiB")


PATHS = [name for name in vars(Paths) if not name.startswith("_")]


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev faults large-values", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--mib", type=positive, default=256, help="the size of the value")
    parser.add_argument("--memory", default="4GiB", help="of each node")
    parser.add_argument(
        "--paths", type=lambda names: names.split(","), default=PATHS, help=f"some of {','.join(PATHS)}"
    )
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()
    if unknown := set(options.paths) - set(PATHS):
        parser.error(f"unknown paths: {', '.join(unknown)}")
    return options


def main():
    options = arguments()
    checks = Checks()
    # `flaredb migrate` needs a pg_dump that is as new as its source.
    os.environ["PATH"] = f"{reference_bin()}{os.pathsep}{os.environ['PATH']}"
    with (
        tempfile.TemporaryDirectory(prefix="flaredb-large-values-", dir=options.dir) as name,
        systems.logs_on_failure(folder := pathlib.Path(name)),
        systems.flaredb(folder / "source", 3, ["--memory", options.memory]) as cluster,
    ):
        folder.chmod(0o755)
        paths = Paths(cluster, folder, options, checks)
        for path in options.paths:
            started = time.monotonic()
            getattr(paths, path)()
            peaks = ", ".join(str(peak >> 20) for peak in cluster.peak_bytes())
            checks.say(f"       {path} took {time.monotonic() - started:.0f} s; the nodes' peaks are {peaks} MiB")
    checks.end()


if __name__ == "__main__":
    main()
