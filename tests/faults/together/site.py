"""All that a run keeps alive: the cluster with its features, its clients, its backup place and its standby."""

import contextlib
import dataclasses
import functools
import itertools
import random
import secrets
import shutil
import threading
import time

from tests.faults.together import bank, grpc
from tests.faults.together.cluster import PASSWORD, Cluster
from tests.faults.together.logs import Tail
from tests.faults.together.patience import HANG_SECONDS, describe, insist, is_setback, require, until
from tests.faults.together.session import Session
from tests.faults.together.slot import SlotReader

# Each has every feature, and subscribes to the bank of the other.
DATABASES = ("postgres", "shop")
OTHER = dict(zip(DATABASES, reversed(DATABASES)))
SETTINGS = {"pgaudit.log": "write, ddl, role", "flaredb.session_relay": "on", "flaredb.branch_fill_delay": "-1"}
# A branch copies a table of this size only as it is touched.
ARCHIVE_ROWS = 5000
# A probe needs only one transfer, tick or deletion, and each costs several Raft entries. So the pace is slow.
WRITERS = 2
TRANSFER_PAUSE_SECONDS = 4
SLOT_PAUSE_SECONDS = 3
JOB_INTERVAL_SECONDS = 6

SCHEMA = [
    "CREATE EXTENSION pg_stat_statements",
    "CREATE TABLE ticks (at timestamptz PRIMARY KEY DEFAULT clock_timestamp())",
    f"""CREATE TABLE expiring (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), at timestamptz DEFAULT now())
        WITH (ttl_expiration_expression = 'at', ttl_job_interval = '{JOB_INTERVAL_SECONDS}s')""",
    "CREATE TABLE promises (gid text PRIMARY KEY)",
    "CREATE TABLE notes (note text)",
    "GRANT INSERT ON notes TO tenant",
    "CREATE TABLE archive (id int PRIMARY KEY, digest text)",
    f"INSERT INTO archive SELECT n, md5(n::text) FROM generate_series(1, {ARCHIVE_ROWS}) n ON CONFLICT DO NOTHING",
    *(statement.format(bank=name) for name in DATABASES for statement in bank.TABLES),
]


@dataclasses.dataclass
class Branch:
    name: str
    mark: bank.Mark
    transfers: list


class Site:
    def __init__(self, program, folder):
        self.program = program
        self.folder = folder
        self.serials = itertools.count(1)
        # Ends the servers, also if the thread of the step that has started them never returns.
        self.servers = contextlib.ExitStack()
        # The commands and the SQL that the binary has, as `inventory` names them.
        self.offered = set()
        self.banks = {database: bank.Bank(database) for database in DATABASES}
        self.slots = {database: SlotReader(f"reader_{database}") for database in DATABASES}
        self.branches = {}
        self.prepared = {}
        self.standby = None
        self.follower = None
        self.backup_key = folder / "backup.key"
        # When the last command that takes a backup has ended, by the wall clock.
        self.backed_up_at = 0
        self.logs = [Tail(folder, "*.log"), Tail(folder, "*/*.log")]
        self.writers = []
        self.writers_stop = threading.Event()
        self.client_faults = []

    def fresh(self, name):
        """A name that nothing has had in this run."""
        return f"{name}_{next(self.serials)}"

    def fresh_path(self, name):
        return self.folder / self.fresh(name)

    def open(self, seed):
        self.source = self.new_cluster("source", 3).__enter__()
        insist("the first password", lambda: self.source.set_password("postgres"))
        self.backup_key.write_text(secrets.token_hex(32))
        self.begin_place()

        self.create_databases()
        self.create_namespaces()
        for database in DATABASES:
            self.connect_services(database)
        for database in DATABASES:
            self.start_clients(database, seed)
            self.replace_branch(database)
        self.replace_standby()

    def close(self):
        self.writers_stop.set()
        self.stop_follower()
        self.program.close()
        self.servers.close()

    def new_cluster(self, name, count):
        """A cluster that is not started yet. It ends with the run at the latest."""
        return self.servers.push(Cluster(self.program, self.fresh_path(name), count))

    def discard(self, cluster):
        """Ends a cluster, and deletes all but its logs."""
        cluster.__exit__()
        for n in range(cluster.count):
            shutil.rmtree(cluster.data_dir(n), ignore_errors=True)

    @contextlib.contextmanager
    def scratch(self, name, count=1):
        """Like `new_cluster`, for a `with` block. The cluster's files stay if the block fails."""
        cluster = self.new_cluster(name, count)
        try:
            yield cluster
        finally:
            cluster.__exit__()
        self.discard(cluster)

    def create_databases(self):
        with Session(self.source, "postgres") as session:
            session.create("CREATE DATABASE shop")
            session.create("CREATE ROLE visitor")
            session.create(f"CREATE ROLE tenant LOGIN PASSWORD '{PASSWORD}'")
            session.insist("ALTER ROLE tenant SET flaredb.max_database_size = '8kB'")
            session.insist("ALTER ROLE tenant SET flaredb.memory_limit = '8MB'")
            session.create("CREATE EXTENSION pg_cron")
            for name, value in SETTINGS.items():
                session.insist(f"ALTER SYSTEM SET {name} = '{value}'")

        for database in DATABASES:
            with Session(self.source, database) as session:
                for statement in SCHEMA:
                    session.create(statement)
                session.insist(
                    f"""INSERT INTO accounts_{database} SELECT generate_series(0, {bank.ACCOUNTS - 1}), 0
                    ON CONFLICT DO NOTHING"""
                )
                session.create(f"CREATE PUBLICATION bank FOR TABLE accounts_{database}, ledger_{database}")

    def create_namespaces(self):
        for name, mode in grpc.MODES.items():
            request = {1: {1: name, 2: mode}}
            insist("a namespace is created", lambda: grpc.call_kv(self.source, 0, "CreateNamespace", request))

    def connect_services(self, database):
        with Session(self.source, "postgres") as session:
            job = "SELECT cron.schedule_in_database(%s, %s, 'INSERT INTO ticks DEFAULT VALUES', %s)"
            session.insist(job, f"tick_{database}", f"{JOB_INTERVAL_SECONDS} seconds", database)

        # A slot of its own making would stay behind if CREATE SUBSCRIPTION met a setback.
        with Session(self.source, OTHER[database]) as session:
            session.create(f"SELECT pg_create_logical_replication_slot('feed_{database}', 'pgoutput')")

        publisher = self.source.conninfo(OTHER[database], range(self.source.count))
        with Session(self.source, database) as session:
            options = f"create_slot = false, slot_name = 'feed_{database}'"
            session.create(f"CREATE SUBSCRIPTION feed CONNECTION '{publisher}' PUBLICATION bank WITH ({options})")
            session.create(f"SELECT pg_create_logical_replication_slot('{self.slots[database].name}', 'pgoutput')")
            copied = "SELECT count(*) = 2 FROM pg_subscription_rel WHERE srsubstate = 'r'"
            until("the subscription's first copy", lambda: session.value(copied))

    def start_clients(self, database, seed):
        for n in range(WRITERS):
            rng = random.Random(f"{seed} {database} {n}")
            session = Session(self.source, database, node=len(self.writers))
            transfer = functools.partial(self.banks[database].transfer, session, rng)
            writer = self.keep_calling(f"a writer in {database}", transfer, TRANSFER_PAUSE_SECONDS, self.writers_stop)
            self.writers.append(writer)

        read = functools.partial(self.slots[database].read, Session(self.source, database))
        self.keep_calling(f"the slot's reader in {database}", read, SLOT_PAUSE_SECONDS, threading.Event())

    def keep_calling(self, name, action, pause, stop):
        def repeat():
            while not stop.wait(pause):
                try:
                    action()
                except Exception as error:
                    if not is_setback(error):
                        self.client_faults.append(f"{name}: {describe(error)}")
                        return

        thread = threading.Thread(target=repeat, daemon=True)
        thread.start()
        return thread

    def stop_writers(self):
        self.writers_stop.set()
        for writer in self.writers:
            writer.join(HANG_SECONDS)

    def marks(self):
        return {database: self.banks[database].mark() for database in DATABASES}

    def check_banks(self, cluster, marks):
        """Checks a cluster that is a copy of the source from after `marks`."""
        for database in DATABASES:
            with Session(cluster, database) as session:
                self.banks[database].check(session, marks[database])

    def replace_branch(self, database):
        """Gives a database a new standing branch, which is not filled. Returns the former one."""
        name = self.fresh(f"branch_of_{database}")
        mark = self.banks[database].mark()
        with Session(self.source, "postgres") as session:
            session.create(f"CREATE DATABASE {name} TEMPLATE {database} AS OF SYSTEM TIME '-0s'")
        with Session(self.source, name) as session:
            transfers = self.banks[database].check(session, mark)

        old_branch = self.branches.get(database)
        self.branches[database] = Branch(name, mark, transfers)
        return old_branch

    def drop_database(self, name):
        with Session(self.source, "postgres") as session:
            session.insist(f"DROP DATABASE IF EXISTS {name} WITH (FORCE)")

    def from_place(self):
        """The flags of a command that reads the scheduled backups."""
        return ["--from", self.place, "--key-file", self.backup_key]

    def set_schedule(self, every="10min"):
        flags = ["--to", self.place, "--key-file", self.backup_key, "--every", every, "--keep", "12min"]
        insist("the schedule is set", lambda: self.source.call("backup schedule set", *flags, "--log-every", "2s"))

    def begin_place(self):
        """Schedules backups to a new place."""
        self.place = self.fresh_path("place")
        self.set_schedule()
        self.wait_for_change_log()

    def wait_for_change_log(self):
        """Waits until the present can be restored."""
        with Session(self.source, "postgres") as session:
            now = session.insist("""SELECT to_char(now() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"')""")

        def has_passed():
            return (self.source.call("backup schedule show")["restorable_to"] or "") > now

        until("the change log passes the present", has_passed)

    def stop_follower(self):
        if self.follower:
            self.follower.kill()
            self.follower.wait()

    def start_follower(self):
        flags = ["--follow", *self.from_place(), *self.standby.endpoint()]
        self.follower = self.program.launch_with_log(self.folder / "follower.log", "restore", *flags)

    def replace_standby(self):
        self.stop_follower()
        if self.standby:
            self.discard(self.standby)

        self.wait_for_change_log()
        self.standby = self.new_cluster("standby", 1).__enter__()
        self.start_follower()
        for database in DATABASES:
            with Session(self.standby, database) as session:
                until("the standby has the tables", lambda: session.value("SELECT to_regclass('ledger_shop')"))

    def note_backup(self):
        self.backed_up_at = time.time()

    def check_processes(self):
        """Fails after a panic in any log, the end of a process that should run, or a fault that a client has seen."""
        lines = [entry for tail in self.logs for entry in tail.new_lines()]
        faults = [f"{path}: {line}" for path, line in lines if "panic" in line]

        processes = {f"node {n + 1}": self.source.processes[n] for n in range(self.source.count)}
        processes |= {"the standby": self.standby.processes[0], "restore --follow": self.follower}
        faults += [f"{name} has ended with {p.returncode}" for name, p in processes.items() if p.poll() is not None]

        faults += self.client_faults
        require(not faults, "\n".join(faults))
