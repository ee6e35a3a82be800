"""The throughput that a database with 4 busy sessions keeps beside one with 64, on FlareDB and on PostgreSQL in turns.

    ./dev bench shares [--nodes 1,3] [--workloads select-only,tpcb-like,join,report,copy] [--seconds 8]
        [--rounds 3] [--only flaredb]

No weight or limit is set. Both databases run the same workload, and spread their sessions over the nodes. Each round
measures the small database alone, and then while the large one runs. Prints the medians. Fails when FlareDB's small
database keeps less than 35 % of its throughput, or when a transaction of a database that is alone is delayed.
"""

import argparse
import concurrent.futures
import pathlib
import statistics
import tempfile
import time

from tests.harness import pgbench, systems
from tests.harness.arguments import positive
from tests.harness.checks import Checks
from tests.harness.servers import FlareDB

LEAST_PERCENT = 35
SESSIONS = {"small": 4, "large": 64}
# The large database runs this many seconds longer at each end, so that it is busy throughout the measurement.
MARGIN_SECONDS = 2
JOIN = """\\set aid random(1, 100000 * :scale - 2000)
SELECT t.tid, count(*), sum(a.abalance + t.tbalance) FROM pgbench_accounts a JOIN pgbench_tellers t ON t.bid = a.bid
WHERE a.aid BETWEEN :aid AND :aid + 1999 GROUP BY t.tid"""
# Each of the large database's sessions is within one such statement for seconds, so no delay of a start can help.
REPORT = """SELECT b.bid, count(*), sum(a.abalance + b.bbalance) FROM pgbench_accounts a JOIN pgbench_branches b USING (bid)
GROUP BY b.bid"""
SCRIPTS = {"select-only": "select-only", "tpcb-like": "tpcb-like", "join": {JOIN: 1}, "report": {REPORT: 1}}
WORKLOADS = [*SCRIPTS, "copy"]
COPY_DATA = "".join(f"{n}\t{n * 7}\tsome text of row {n}\n" for n in range(5000)).encode()


def connect(port, database):
    import psycopg

    return psycopg.connect(host="127.0.0.1", port=port, user="postgres", dbname=database, autocommit=True)


def copy_rate(port, database, sessions, seconds):
    """Returns the COPY statements a second of `sessions` that load one table."""

    def repeat_copy(connection):
        began, count = time.monotonic(), 0
        with connection:
            while time.monotonic() - began < seconds:
                with connection.cursor().copy("COPY loaded FROM STDIN") as copy:
                    copy.write(COPY_DATA)
                count += 1
        return count / (time.monotonic() - began)

    with concurrent.futures.ThreadPoolExecutor(sessions) as threads:
        return sum(threads.map(repeat_copy, [connect(port, database) for _ in range(sessions)]))


def throughput(system, options, workload, database, seconds):
    """Runs the sessions of one database, with a client process for each node. Returns their transactions a second."""
    ports = systems.gateway_ports(system, SESSIONS[database])

    def through_node(port):
        sessions = ports.count(port)
        if workload == "copy":
            return options.processes.submit(copy_rate, port, database, sessions, seconds).result()
        script = SCRIPTS[workload]
        return pgbench.run(
            system, script, "prepared", sessions, seconds, options.scale, port=port, database=database
        ).tps

    with concurrent.futures.ThreadPoolExecutor() as threads:
        return sum(threads.map(through_node, set(ports)))


def measure_round(system, options, workload):
    """Returns the throughput of the small database alone and beside the large one, and that of the large one."""
    alone = throughput(system, options, workload, "small", options.seconds)
    with concurrent.futures.ThreadPoolExecutor() as threads:
        large = threads.submit(throughput, system, options, workload, "large", options.seconds + 2 * MARGIN_SECONDS)
        time.sleep(MARGIN_SECONDS)
        beside = throughput(system, options, workload, "small", options.seconds)
        return alone, beside, large.result()


def load(system, options):
    for database in SESSIONS:
        pgbench.execute(system, f"CREATE DATABASE {database}")
        pgbench.initialise(system, options.scale, database)
        with connect(system.sql_port(), database) as session:
            session.execute("CREATE TABLE loaded (a int, b bigint, body text)")
            session.execute("INSERT INTO loaded VALUES (0, 0, 'not empty, so that no COPY is a bulk load')")
            session.execute("ANALYZE")


def delayed_transactions(cluster):
    with connect(cluster.sql_port(), "large") as session:
        return session.execute("SELECT sum(delayed_transactions) FROM flaredb.usage").fetchone()[0]


def check_lone_database(cluster, options, checks):
    before = delayed_transactions(cluster)
    throughput(cluster, options, "select-only", "large", options.seconds)
    delayed = delayed_transactions(cluster) - before
    checks.holds("a database that is alone is never delayed", delayed == 0, f"{delayed} transactions")


def compare(servers, options, workload, checks):
    rounds = {system.name: [] for system in servers}
    for system in servers * options.rounds:
        rounds[system.name].append(measure_round(system, options, workload))

    for system in servers:
        alone, beside, large = (statistics.median(column) for column in zip(*rounds[system.name]))
        percents = [100 * beside / alone for alone, beside, _ in rounds[system.name]]
        percent = statistics.median(percents)
        figures = (
            f"{percent:.0f} % ({min(percents):.0f} to {max(percents):.0f}), "
            f"{beside:,.1f} of {alone:,.1f} a second; the large one {large:,.1f}"
        )
        if isinstance(system, FlareDB):
            checks.holds(f"{workload} keeps {LEAST_PERCENT} %", percent >= LEAST_PERCENT, figures)
        else:
            checks.say(f"       {system.name}: {figures}")


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev bench shares", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--nodes", type=lambda text: [positive(count) for count in text.split(",")], default=[1, 3])
    parser.add_argument("--workloads", type=lambda text: text.split(","), default=WORKLOADS, help=", ".join(WORKLOADS))
    parser.add_argument("--scale", type=positive, default=10, help="of pgbench's tables in each database")
    parser.add_argument("--seconds", type=positive, default=8)
    parser.add_argument("--rounds", type=positive, default=3)
    parser.add_argument("--only", choices=["flaredb"], help="leaves PostgreSQL out")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()
    if unknown := set(options.workloads) - set(WORKLOADS):
        parser.error(f"no such workload: {', '.join(sorted(unknown))}")
    return options


def main():
    options, checks = arguments(), Checks()
    for nodes in options.nodes:
        print(f"{nodes} {'node' if nodes == 1 else 'nodes'}", flush=True)
        with (
            tempfile.TemporaryDirectory(prefix="flaredb-shares-", dir=options.dir) as folder,
            concurrent.futures.ProcessPoolExecutor(2 * nodes) as options.processes,
        ):
            options.folder = pathlib.Path(folder)
            options.folder.chmod(0o755)
            with systems.systems(options, nodes) as servers:
                for system in servers:
                    load(system, options)
                check_lone_database(servers[0], options, checks)
                for workload in options.workloads:
                    compare(servers, options, workload, checks)
    checks.end()


if __name__ == "__main__":
    main()
