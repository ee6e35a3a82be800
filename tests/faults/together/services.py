"""The services that must make progress after each step, and a probe for each.

A probe causes or awaits an effect that began after the step. It runs no DDL and changes no setting, because that
rewrites the catalog and wakes the services, which would heal the faults that this program looks for.

To stay cheap, the probes of the KV service, Flight SQL and the console ask one node after each step, in turn. The tasks
with long pauses, which draw the heat map and scrub the files, only have to show an effect since they were last probed.
"""

import concurrent.futures
import datetime
import functools
import hashlib
import itertools
import random
import time
import urllib.error
import urllib.request

import psycopg

from tests.faults.together import grpc
from tests.faults.together.console import Console
from tests.faults.together.logs import Tail
from tests.faults.together.patience import PATIENCE_SECONDS, Fault, Setback, in_parallel, insist, require, until
from tests.faults.together.session import Session
from tests.faults.together.site import ARCHIVE_ROWS, DATABASES, OTHER

# A backup keeps its snapshot for two minutes after its end.
BACKUP_HOLD_SECONDS = 125
PROBE_HANG_SECONDS = 3 * PATIENCE_SECONDS
# A node adds a column to its heat map every 10 s, but not within 5 s after a request for it.
HEAT_MAP_PAUSE_SECONDS = 16
# The scrubber rests for 30 s between its passes.
SCRUB_PAUSE_SECONDS = 45
LOCK_WAIT_SECONDS = 20
LOG_POLL_SECONDS = 0.2
# Keeps a session on the node that it has reached.
NEAR = "-c flaredb.session_relay=off"

# The probes by the names of their services. Each of the first kind runs in every database.
OF_DATABASE = {}
OF_CLUSTER = {}


def service(probes):
    def register(probe):
        probes[probe.__name__] = probe
        return probe

    return register


class Observer:
    """What one probe keeps from step to step. Its session is long-lived, as an application's is."""

    def __init__(self, site, database, node):
        self.site = site
        self.database = database
        self.bank = site.banks[database]
        self.sql = Session(site.source, database, node)
        self.audit_lines = Tail(site.source.folder, "*.audit")
        self.log_lines = Tail(site.source.folder, "*.log")
        self.other_session = None
        self.consoles = [Console(site.source, n) for n in range(site.source.count)]
        self.turns = itertools.cycle(range(site.source.count))
        # What the probe has last read from each node, and when, by the wall clock.
        self.readings = {}
        self.read_at = {}

    def elsewhere(self, cluster, database, **options):
        """The probe's second session. It is replaced along with its cluster or database."""
        session = self.other_session
        if session and (session.cluster, session.database) == (cluster, database):
            return session

        if session:
            session.close()
        self.other_session = Session(cluster, database, self.sql.node, **options)
        return self.other_session

    def wait_for_growth(self, what, measure):
        """Waits until `measure` is greater than at the poll before. A counter may fall when a node restarts."""
        values = []

        def has_grown():
            values.append(measure() or 0)
            return len(values) > 1 and values[-1] > values[-2]

        until(what, has_grown)


@service(OF_DATABASE)
def transfers(observer):
    observer.bank.follow(observer.sql)


@service(OF_DATABASE)
def subscription(observer):
    observer.site.banks[OTHER[observer.database]].follow(observer.sql)


@service(OF_DATABASE)
def standby(observer):
    observer.bank.follow(observer.elsewhere(observer.site.standby, observer.database))


@service(OF_DATABASE)
def slot(observer):
    mark = observer.bank.mark()
    reader = observer.site.slots[observer.database]
    until("the slot sends a new transfer", lambda: max(reader.numbers, default=0) >= mark.next_number)
    observer.bank.check_numbers(list(reader.numbers), mark)


def resume_jobs(cluster):
    """Lets the cron jobs of a restored or forked cluster run. Under cluster version 8, a setting pauses them."""
    with Session(cluster, "postgres") as session:
        if session.insist("SHOW cron.launch_active_jobs") == "off":
            session.insist("ALTER SYSTEM RESET cron.launch_active_jobs")
        elif session.insist("SELECT to_regclass('flaredb.paused_jobs')"):
            session.insist("SELECT flaredb.resume_jobs()")


def wait_for_tick(session):
    now = session.insist("SELECT now()")
    until("a new tick of the cron job", lambda: session.value("SELECT at FROM ticks WHERE at > %s LIMIT 1", now))


@service(OF_DATABASE)
def cron(observer):
    wait_for_tick(observer.sql)


def wait_for_expiry(session):
    row = session.insist("INSERT INTO expiring DEFAULT VALUES RETURNING id")
    until("an expired row is deleted", lambda: not session.value("SELECT id FROM expiring WHERE id = %s", row))


@service(OF_DATABASE)
def ttl(observer):
    wait_for_expiry(observer.sql)


@service(OF_DATABASE)
def audit(observer):
    note = observer.site.fresh("audited")
    observer.sql.insist(f"INSERT INTO notes VALUES ('{note}')")

    # The line is written before its statement runs, so there is nothing to wait for.
    lines = observer.audit_lines.new_lines()
    require(any(f"'{note}'" in line for _, line in lines), f"no audit line has the INSERT of '{note}'")


@service(OF_DATABASE)
def statement_statistics(observer):
    calls = """
        SELECT sum(calls) FROM pg_stat_statements JOIN pg_database d ON d.oid = dbid
        WHERE datname = current_database() AND starts_with(query, 'INSERT INTO ledger')"""
    observer.wait_for_growth("pg_stat_statements counts a transfer", lambda: observer.sql.value(calls))


@service(OF_DATABASE)
def table_statistics(observer):
    inserts = f"SELECT n_tup_ins FROM pg_stat_user_tables WHERE relname = 'ledger_{observer.database}'"
    observer.wait_for_growth("pg_stat_user_tables counts a transfer", lambda: observer.sql.value(inserts))


@service(OF_DATABASE)
def quotas(observer):
    tenant = observer.elsewhere(observer.site.source, observer.database, user="tenant")
    until("the size quota refuses a row", lambda: tenant.is_refused("INSERT INTO notes VALUES ('too much')", "53100"))

    large_value = "SELECT length(repeat('x', 20000000 + random()::int))"
    until("the memory quota refuses a value", lambda: tenant.is_refused(large_value, "53200"))


@service(OF_DATABASE)
def branch(observer):
    standing = observer.site.branches[observer.database]
    session = observer.elsewhere(observer.site.source, standing.name)
    require(observer.bank.check(session, standing.mark) == standing.transfers, "the branch's ledger has changed")

    # Most rows have not been touched yet, and come from the template's past.
    row = random.randint(1, ARCHIVE_ROWS)
    digest = session.insist("SELECT digest FROM archive WHERE id = %s", row)
    require(digest == hashlib.md5(str(row).encode()).hexdigest(), f"row {row} of the branch's archive is {digest}")


def is_prepared(session, gid):
    return session.insist("SELECT count(*) = 1 FROM pg_prepared_xacts WHERE gid = %s", gid)


def has_promise(session, gid):
    return session.insist("SELECT count(*) = 1 FROM promises WHERE gid = %s", gid)


def finish_prepared(session, gid):
    require(is_prepared(session, gid), f"the prepared transaction {gid} is gone")
    require(not has_promise(session, gid), f"the row of {gid} shows before its commit")

    # 42704 follows a try whose outcome was unknown.
    verb = random.choice(["COMMIT", "ROLLBACK"])
    insist(f"{verb} PREPARED", lambda: session.is_refused(f"{verb} PREPARED '{gid}'", "42704"))
    require(has_promise(session, gid) == (verb == "COMMIT"), f"{verb} PREPARED '{gid}' has had the opposite effect")


@service(OF_DATABASE)
def prepared_transaction(observer):
    """Ends the transaction that was prepared before the step, and prepares one for the next."""
    if gid := observer.site.prepared.pop(observer.database, None):
        finish_prepared(observer.sql, gid)

    def prepare():
        gid = observer.site.fresh("promise")
        observer.sql.run_each("BEGIN", f"INSERT INTO promises VALUES ('{gid}')", f"PREPARE TRANSACTION '{gid}'")
        return gid

    observer.site.prepared[observer.database] = until("a transaction is prepared", prepare)


@service(OF_DATABASE)
def relay(observer):
    source = observer.site.source

    def is_relayed():
        observer.sql.node += 1
        entry = observer.sql.node % source.count
        with Session(source, observer.database, entry) as session:
            if int(session.value("SHOW port")) != source.sql[entry]:
                return True

            # PD gives a database a home from 20 accesses a second on, which the bank alone does not reach.
            session.run("UPDATE archive SET digest = digest WHERE id <= 16")
            return False

    until("a new session is relayed", is_relayed)


@service(OF_DATABASE)
def notifications(observer):
    listener = observer.elsewhere(observer.site.source, observer.database, options=NEAR)
    payload = observer.site.fresh("news")

    def has_arrived():
        listener.run("LISTEN news")
        observer.sql.run("SELECT pg_notify('news', %s)", payload)
        return payload in listener.payloads

    until("a notification arrives", has_arrived)


@service(OF_CLUSTER)
def standing_tasks(observer):
    if "view tasks" not in observer.site.offered:
        return

    failed = "SELECT array_agg((store_id, name, last_error)::text) FROM flaredb.tasks WHERE failures > 0"
    failures = observer.sql.insist(failed)
    require(not failures, f"standing tasks have failed: {failures}")


@service(OF_CLUSTER)
def change_log(observer):
    observer.site.wait_for_change_log()


@service(OF_CLUSTER)
def garbage_collection(observer):
    source = observer.site.source

    def is_held_by_backup():
        scheduled = source.call("backup schedule show")["last_backup"]
        scheduled_at = datetime.datetime.fromisoformat(scheduled).timestamp() if scheduled else 0
        return time.time() < max(scheduled_at, observer.site.backed_up_at) + BACKUP_HOLD_SECONDS

    def safe_point():
        return source.ctl("cluster", "status")["gc_safe_point"]

    before = insist("the safe point is read", safe_point)
    # A backup that has failed holds its snapshot too, and shows nowhere.
    seconds = PATIENCE_SECONDS + BACKUP_HOLD_SECONDS
    until("the safe point advances", lambda: safe_point() > before or is_held_by_backup(), seconds)


@service(OF_CLUSTER)
def readiness(observer):
    """Each node says that it is ready, PD has its heartbeats, and it takes a login over TLS."""
    source = observer.site.source
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def is_ready(n):
        try:
            direct.open(f"http://127.0.0.1:{source.http[n]}/readyz", timeout=20).close()
        except urllib.error.HTTPError as error:
            raise Setback(f"/readyz: {error.read().decode()}") from None
        except OSError as error:
            raise Setback(f"/readyz: {error}") from None

        heard = "SELECT min(silent_ms) < 5000 FROM flaredb.stores WHERE address = %s"
        with Session(source, "postgres", n, options=NEAR) as session:
            return session.value(heard, f"127.0.0.1:{source.grpc[n]}")

    for n in range(source.count):
        until(f"node {n + 1} is ready and heard by PD", lambda: is_ready(n))


@service(OF_CLUSTER)
def flight_sql(observer):
    n = next(observer.turns)
    word = observer.site.fresh("flown")
    query = f"SELECT upper('{word}') AS word FROM archive WHERE id = 1"
    result = insist(f"node {n + 1} answers by Flight SQL", lambda: grpc.query_flight(observer.site.source, n, query))
    require(word.upper().encode() in result, f"by Flight SQL, {query} gives {result}")


@service(OF_CLUSTER)
def key_values(observer):
    """What one node has accepted, the next one shows: at once if it is strong, and in the end if it is eventual."""
    source = observer.site.source
    writer = next(observer.turns)
    reader = (writer + 1) % source.count
    key = observer.site.fresh("key")
    pairs = grpc.encode({1: {1: key, 2: key.upper()}})

    for namespace in grpc.MODES:
        change = {1: namespace, 2: {1: key, 2: key.upper()}}
        insist(f"node {writer + 1} takes a key", lambda: grpc.call_kv(source, writer, "Write", change))

    found = insist(f"node {reader + 1} reads", lambda: grpc.call_kv(source, reader, "Read", {1: "strong", 2: key}))
    require(found == pairs, f"the strong {key} is read as {found}")

    # A list leaves out the writes that are still queued.
    only_key = {1: "eventual", 2: key, 3: f"{key}\0"}
    until(f"the eventual write of node {writer + 1}", lambda: grpc.call_kv(source, reader, "List", only_key) == pairs)


@service(OF_CLUSTER)
def console_charts(observer):
    """One node's console has a new sample of each node."""
    source = observer.site.source
    n = next(observer.turns)
    began_ms = 1000 * time.time()

    def has_new_samples():
        answer = observer.consoles[n].get("charts?names=memory&window_ms=60000")
        sampled = [series for series in answer["charts"][0]["series"] if series["values"][-1]]
        return answer["window"]["end_ms"] > began_ms and len(sampled) >= source.count

    until(f"the console of node {n + 1} has new samples of all nodes", has_new_samples)


@service(OF_CLUSTER)
def console_heat_map(observer):
    """A request adds a column too, so only those count that lie between two requests."""
    n = next(observer.turns)

    def has_grown_unasked():
        since, asked_at = observer.read_at.get(n, 0), time.time()
        try:
            columns = observer.consoles[n].get("heat_map")["columns"]
        finally:
            observer.read_at[n] = time.time()

        if any(since < column["at_ms"] / 1000 < asked_at - 0.001 for column in columns):
            return True
        time.sleep(HEAT_MAP_PAUSE_SECONDS)
        return False

    until(f"the heat map of node {n + 1} grows", has_grown_unasked)


@service(OF_CLUSTER)
def scrubber(observer):
    source = observer.site.source

    def new_count(n):
        count = source.metric(n, "flaredb_scrub_bytes_total")
        return count != observer.readings.get(n) and count

    for n in range(source.count):
        if time.time() > observer.read_at.get(n, 0) + SCRUB_PAUSE_SECONDS:
            observer.readings[n] = until(f"node {n + 1} scrubs its files", lambda: new_count(n))
            observer.read_at[n] = time.time()


@service(OF_CLUSTER)
def lock_waits(observer):
    """A wait for a row is logged. Then its blocker waits in turn, and the deadlock ends one of the two."""
    waiter, blocker = observer.sql, observer.elsewhere(observer.site.source, observer.database)
    first_row, second_row = (f"SELECT FROM archive WHERE id = {ARCHIVE_ROWS - n} FOR UPDATE" for n in range(2))
    timeout = f"SET LOCAL lock_timeout = '{LOCK_WAIT_SECONDS}s'"

    def is_victim(session, lock):
        try:
            return session.is_refused(lock, "40P01")
        except psycopg.errors.LockNotAvailable:
            raise Setback("a wait for a row has timed out") from None
        finally:
            session.run("ROLLBACK")

    def wait_for_log_line(wait):
        while not any("still waiting for a lock" in line for _, line in observer.log_lines.new_lines()):
            if concurrent.futures.wait([wait], LOG_POLL_SECONDS).done:
                raise Setback(f"a wait for a row has ended without a line in the log: {wait.exception()}")

    def has_victim():
        observer.log_lines.new_lines()
        blocker.run_each("BEGIN", first_row, timeout)
        waiter.run_each("BEGIN", second_row, timeout)
        waiter.run_each("SET LOCAL log_lock_waits = on", "SET LOCAL deadlock_timeout = '1ms'")

        with concurrent.futures.ThreadPoolExecutor() as pool:
            wait = pool.submit(is_victim, waiter, first_row)
            wait_for_log_line(wait)
            return is_victim(blocker, second_row) or wait.result()

    def attempt():
        try:
            return has_victim()
        except Exception:
            # Either may still hold its row.
            waiter.close()
            blocker.close()
            raise

    until("a wait is logged, and a deadlock is broken", attempt)


class Services:
    def __init__(self, site):
        self.site = site
        places = [(name, database, f"{name} in {database}") for name in OF_DATABASE for database in DATABASES]
        places += [(name, "postgres", name) for name in OF_CLUSTER]

        self.probes = {}
        for node, (name, database, title) in enumerate(places):
            probe = (OF_DATABASE | OF_CLUSTER)[name]
            self.probes[name, title] = functools.partial(probe, Observer(site, database, node))

    def check(self, resting=()):
        """Probes all services at once, except those that the step has stopped on purpose."""
        self.site.check_processes()
        probes = {title: probe for (name, title), probe in self.probes.items() if {name, title}.isdisjoint(resting)}
        try:
            in_parallel(probes, PROBE_HANG_SECONDS)
        except Fault as stall:
            # A panic or a client's error is the likely cause of a stall, so the report has both.
            try:
                self.site.check_processes()
            except Fault as cause:
                raise Fault(f"{stall}\n{cause}") from None
            raise
        self.site.check_processes()
