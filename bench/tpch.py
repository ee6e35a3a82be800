"""The 22 queries of TPC-H on one FlareDB node and one PostgreSQL, in alternating rounds.

This is not an official TPC result.

    ./dev bench tpch [--scale 0.1] [--rounds 3] [--queries N ...] [--baseline BINARY] [--python PYTHON] [--load-only]
    ./dev bench tpch --cluster --scale 1 [--keep FOLDER] [--parts rest changes gateway]
    ./dev bench tpch --cluster --scale 5 --memory 1GiB --timeout 600

DuckDB's extension `tpch` supplies the data and the queries; pip installs it into the cache folder unless --python has
it. Prints median seconds. Fails when an answer differs from PostgreSQL's, or a query fails or exceeds --timeout. From
scale 1 on it also fails when FlareDB takes more than 0.7 of PostgreSQL's time.

--load-only runs no queries. It times COPY into tables that have their foreign keys, on three nodes and on PostgreSQL
with two synchronous standbys. It fails when the speed is below 0.7 of PostgreSQL's, the row counts differ, or regions
do not keep their size.

--cluster compares three nodes with DuckDB on the same cores, and checks each answer against DuckDB's. Its parts have
these limits from scale 1 on:
  rest     the geometric mean of the speeds is at least 0.35 of DuckDB's, and the slowest query has 0.1
  changes  while 1 % of lineitem changes each minute, the geometric mean is at least 0.6 of that at rest
  gateway  in a join of orders and lineitem, the client's node takes at most 0.5 of the cluster's CPU time, whichever
           node that is
With --memory the speeds have no limits. Instead no node may pass 1.1 times that size, also during the load unless
--keep has spared it.
"""

import argparse
import collections
import contextlib
import json
import math
import pathlib
import random
import statistics
import sys
import tempfile
import threading
import time

import psycopg

from bench.writes import wait_until_idle
from tests.harness import pgbench, region_sizes
from tests.harness.arguments import positive
from tests.harness.checks import Checks, in_background
from tests.harness.duckdb_process import DuckDB, copy_file, install, with_primary_key
from tests.harness.servers import DurableFlareDB, FlareDB, Postgres, cpu_seconds
from tests.harness.tables import connect, regions_of

LIMIT_RATIO = 0.7
LOAD_SPEED_LIMIT, IDLE_DEADLINE_SECONDS = 0.7, 900
KEYS = {
    "region": "r_regionkey",
    "nation": "n_nationkey",
    "supplier": "s_suppkey",
    "customer": "c_custkey",
    "part": "p_partkey",
    "partsupp": "ps_partkey, ps_suppkey",
    "orders": "o_orderkey",
    "lineitem": "l_orderkey, l_linenumber",
}
FOREIGN_KEYS = {
    "nation": {"n_regionkey": "region"},
    "supplier": {"s_nationkey": "nation"},
    "customer": {"c_nationkey": "nation"},
    "partsupp": {"ps_partkey": "part", "ps_suppkey": "supplier"},
    "orders": {"o_custkey": "customer"},
    "lineitem": {"l_orderkey": "orders", "l_partkey, l_suppkey": "partsupp"},
}
# Without this index PostgreSQL needs hours for queries 17 and 20.
INDEX = "CREATE INDEX ON lineitem (l_partkey, l_suppkey)"
# The limits of --cluster: speeds as multiples of DuckDB's, the speed under changes as a multiple of that at rest, and
# shares.
MEAN_SPEED_LIMIT, SLOWEST_SPEED_LIMIT, CHANGED_SPEED_LIMIT, GATEWAY_SHARE_LIMIT, PEAK_MEMORY_LIMIT = (
    0.35,
    0.1,
    0.6,
    0.5,
    1.1,
)
PARTS = ["rest", "changes", "gateway"]
CHANGED_SHARE_A_MINUTE, CHANGES_A_SECOND, LINES_AN_ORDER = 0.01, 10, 4
# No query reads l_comment, so the answers stay those of DuckDB.
CHANGE = "UPDATE lineitem SET l_comment = reverse(l_comment) WHERE l_orderkey = ANY (%s::bigint[])"
LARGE_JOIN = "SELECT o_orderpriority, count(*), sum(l_extendedprice - o_totalprice) FROM orders JOIN lineitem ON l_orderkey = o_orderkey GROUP BY 1"
JOIN_SECONDS = 3


def generate(folder, options):
    """Writes DuckDB's database and the tables' files into `folder`.

    Returns each table's CREATE TABLE, and the queries with their numbers.
    """
    with DuckDB(folder / "tpch.duckdb", ["tpch"], options.python) as generator:
        generator.rows(f"CALL dbgen(sf = {options.scale})")
        return generator.export(folder), generator.rows("FROM tpch_queries()")


def select(queries, options):
    return [(number, query) for number, query in queries if not options.queries or number in options.queries]


def load_with_foreign_keys(system, folder, tables):
    """Returns the seconds until the last answer, those until the servers are idle, and the row counts."""
    with pgbench.connect(system) as session:
        for name, key in KEYS.items():
            references = "".join(
                f", FOREIGN KEY ({columns}) REFERENCES {parent}"
                for columns, parent in FOREIGN_KEYS.get(name, {}).items()
            )
            session.execute(with_primary_key(tables[name], key, references))
        print(f"{system.name}, seconds:", end=" ")
        marks = [time.monotonic()]
        for name in KEYS:
            copy_file(session, folder, name)
            marks.append(time.monotonic())
            print(f"{name} {marks[-1] - marks[-2]:.1f}", end=", ", flush=True)
        answer, idle = marks[-1] - marks[0], wait_until_idle(system, IDLE_DEADLINE_SECONDS) - marks[0]
        print(f"in all {answer:.1f}, until idle {idle:.1f}", flush=True)
        return answer, idle, [session.execute(f"SELECT count(*) FROM {name}").fetchone() for name in KEYS]


def compare_loads(folder, tables, options):
    checks, flags = Checks(), ["--split-size", str(options.split_size)]
    with (
        FlareDB(folder / "flaredb", flags, pinned=False) as cluster,
        region_sizes.monitor(cluster, checks, "lineitem", options),
    ):
        answer, idle, counts = load_with_foreign_keys(cluster, folder, tables)
    with Postgres(folder / "postgres") as postgres:
        their_answer, their_idle, their_counts = load_with_foreign_keys(postgres, folder, tables)
    if options.baseline:
        with FlareDB(folder / "baseline", flags, pinned=False, name="baseline", binary=options.baseline) as baseline:
            load_with_foreign_keys(baseline, folder, tables)
    checks.holds("the row counts equal PostgreSQL's", counts == their_counts)
    speed = their_answer / answer
    checks.holds(
        f"the speed is at least {LOAD_SPEED_LIMIT}",
        speed >= LOAD_SPEED_LIMIT,
        f"{speed:.2f}; until idle {their_idle / idle:.2f}",
    )
    checks.end()


def load(system, folder, tables, has_index=True):
    session, began = pgbench.connect(system), time.monotonic()
    for name, key in KEYS.items():
        with session.transaction():
            session.execute(with_primary_key(tables[name], key))
            copy_file(session, folder, name)
    if has_index:
        session.execute(INDEX)
    session.execute("VACUUM ANALYZE")
    print(f"{system.name}: loaded and analysed in {time.monotonic() - began:.1f} s", flush=True)
    return session


def compare(sessions, query, rounds):
    """The median seconds of each session, NaN after an error or a wrong answer.

    The first session's answer is the right one.
    """
    times, wanted = [[] for _ in sessions], None
    for session, seconds in list(zip(sessions, times)) * rounds:
        if math.nan in seconds:
            continue
        try:
            began, rows = time.monotonic(), session.execute(query).fetchall()
            took, answer = time.monotonic() - began, sorted(map(repr, rows))
            wanted = answer if wanted is None else wanted
            if answer != wanted:
                raise psycopg.DataError("another answer than PostgreSQL's")
            seconds.append(took)
        except psycopg.DatabaseError as error:
            print("     ", str(error).splitlines()[0])
            seconds[:] = [math.nan]
    return [statistics.median(seconds) for seconds in times]


def compare_with_postgres(folder, tables, queries, options):
    with contextlib.ExitStack() as stack:
        systems = [Postgres(folder / "postgres", standbys=0), FlareDB(folder / "flaredb", pinned=False, count=1)]
        if options.baseline:
            systems.append(
                FlareDB(folder / "baseline", pinned=False, count=1, name="baseline", binary=options.baseline)
            )
        sessions = [stack.enter_context(load(stack.enter_context(system), folder, tables)) for system in systems]
        for session in sessions:
            session.execute(f"SET statement_timeout = '{options.timeout}s'")
        print("query", *(f"{system.name:>10}" for system in systems))
        results = []
        for number, query in queries:
            results.append(compare(sessions, query, options.rounds))
            print(f"{number:>5}", *(f"{seconds:10.3f}" for seconds in results[-1]), flush=True)
    totals = [sum(column) for column in zip(*results)]
    print(
        "total",
        *(f"{seconds:10.3f}" for seconds in totals),
        f"  FlareDB takes {totals[1] / totals[0]:.2f} × PostgreSQL's time",
    )
    if options.baseline:
        both = [row for row in results if not math.isnan(row[2])]
        print(f"the {len(both)} queries that the baseline answers:", *(f"{sum(column):10.3f}" for column in zip(*both)))
    sys.exit(math.isnan(totals[1]) or (options.scale >= 1 and totals[1] > LIMIT_RATIO * totals[0]))


def equals_duckdb(rows, wanted):
    """Whether two answers have the same rows, in any order.

    DuckDB's quotients are doubles, so those may differ from the tenth digit on.
    """
    key = lambda row: [(value is None, value) for value in row]
    same = (
        lambda ours, theirs: math.isclose(ours, theirs, rel_tol=1e-9)
        if isinstance(theirs, float) and ours is not None
        else ours == theirs
    )
    pairs = zip(sorted(rows, key=key), sorted(wanted, key=key))
    return len(rows) == len(wanted) and all(
        len(ours) == len(theirs) and all(map(same, ours, theirs)) for ours, theirs in pairs
    )


class ClusterRun:
    """The measurements of --cluster on a loaded cluster and on DuckDB, the `peer`."""

    def __init__(self, cluster, peer, queries, options):
        self.cluster, self.peer, self.queries, self.options = cluster, peer, queries, options
        self.checks, self.answers = Checks(), {}
        self.sessions = [connect(cluster, node) for node in range(cluster.count)]
        for session in self.sessions:
            session.prepare_threshold = None
            session.execute(f"SET statement_timeout = '{options.timeout}s'")

    def seconds(self, query, node=0):
        """The seconds of one run on FlareDB, or NaN after an error or a wrong answer."""
        if query not in self.answers:
            self.answers[query] = self.peer.rows(query)
        try:
            began, rows = time.monotonic(), self.sessions[node].execute(query).fetchall()
            took = time.monotonic() - began
            if equals_duckdb(rows, self.answers[query]):
                return took
            print("      another answer than DuckDB's")
        except psycopg.DatabaseError as error:
            print("     ", str(error).splitlines()[0])
        return math.nan

    def check(self, name, figure, held):
        """Prints a figure.

        Its limit counts only for the whole benchmark: all queries, from scale 1 on, without a memory limit.
        """
        if self.options.scale >= 1 and not self.options.memory and not self.options.queries:
            self.checks.holds(name, held, figure)
        else:
            self.checks.say(f"       {name}: {figure}")

    def at_rest(self):
        """Compares with DuckDB in alternating rounds. Returns FlareDB's and DuckDB's median seconds by query number.

        A first run builds the column blocks, and is not counted. With --memory few of them fit, so it is the only one.
        """
        print("query    FlareDB     DuckDB  speed  first run")
        ours, theirs = {}, {}
        for number, query in self.queries:
            first = self.seconds(query)
            again = lambda: first if math.isnan(first) or self.options.memory else self.seconds(query)
            rounds = [(again(), self.peer.timed(query)[1]) for _ in range(self.options.rounds)]
            ours[number], theirs[number] = map(median, zip(*rounds))
            print(
                f"{number:>5} {ours[number]:10.3f} {theirs[number]:10.3f} {theirs[number] / ours[number]:6.2f} {first:10.3f}",
                flush=True,
            )
        print(f"total {sum(ours.values()):10.3f} {sum(theirs.values()):10.3f}")
        if speeds := self.speeds("at rest", ours, theirs):
            mean, slowest = statistics.geometric_mean(speeds.values()), min(speeds, key=speeds.get)
            self.check(
                f"the geometric mean of the speeds is at least {MEAN_SPEED_LIMIT}",
                f"{mean:.2f}",
                mean >= MEAN_SPEED_LIMIT,
            )
            least = speeds[slowest]
            self.check(
                f"each speed is at least {SLOWEST_SPEED_LIMIT}",
                f"{least:.2f} in query {slowest}",
                least >= SLOWEST_SPEED_LIMIT,
            )
        return ours, theirs

    def speeds(self, when, seconds, reference):
        """Checks that no query has failed.

        Returns the speeds of those that have a time in both `seconds` and `reference`.
        """
        failed = [number for number in seconds if math.isnan(seconds[number])]
        self.checks.holds(f"all answers {when} equal DuckDB's", not failed, f"not those of {failed}" if failed else "")
        return {number: speed for number in seconds if not math.isnan(speed := reference[number] / seconds[number])}

    def under_changes(self, at_rest, peer_at_rest):
        """Runs the queries while a client of another node updates the lines of random orders, at an even pace.

        A shared machine's speed drifts between the two phases. So each query is again compared with DuckDB, while the
        writer pauses. The cluster's background work may slow DuckDB then, so the limit also holds for the times alone.
        """
        [(rows,)] = self.peer.rows("SELECT count(*) FROM lineitem")
        orders = [key for (key,) in self.peer.rows("SELECT o_orderkey FROM orders USING SAMPLE 200000 ROWS")]
        rate, changed, began = rows * CHANGED_SHARE_A_MINUTE / 60, 0, time.monotonic()
        batch = math.ceil(rate / CHANGES_A_SECOND / LINES_AN_ORDER)
        writer_turn = threading.Lock()

        def change():
            nonlocal changed
            with writer_turn:
                if changed < rate * (time.monotonic() - began):
                    changed += self.sessions[1].execute(CHANGE, [random.sample(orders, batch)]).rowcount

        def peer_seconds(query):
            nonlocal began
            with writer_turn:
                pause_start, seconds = time.monotonic(), self.peer.timed(query)[1]
                began += time.monotonic() - pause_start
            return seconds

        with in_background(change, every=0.005):
            time.sleep(self.options.warm_up)
            before, first = changed, time.monotonic() - began
            rounds = [
                [(self.seconds(query), peer_seconds(query)) for _, query in self.queries]
                for _ in range(self.options.rounds)
            ]
            share = (changed - before) / rows / (time.monotonic() - began - first) * 60
        print("query   changing     DuckDB    at rest  speed")
        seconds, reference = {}, {}
        for (number, _), pairs in zip(self.queries, zip(*rounds)):
            seconds[number], theirs = map(median, zip(*pairs))
            reference[number] = at_rest[number] * theirs / peer_at_rest[number]
            print(
                f"{number:>5} {seconds[number]:10.3f} {theirs:10.3f} {at_rest[number]:10.3f} {reference[number] / seconds[number]:6.2f}"
            )
        self.check(
            "the writer keeps nine tenths of its pace",
            f"{share:.2%} of lineitem a minute",
            share >= 0.9 * CHANGED_SHARE_A_MINUTE,
        )
        if speeds := self.speeds("under changes", seconds, reference):
            mean = statistics.geometric_mean(speeds.values())
            by_clock = statistics.geometric_mean(at_rest[number] / seconds[number] for number in speeds)
            figure = f"{mean:.2f}; by the clock alone {by_clock:.2f}"
            self.check(
                f"the speed under changes is at least {CHANGED_SPEED_LIMIT} of that at rest",
                figure,
                min(mean, by_clock) >= CHANGED_SPEED_LIMIT,
            )

    def gateway_share(self):
        """Runs the large join through each node in turn, and checks the largest share that a gateway has of the
        cluster's CPU time.
        """
        used = lambda: [cpu_seconds({process.pid}) for process in self.cluster.processes]
        shares, times = [], []
        for node in range(self.cluster.count):
            times.append(self.seconds(LARGE_JOIN, node))
            before, end = used(), time.monotonic() + JOIN_SECONDS
            while time.monotonic() < end and not math.isnan(times[-1]):
                times.append(self.seconds(LARGE_JOIN, node))
            spent = [after - start for start, after in zip(before, used())]
            shares.append(spent[node] / sum(spent) if sum(spent) else math.nan)
            print(
                f"the join through node {node + 1}: {times[-1]:.3f} s; the nodes' CPU seconds:",
                *(f"{seconds:.2f}" for seconds in spent),
            )
        self.checks.holds("the join's answers equal DuckDB's", not math.isnan(sum(times)))
        held = all(share <= GATEWAY_SHARE_LIMIT for share in shares)
        self.check(
            f"the gateway's share of the CPU is at most {GATEWAY_SHARE_LIMIT}",
            ", ".join(f"{share:.2f}" for share in shares),
            held,
        )

    def run(self):
        options, [(version,)] = self.options, self.peer.rows("SELECT version()")
        leaders = collections.Counter(region["leader_store"] for region in regions_of(self.cluster, "lineitem"))
        print(
            f"DuckDB {version}; the regions of lineitem that each node leads:",
            *(leaders[self.cluster.store(n)] for n in range(self.cluster.count)),
        )
        at_rest = self.at_rest() if {"rest", "changes"} & set(options.parts) else None
        # The changes come last, because they leave work for the garbage collector.
        if "gateway" in options.parts:
            self.gateway_share()
        if "changes" in options.parts:
            self.under_changes(*at_rest)
        for node, peak in enumerate(self.cluster.peak_bytes() if options.memory else []):
            self.checks.at_most(
                f"the peak memory of node {node + 1}", peak / 2**20, PEAK_MEMORY_LIMIT * options.memory, "MiB"
            )
        self.checks.end()


def median(times):
    """The median, or NaN if one of the times is NaN."""
    return math.nan if any(map(math.isnan, times)) else statistics.median(times)


def compare_with_duckdb(folder, options):
    """Loads three nodes, unless `folder` has them from an earlier run, and measures."""
    record = folder / "loaded.json"
    loaded = json.loads(record.read_text()) if record.exists() else None
    if not loaded and any(folder.iterdir()):
        raise SystemExit(f"{folder} is not empty, and holds no finished load")
    if loaded and loaded["scale"] != options.scale:
        raise SystemExit(f"{folder} holds scale {loaded['scale']}")
    tables, queries = (None, loaded["queries"]) if loaded else generate(folder, options)
    flags = ["--memory", f"{options.memory}MiB"] if options.memory else []
    with DurableFlareDB(folder / "flaredb", flags, pinned=False) as cluster:
        if not loaded:
            # The index must not mislead the planner, which matters only where speeds count.
            load(cluster, folder, tables, has_index=not options.memory).close()
            for name in tables:
                (folder / f"{name}.txt").unlink()
            record.write_text(json.dumps({"scale": options.scale, "queries": queries}))
        wait_until_idle(cluster, IDLE_DEADLINE_SECONDS)
        with DuckDB(folder / "tpch.duckdb", python=install([], options.duckdb)) as peer:
            ClusterRun(cluster, peer, select(queries, options), options).run()


def mebibytes(text):
    """The type of a size such as 1GiB or 512MiB."""
    if text[-3:] not in ("GiB", "MiB"):
        raise argparse.ArgumentTypeError(f"{text} does not end in GiB or MiB")
    return positive(text[:-3]) << (10 if text.endswith("GiB") else 0)


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev bench tpch", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--scale", type=float, default=0.1)
    parser.add_argument("--rounds", type=positive, default=3)
    parser.add_argument("--queries", type=int, nargs="+", choices=range(1, 23), metavar="N", help="only these")
    parser.add_argument("--timeout", type=int, default=60, help="seconds for one query")
    parser.add_argument("--baseline", help="the binary of another build of FlareDB")
    parser.add_argument("--python", help="one that has the packages duckdb and duckdb-extension-tpch")
    loads = parser.add_argument_group("the load with foreign keys")
    loads.add_argument("--load-only", action="store_true", help="measures it instead of the queries")
    region_sizes.add_arguments(loads)
    nodes = parser.add_argument_group("three nodes beside DuckDB")
    nodes.add_argument("--cluster", action="store_true", help="measures them instead of one node beside PostgreSQL")
    nodes.add_argument("--parts", nargs="+", choices=PARTS, help="the default is all, or with --memory only rest")
    nodes.add_argument("--memory", type=mebibytes, help="the memory limit of each node, such as 1GiB")
    nodes.add_argument("--keep", type=pathlib.Path, metavar="FOLDER", help="keeps the loaded data there, or reuses it")
    nodes.add_argument("--warm-up", type=float, default=60, help="seconds of changes before the queries begin")
    nodes.add_argument(
        "--duckdb",
        default="2.0.1",
        metavar="VERSION",
        help="the release to compare with; pip installs it into the cache folder",
    )
    options = parser.parse_args()
    if options.cluster and (options.load_only or options.baseline):
        parser.error("--cluster excludes --load-only and --baseline")
    if not options.cluster and (options.parts or options.memory or options.keep):
        parser.error("--parts, --memory and --keep need --cluster")
    options.parts = options.parts or (["rest"] if options.memory else PARTS)
    return options


def main():
    options = arguments()
    if options.keep:
        options.keep.mkdir(parents=True, exist_ok=True)
        return compare_with_duckdb(options.keep.resolve(), options)
    with tempfile.TemporaryDirectory(prefix="flaredb-tpch-") as name:
        folder = pathlib.Path(name)
        folder.chmod(0o755)
        if options.cluster:
            return compare_with_duckdb(folder, options)
        tables, queries = generate(folder, options)
        if options.load_only:
            return compare_loads(folder, tables, options)
        compare_with_postgres(folder, tables, select(queries, options), options)


if __name__ == "__main__":
    main()
