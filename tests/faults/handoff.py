"""The workload `handoff` of `chaos`: no read may miss a commit that was acknowledged before the read began.

Each node has a writer and a reader for each table. The writers take turns to raise the version of a row, and hand the
acknowledged version to the readers, which must find at least that. The workload has a process of its own, so that it
does not delay the proxies between the nodes.
"""

import collections
import concurrent.futures
import contextlib
import itertools
import json
import random
import re
import subprocess
import sys
import threading
import time
import urllib.request

import psycopg

from tests.faults.invariants import ENDING_SECONDS

# The seconds between two writes of each table. A table gets read leases after 5 s without a write.
WRITE_INTERVALS = {"handoff_busy": 0.1, "handoff_quiet": 8}
# The longest pause of a reader. A node asks for leases on a table that it reads over 40 times a second.
READ_PAUSES = {"handoff_busy": 0.1, "handoff_quiet": 0.01}
# The part of the reads between two writes that are of the kind that earns a lease.
LEASE_READ_SHARE = 0.9
RECONNECT_SECONDS = 0.05
LEVELS = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"]
# The rows that one statement writes. The two lie in different regions.
WRITTEN_ROWS = [(7,), (93,), (7, 93)]
SCHEMA = [
    "CREATE TABLE {table} (id int PRIMARY KEY, code int UNIQUE, team int, tag int, version bigint)",
    "CREATE INDEX ON {table} (team)",
    "CREATE INDEX ON {table} (tag) INCLUDE (version)",
    "CREATE INDEX ON {table} (version)",
    "CREATE TABLE {table}_child (id int PRIMARY KEY, parent int REFERENCES {table})",
    "INSERT INTO {table} SELECT n, n, n, n, 0 FROM generate_series(1, 100) n",
    "INSERT INTO {table}_child SELECT n, n FROM generate_series(1, 100) n",
    "ALTER TABLE {table} SPLIT AT VALUES (50)",
]
READS = {
    "key": "SELECT version FROM {table} WHERE id = %(id)s",
    "unique index": "SELECT version FROM {table} WHERE code = %(id)s",
    "plain index": "SELECT version FROM {table} WHERE team = %(id)s",
    "covering index": "SELECT version FROM {table} WHERE tag = %(id)s",
    "changing index": "SELECT version FROM {table} WHERE version >= %(version)s AND id + 0 = %(id)s",
    "join": "SELECT version FROM {table}_child c JOIN {table} p ON p.id = c.parent WHERE c.id = %(id)s",
    "scan": "SELECT max(version) FROM {table} WHERE id + 0 = %(id)s",
}


def connect(port):
    return psycopg.connect(host="127.0.0.1", port=port, user="postgres", dbname="postgres", autocommit=True)


class Client:
    """One thread's sessions on one node, one for each isolation level."""

    def __init__(self, port):
        self.port, self.sessions = port, {}

    def run(self, level, is_block, statement, parameters=None):
        """Returns the rows once the transaction has committed, or None if it has failed or its outcome is unknown."""
        try:
            if level not in self.sessions:
                self.sessions[level] = connect(self.port)
                self.sessions[level].execute(f"SET default_transaction_isolation = '{level.lower()}'")
            session = self.sessions[level]
            with session.transaction() if is_block else contextlib.nullcontext():
                return session.execute(statement, parameters).fetchall()
        except psycopg.Error:
            if session := self.sessions.pop(level, None):
                session.close()
            time.sleep(RECONNECT_SECONDS)
            return None


class Workload:
    """The writers and readers of one table. `news` guards all that they change."""

    def __init__(self, table, ports, seconds):
        self.table, self.ports = table, ports
        self.began = time.monotonic()
        self.end = self.began + seconds
        self.news = threading.Condition()
        # The last acknowledged write, as the id and the version of a row.
        self.last_write = (WRITTEN_ROWS[0][0], 0)
        self.writes, self.reads, self.stale_reads = 0, collections.Counter(), []

    def write(self, node, chance):
        """Writes at fixed times, so that a node that hangs costs only its own turns."""
        client = Client(self.ports[node])
        for turn in itertools.count(node, len(self.ports)):
            due = self.began + turn * WRITE_INTERVALS[self.table]
            if due >= self.end:
                return
            if due < time.monotonic() - WRITE_INTERVALS[self.table]:
                continue
            time.sleep(max(0, due - time.monotonic()))

            condition = " OR ".join(f"id = {row}" for row in chance.choice(WRITTEN_ROWS))
            statement = f"UPDATE {self.table} SET version = version + 1 WHERE {condition} RETURNING id, version"
            if rows := client.run(chance.choice(LEVELS), chance.random() < 0.5, statement):
                with self.news:
                    self.last_write = chance.choice(rows)
                    self.writes += 1
                    self.news.notify_all()

    def read(self, node, chance):
        client, checked_write = Client(self.ports[node]), None
        while time.monotonic() < self.end:
            with self.news:
                is_new = self.news.wait_for(lambda: self.last_write != checked_write, READ_PAUSES[self.table])
                checked_write = self.last_write

            # A lease that outlasts a write shows only in the first reads after it.
            if self.table == "handoff_quiet" and (is_new or chance.random() < LEASE_READ_SHARE):
                self.check_read(client, node, checked_write, "key", LEVELS[0], is_block=False)
                if not is_new:
                    continue
            path, level = chance.choice(list(READS)), chance.choice(LEVELS)
            self.check_read(client, node, checked_write, path, level, is_block=chance.random() < 0.5)

    def check_read(self, client, node, write, path, level, is_block):
        row, version = write
        rows = client.run(level, is_block, READS[path].format(table=self.table), {"id": row, "version": version})
        if rows is None:
            return

        with self.news:
            self.reads.update(["all", f"node {node + 1}", path, level])
            if len(rows) != 1 or rows[0][0] is None or rows[0][0] < version:
                self.stale_reads.append(
                    f"after {time.monotonic() - self.began:.2f} s, node {node + 1} read {rows} by {path} at {level}"
                    f"{' in a block' if is_block else ''}, but version {version} of row {row} was acknowledged"
                )

    def report(self):
        wanted = [*(f"node {node + 1}" for node in range(len(self.ports))), *READS, *LEVELS]
        return {
            "writes": self.writes,
            "reads": self.reads["all"],
            "untested": [name for name in wanted if not self.reads[name]],
            "stale_reads": self.stale_reads,
        }


def start(cluster, seconds, seed):
    """Creates the tables, and returns the process that runs the workload for `seconds`."""
    with connect(cluster.sql[0]) as session:
        for table, statement in itertools.product(WRITE_INTERVALS, SCHEMA):
            session.execute(statement.format(table=table))

    command = [sys.executable, "-B", "-m", __name__, *map(str, [seconds, seed, *cluster.sql])]
    return subprocess.Popen(command, stdout=subprocess.PIPE, text=True)


def check(run, cluster, checks):
    """Waits for the process of `start`. A node, a kind of read or a level without a successful read is a failure."""
    try:
        output, _ = run.communicate(timeout=ENDING_SECONDS)
    except subprocess.TimeoutExpired:
        run.kill()
        checks.holds("handoff", False, "it did not end")
        return
    if run.returncode != 0:
        checks.holds("handoff", False, f"exit code {run.returncode}")
        return

    for table, report in json.loads(output).items():
        stale_reads, untested = report["stale_reads"], report["untested"]
        detail = f"{report['writes']} writes, {report['reads']} reads, {len(stale_reads)} of them stale"
        if untested:
            detail += f"; no read succeeded for {', '.join(untested)}"
        checks.holds(table, report["writes"] and not stale_reads and not untested, detail)
        for stale_read in stale_reads[:10]:
            checks.say(f"       {stale_read}")
    checks.say(f"       reads under a lease since each node's last start: {list(map(lease_reads, cluster.http))}")


def lease_reads(http_port):
    """The node's count of reads under a read lease; None if it does not answer."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with contextlib.suppress(OSError), opener.open(f"http://127.0.0.1:{http_port}/metrics", timeout=10) as response:
        counts = re.findall(r"^flaredb_follower_lease_reads_total\S* (\d+)$", response.read().decode(), flags=re.M)
        return sum(map(int, counts))
    return None


def main():
    seconds, seed, *ports = map(int, sys.argv[1:])
    workloads = [Workload(table, ports, seconds) for table in WRITE_INTERVALS]
    roles = [role for workload in workloads for role in (workload.write, workload.read)]
    tasks = list(itertools.product(roles, range(len(ports))))
    chance = random.Random(seed)
    with concurrent.futures.ThreadPoolExecutor(len(tasks)) as pool:
        for future in [pool.submit(role, node, random.Random(chance.random())) for role, node in tasks]:
            future.result()
    print(json.dumps({workload.table: workload.report() for workload in workloads}))


if __name__ == "__main__":
    main()
