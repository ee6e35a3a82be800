"""The services that must make progress after each step, and a probe for each.

A probe causes or awaits an effect that began after the step. It runs no DDL and changes no setting, because that
rewrites the catalog and wakes the services, which would heal the faults that this program looks for.
"""

import datetime
import functools
import hashlib
import random
import time
import urllib.error
import urllib.request

from tests.faults.together.logs import Tail
from tests.faults.together.patience import PATIENCE_SECONDS, Fault, Setback, in_parallel, insist, require, until
from tests.faults.together.session import Session
from tests.faults.together.site import ARCHIVE_ROWS, DATABASES, OTHER

# A backup keeps its snapshot for two minutes after its end.
BACKUP_HOLD_SECONDS = 125
PROBE_HANG_SECONDS = 3 * PATIENCE_SECONDS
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
        self.other_session = None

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
