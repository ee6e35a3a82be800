"""The reader of an outbox follows four writers on three nodes, and must get every row.

    ./dev faults outbox [--runs 50] [--rows 250] [--kill] [--dir FOLDER]

Each row has the id of its transaction. The reader takes only rows below the `xmin` of its snapshot, and goes on from
the last one. Each run is made at each isolation level, and all on one cluster. In every other run the sessions use
transaction blocks. With `--kill`, a node other than the reader's gets `kill -9` in each run and starts again.
Fails when the reader misses a row, or when a snapshot calls a row invisible that its statement sees.
"""

import argparse
import concurrent.futures
import contextlib
import pathlib
import tempfile
import time

import psycopg

from tests.harness.checks import Checks, wait_for
from tests.harness.servers import FlareDB

LEVELS = ["read committed", "repeatable read", "serializable"]
WRITERS = 4
# The time in which `xmin` must pass the last row once the writers are done.
CATCH_UP_SECONDS = 60
SCHEMA = """
DROP TABLE IF EXISTS outbox;
CREATE TABLE outbox (id bigserial PRIMARY KEY, tx xid8 NOT NULL DEFAULT pg_current_xact_id());
CREATE INDEX ON outbox (tx, id)
"""
NEXT_ROWS = """
SELECT tx::text AS position, id FROM outbox
WHERE (tx, id) > (%s::xid8, %s) AND tx < pg_snapshot_xmin(pg_current_snapshot()) ORDER BY tx, id LIMIT 100
"""
CALLED_INVISIBLE = "SELECT count(*) FROM outbox WHERE NOT pg_visible_in_snapshot(tx, pg_current_snapshot())"
HELD_BACK = "SELECT count(*) FROM outbox WHERE tx >= pg_snapshot_xmin(pg_current_snapshot())"


def connect(server, node, level):
    session = psycopg.connect(host="127.0.0.1", port=server.sql[node], user="postgres", autocommit=True)
    session.execute(f"SET default_transaction_isolation = '{level}'")
    return session


def execute(session, in_block, query, parameters=None):
    with session.transaction() if in_block else contextlib.nullcontext():
        return session.execute(query, parameters).fetchall()


def write(session, in_block, rows, may_fail):
    """Appends rows. With `may_fail`, stops at the first error."""
    with session, contextlib.suppress(*[psycopg.OperationalError] if may_fail else []):
        for _ in range(rows):
            execute(session, in_block, "INSERT INTO outbox DEFAULT VALUES RETURNING id")


class Reader:
    def __init__(self, session, in_block, may_fail):
        self.session = session
        self.in_block = in_block
        self.may_fail = may_fail
        self.position = ("0", 0)
        self.ids = []

    def query(self, query, parameters=None):
        """Runs a query. With `may_fail`, repeats it after 40001."""
        while True:
            with contextlib.suppress(*[psycopg.errors.SerializationFailure] if self.may_fail else []):
                return execute(self.session, self.in_block, query, parameters)

    def advance(self):
        """Reads the next rows. Returns whether there were any."""
        rows = self.query(NEXT_ROWS, self.position)
        self.ids += [row_id for _, row_id in rows]
        self.position = rows[-1] if rows else self.position
        return bool(rows)


def run(server, number, level, options):
    """Returns the numbers of committed rows, of those that the reader has missed, and of those called invisible."""
    in_block = number % 2 == 1
    reader_node = number % server.count
    victim = (reader_node + 1) % server.count if options.kill else None

    with connect(server, reader_node, level) as session, concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
        session.execute(SCHEMA)
        reader = Reader(session, in_block, options.kill)
        sessions = [connect(server, n % server.count, level) for n in range(WRITERS)]
        writers = [pool.submit(write, writer, in_block, options.rows, options.kill) for writer in sessions]

        called_invisible = 0
        while not all(writer.done() for writer in writers):
            # A commit with an unknown outcome, or one that waits for an election, counts as running for a while.
            if not reader.advance() and not options.kill:
                called_invisible += reader.query(CALLED_INVISIBLE)[0][0]
            if victim is not None and len(reader.ids) >= options.rows:
                server.kill(victim)
                server.restart(victim)
                victim = None
        for writer in writers:
            writer.result()
        if options.kill:
            server.wait_for_all_nodes()

        wait_for("xmin passes all rows", CATCH_UP_SECONDS, lambda: reader.query(HELD_BACK) == [(0,)])
        while reader.advance():
            pass
        committed = {row_id for (row_id,) in reader.query("SELECT id FROM outbox")}
        return len(committed), len(committed - set(reader.ids)), called_invisible


def main():
    parser = argparse.ArgumentParser(
        prog="./dev faults outbox", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--runs", type=int, default=50, help="for each isolation level")
    parser.add_argument("--rows", type=int, default=250, help="for each writer")
    parser.add_argument("--kill", action="store_true", help="kill and restart a node in each run")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()

    checks = Checks()
    with tempfile.TemporaryDirectory(prefix="flaredb-outbox-", dir=options.dir) as folder:
        with FlareDB(pathlib.Path(folder) / "flaredb", pinned=False) as server:
            for number in range(options.runs):
                for level in LEVELS:
                    began = time.monotonic()
                    committed, missed, called_invisible = run(server, number, level, options)
                    detail = f"{missed} of {committed} rows missed, {called_invisible} called invisible"
                    detail += f", {time.monotonic() - began:.1f} s"
                    checks.holds(f"run {number + 1} at {level}", committed and not missed + called_invisible, detail)
    checks.end()


if __name__ == "__main__":
    main()
