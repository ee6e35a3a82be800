"""The benchmarks `overload` and `truncates`: whether one node keeps serving beside heavy statements and background
work.
"""

import collections
import itertools
import threading
import time

import psycopg

from tests.harness import pgbench
from tests.harness.checks import percentile
from tests.harness.systems import HealthMonitor, busy_loops, error_kind, flaredb, systems

HEAVY_SESSIONS = 16
# `{seat}` is the number of the session, so no two sessions write the same rows.
# Kinds that write come last: they leave dead rows behind.
HEAVY = {
    "group": ["SELECT count(*) FROM (SELECT pad, count(*) FROM big GROUP BY pad) x"],
    "json": ["SELECT length(json_agg(big)::text) FROM big WHERE id <= {rows} * 2 / 5"],
    "sort": ["SELECT id, pad FROM big ORDER BY pad OFFSET {rows} - 10"],
    "window": ["SELECT max(r) FROM (SELECT rank() OVER (PARTITION BY g ORDER BY pad) AS r FROM big) x"],
    "join": ["SELECT count(*) FROM big a JOIN big b USING (pad)"],
    "load": [
        "DROP TABLE IF EXISTS copy_{seat}",
        "CREATE TABLE copy_{seat} AS SELECT * FROM big WHERE id <= {rows} / 5",
    ],
    "update": ["BEGIN", "UPDATE big SET pad = pad || 'x' WHERE id % 16 = {seat}", "COMMIT"],
}
KINDS = (*HEAVY, "mix")
LIGHT = [
    "UPDATE small SET n = n + 1 WHERE id = 7",
    "SELECT n FROM small WHERE id = 7",
    "SELECT id % 7, sum(n) FROM small GROUP BY 1",
]
# The pause between two rounds of the light session, and after an error.
PAUSE_SECONDS = 0.01
# The time in which all sessions must end after they are cancelled.
CANCEL_DEADLINE_SECONDS = 120
QUERY_CANCELED = "57014"
TRUNCATES = 400
# The time in which a new session must connect, write and read.
ANSWER_SECONDS = 10


class Client(threading.Thread):
    """A session that runs one list of statements after the other until `stop` is set.

    It keeps the seconds that each list took.
    """

    def __init__(self, system, rounds, stop, pause=0, reconnects=False):
        super().__init__(daemon=True)
        self.system, self.rounds, self.stop, self.pause, self.reconnects = system, rounds, stop, pause, reconnects
        self.session = None if reconnects else pgbench.connect(system)
        self.seconds, self.finished, self.errors = [], 0, collections.Counter()

    def run(self):
        for statements in itertools.takewhile(lambda _: not self.stop.is_set(), self.rounds):
            began, pause = time.monotonic(), self.pause
            try:
                self.execute(statements)
                self.finished += 1
            except psycopg.Error as error:
                pause = max(pause, PAUSE_SECONDS)
                if not (self.stop.is_set() and error.sqlstate == QUERY_CANCELED):
                    self.errors[error_kind(error)] += 1
            self.seconds.append(time.monotonic() - began)
            self.stop.wait(pause)

    def execute(self, statements):
        if self.session is None or self.session.closed:
            self.session = pgbench.connect(self.system)
        elif self.session.info.transaction_status != psycopg.pq.TransactionStatus.IDLE:
            self.session.execute("ROLLBACK")
        try:
            for statement in statements:
                self.session.execute(statement)
        finally:
            if self.reconnects:
                self.session.close()

    def cancel(self):
        """Cancels until the thread ends: a request that arrives between two statements has no effect."""
        while self.is_alive():
            try:
                self.session.cancel()
            except psycopg.Error as error:
                self.errors[f"cancel: {error_kind(error)}"] += 1
            self.join(0.2)


def finish(system, light, heavy=()):
    """Cancels the heavy clients, lets the light one end its round, and closes all sessions.

    Returns the seconds that it took.
    """
    began = time.monotonic()
    cancels = [threading.Thread(target=client.cancel, daemon=True) for client in heavy]
    for thread in cancels:
        thread.start()
    for thread in (*cancels, light):
        thread.join(max(0, began + CANCEL_DEADLINE_SECONDS - time.monotonic()))
        if thread.is_alive():
            raise SystemExit(f"{system.name}: a session has not ended {CANCEL_DEADLINE_SECONDS} s after the load")
    took = time.monotonic() - began
    for client in (light, *heavy):
        if client.session:
            client.session.close()
    return took


def heavy_rounds(kind, seat, rows):
    """In the mix every session goes through all kinds, and each begins with another one."""
    kinds = list(HEAVY) if kind == "mix" else [kind]
    rounds = [[statement.format(seat=seat, rows=rows) for statement in HEAVY[name]] for name in kinds]
    return itertools.islice(itertools.cycle(rounds), seat, None)


Measurement = collections.namedtuple(
    "Measurement", "p99_ms median_ms longest_ms rounds finished cancel_seconds light_errors heavy_errors"
)


def measure(system, kind, loops, options):
    stop = threading.Event()
    heavy = [Client(system, heavy_rounds(kind, seat, options.rows), stop) for seat in range(HEAVY_SESSIONS)]
    light = Client(system, itertools.repeat(LIGHT), stop, PAUSE_SECONDS)
    with busy_loops(loops):
        for client in (*heavy, light):
            client.start()
        time.sleep(options.seconds)
        stop.set()
        finished = sum(client.finished for client in heavy)
        cancel_seconds = finish(system, light, heavy)
    latencies = (1000 * percentile(light.seconds, part) for part in (99, 50, 100))
    errors = sum((client.errors for client in heavy), collections.Counter())
    return Measurement(*latencies, len(light.seconds), finished, cancel_seconds, light.errors, errors)


def create_tables(system, rows):
    with pgbench.connect(system) as session:
        session.execute("CREATE TABLE big (id int PRIMARY KEY, g int, pad text)")
        session.execute(
            f"INSERT INTO big SELECT id, id % 1000, repeat(md5(id::text), 6) FROM generate_series(1, {rows}) id"
        )
        session.execute("CREATE TABLE small (id int PRIMARY KEY, n int)")
        session.execute("INSERT INTO small SELECT id, 0 FROM generate_series(1, 49) id")
        session.execute("ANALYZE")


def overload(options, report):
    with systems(options, 1, ["--memory", "1GiB"]) as (cluster, *peers):
        for system in (cluster, *peers):
            create_tables(system, options.rows)
        for kind, loops in itertools.product(options.kinds, options.busy):
            report.head(f"overload, {kind}, {loops} busy loops")
            with HealthMonitor(cluster) as monitor:
                ours = measure(cluster, kind, loops, options)
            report.errors("errors of the light session", ours.light_errors)
            report.errors("errors of the heavy sessions", ours.heavy_errors)
            monitor.report(report)
            compare(report, ours, measure(peers[0], kind, loops, options) if peers else None)


def compare(report, ours, theirs):
    for name, field in [
        ("light session: rounds", "rounds"),
        ("light session: median, ms", "median_ms"),
        ("light session: p99, ms", "p99_ms"),
        ("light session: longest round, ms", "longest_ms"),
        ("heavy statements that finished", "finished"),
        ("all cancelled after, s", "cancel_seconds"),
    ]:
        report.line(name, getattr(ours, field), f"PostgreSQL {round(getattr(theirs, field), 2):,}" if theirs else "")
    if theirs:
        report.at_most("light session's p99 ÷ PostgreSQL's", ours.p99_ms / theirs.p99_ms, 3, 1)
        report.details(
            f"PostgreSQL: {count} × {error}" for error, count in (theirs.light_errors + theirs.heavy_errors).items()
        )


def truncates(options, report):
    """Each TRUNCATE leaves garbage to delete. New sessions must be served while the node does that."""
    setup = [
        "CREATE TABLE t (k int PRIMARY KEY)",
        "CREATE TABLE small (id int PRIMARY KEY, n int)",
        "INSERT INTO small VALUES (7, 0)",
        "CREATE TABLE big (k int PRIMARY KEY, a int)",
        "CREATE INDEX ON big (a)",
        # With a row in the table, the large INSERT is an ordinary transaction and no bulk load.
        "INSERT INTO big VALUES (0, 0)",
    ]
    load = ["INSERT INTO big SELECT n, n FROM generate_series(1, 100000) n", *["TRUNCATE t"] * TRUNCATES]
    for at, loops in enumerate(options.busy):
        report.head(f"truncates, {loops} busy loops")
        with flaredb(options.folder / f"flaredb{at}", 1, ["--gc-retention", "1s"]) as cluster:
            pgbench.execute(cluster, *setup)
            stop = threading.Event()
            writer = Client(cluster, ([statement] for statement in load), stop)
            probe = Client(cluster, itertools.repeat(LIGHT[:2]), stop, pause=0.25, reconnects=True)
            with HealthMonitor(cluster) as monitor, busy_loops(loops):
                writer.start()
                probe.start()
                writer.join(CANCEL_DEADLINE_SECONDS + options.seconds)
                done, cpu = writer.finished, cluster.cpu_seconds()
                time.sleep(options.seconds)
                cpu = cluster.cpu_seconds() - cpu
                stop.set()
                finish(cluster, probe, [writer])
            report.none("statements that failed or did not end in time", len(load) - done)
            report.details(f"{count} × {error}" for error, count in writer.errors.items())
            report.line(
                "the INSERT and the TRUNCATEs, s", sum(writer.seconds), f"the INSERT alone {writer.seconds[0]:.2f}"
            )
            report.errors(f"errors of {len(probe.seconds)} new sessions", probe.errors)
            report.at_most("longest wait of a new session, s", max(probe.seconds), ANSWER_SECONDS)
            report.line(f"CPU of the node in the {options.seconds} s afterwards, s", cpu)
            monitor.report(report)
