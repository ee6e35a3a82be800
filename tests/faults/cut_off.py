"""Logical replication while its node is cut off from the other two, but not from PostgreSQL.

    ./dev faults cut-off [--dir DIR]

PostgreSQL subscribes to three nodes, and the sending node is cut off. Then the cluster subscribes to PostgreSQL, and
the worker's node is cut off. Each happens to PD's node and to another. The subscriber must never be more than 10 s
behind.
"""

import argparse
import contextlib
import pathlib
import tempfile
import time

import psycopg

from tests.compat.subscription import LogicalPostgres
from tests.faults.network import ProxiedCluster
from tests.faults.subscription import PID_BITS
from tests.harness.checks import Checks, wait_for

LAG_MAX_SECONDS = 10
CUT_SECONDS = 20
SETTLE_SECONDS = 60
# PostgreSQL starts a subscription's worker at most once in this time: `wal_retrieve_retry_interval`.
RESTART_SECONDS = 5


def connect(port):
    return psycopg.connect(host="127.0.0.1", port=port, user="postgres", dbname="postgres", autocommit=True)


def longest_lag(publisher, subscriber, table, seconds):
    """Writes the time to `table` for `seconds`. Returns the greatest age of the subscriber's value."""
    end, longest, newest = time.monotonic() + seconds, 0, time.time()
    while time.monotonic() < end:
        with contextlib.suppress(psycopg.Error):
            publisher.execute(f"UPDATE {table} SET at = %s", [time.time()])
        with contextlib.suppress(psycopg.Error):
            newest = max([newest] + [at for (at,) in subscriber.execute(f"SELECT at FROM {table}")])
        longest = max(longest, time.time() - newest)
        time.sleep(0.1)
    return longest


def node_of(cluster, condition):
    """Waits for a session that meets `condition`, and returns its node."""

    def find():
        with contextlib.suppress(psycopg.Error), connect(cluster.sql[0]) as session:
            return session.execute(f"SELECT pid >> {PID_BITS} FROM pg_stat_activity WHERE {condition}").fetchone()

    (store,), _ = wait_for(condition, SETTLE_SECONDS, find)
    return [cluster.store(n) for n in range(3)].index(store)


def cut_off(cluster, postgres, checks, role, table):
    """Cuts off the node of the subscription `table`'s sender or worker, once as PD and once not."""
    for is_pd in (False, True):
        wait_for(
            "all stores are up",
            SETTLE_SECONDS,
            lambda: all(store["state"] == "up" for store in cluster.ctl("store", "list")),
        )
        time.sleep(RESTART_SECONDS)
        node = node_of(cluster, f"application_name = '{table}'")
        others = [n for n in range(3) if n != node]
        cluster.lead(1, cluster.store(node if is_pd else others[0]))
        with connect(cluster.sql[others[0]]) as session:
            pair = (session, postgres) if role == "sender" else (postgres, session)
            longest_lag(*pair, table, 2)
            cluster.cut(*[(node, other) for other in others], *[(other, node) for other in others])
            lag = longest_lag(*pair, table, CUT_SECONDS)
        cluster.heal()
        checks.at_most(f"lag after the {role} is cut off{' with PD' if is_pd else ''}", lag, LAG_MAX_SECONDS, "s")


def main():
    parser = argparse.ArgumentParser(
        prog="./dev faults cut-off", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--dir", help="where data goes")
    options, checks = parser.parse_args(), Checks()
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(
            stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-cut-off-", dir=options.dir))
        )
        folder.chmod(0o755)
        cluster = stack.enter_context(ProxiedCluster(folder / "flaredb", pinned=False))
        server = stack.enter_context(LogicalPostgres(folder / "postgres", "postgresql"))
        server.sql("ALTER SYSTEM RESET wal_retrieve_retry_interval")
        server.sql("SELECT pg_reload_conf()")
        postgres = stack.enter_context(connect(server.sql_port()))
        cluster.switch("disable", "balance-leader", "colocate-leader")
        with connect(cluster.sql[0]) as flaredb:
            for table, publisher, subscriber, ports in [
                ("outbound", flaredb, postgres, cluster.sql),
                ("inbound", postgres, flaredb, [server.sql_port()]),
            ]:
                for session in (publisher, subscriber):
                    session.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, at float8)")
                publisher.execute(f"INSERT INTO {table} VALUES (1, 0)")
                publisher.execute(f"CREATE PUBLICATION {table} FOR TABLE {table}")
                source = f"host={','.join(['127.0.0.1'] * len(ports))} port={','.join(map(str, ports))} user=postgres dbname=postgres"
                subscriber.execute(f"CREATE SUBSCRIPTION {table} CONNECTION '{source}' PUBLICATION {table}")
                wait_for("the first copy", SETTLE_SECONDS, lambda: subscriber.execute(f"SELECT FROM {table}").rowcount)
        cut_off(cluster, postgres, checks, "sender", "outbound")
        cut_off(cluster, postgres, checks, "worker", "inbound")
    checks.end()


if __name__ == "__main__":
    main()
