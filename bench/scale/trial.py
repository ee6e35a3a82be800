"""One system under one form of the load: its data, its clients, and its measurements."""

import collections
import contextlib
import dataclasses
import statistics
import subprocess
import time

import psycopg

from bench.application import WORKLOADS
from bench.scale.clients import Clients, sections_of
from bench.scale.usage import node_cpu_seconds, scheduling, traffic
from tests.harness.servers import FlareDB

REGIONS_OF_ONE = 100
# PD merges a few of the regions again that are cut for a small database.
SPARE_REGIONS = 15
POLL_SECONDS = 1
# The load before a round that follows another system's: regions wake, and PD's averages of the load recover.
RESUME_SECONDS = 5
IDLE_SECONDS = 2
# The tables grow under the load, so splits are printed but do not count against PD's rest.
SPLIT_RULE = "split-region"
GROUP_SCHEDULERS = ("colocate-leader", "colocate-replica", "read-replica")
LEADING_STORE = """SELECT leader_store FROM flaredb.regions WHERE table_names <> '' AND leader_store IS NOT NULL
GROUP BY 1 ORDER BY sum(reads_per_s + writes_per_s) DESC NULLS LAST, count(*) DESC LIMIT 1"""


@dataclasses.dataclass
class Round:
    """All figures but `rate` and `operators` are for one transaction."""

    rate: float
    cpu_us: list[float]  # of each node
    messages: float
    switches: float
    retries: float
    operators: collections.Counter


def moves(operators):
    return sum(count for rule, count in operators.items() if rule != SPLIT_RULE)


class Trial:
    """`nodes` is the number of pools. `workloads` maps the name of each database to the workloads in it."""

    def __init__(self, system, nodes, workloads, size, options):
        self.system = system
        self.nodes = nodes
        self.workloads = workloads
        self.size = size
        self.options = options
        self.is_flaredb = isinstance(system, FlareDB)
        self.clients = None
        self.errors = collections.Counter()
        self.rounds = []
        self.paused_schedulers = []
        # Without load: the cores that the median node uses, and the messages a second of all nodes.
        self.idle_cores = 0
        self.idle_messages = 0

    def connect(self, database="postgres"):
        port = self.system.sql_port()
        return psycopg.connect(host="127.0.0.1", port=port, user="postgres", dbname=database, autocommit=True)

    def load(self):
        """Makes the databases. Those with the same workloads are copies of the first."""
        templates = {}
        with self.connect() as session:
            for database, workloads in self.workloads.items():
                if workloads in templates:
                    session.execute(f"CREATE DATABASE {database} TEMPLATE {templates[workloads]}")
                    continue

                session.execute(f"CREATE DATABASE {database}")
                psql = ["psql", "-Xq", "-h", "127.0.0.1", "-p", str(self.system.sql_port()), "-U", "postgres"]
                files = [f"--file={WORKLOADS / workload / 'schema.sql'}" for workload in workloads]
                variables = ["-v", "ON_ERROR_STOP=1", "-v", f"n={self.size}"]
                subprocess.run([*psql, *variables, *files, "-c", "VACUUM", database], check=True)
                templates[workloads] = database

    def cut_into_regions(self):
        """Halves the largest regions until there are enough. Only a small `--size` needs that."""
        end = time.monotonic() + self.options.deadline
        while (missing := REGIONS_OF_ONE + SPARE_REGIONS - len(self.regions())) > 0 and time.monotonic() < end:
            for region in sorted(self.regions(), key=lambda region: -region["bytes"])[: min(missing, 10)]:
                # A split is refused while PD changes the region. The next pass makes up for that.
                self.system.ask(0, "region", "split", region["id"], "--at-half")

    def regions(self):
        """The regions with rows of the databases, or with their indexes."""
        ids = set()
        for database in self.workloads:
            with self.connect(database) as session:
                rows = session.execute("SELECT region_id FROM flaredb.regions WHERE table_names <> ''")
                ids.update(region for (region,) in rows)
        return [region for region in self.system.ctl("region", "list") if region["id"] in ids]

    def leading_ports(self):
        """For each database, the SQL port of the store whose leaders serve most of its requests."""
        ports = {store["id"]: int(store["sql"].rsplit(":", 1)[1]) for store in self.system.ctl("store", "list")}
        found = {}
        for database in self.workloads:
            with self.connect(database) as session:
                found[database] = ports[session.execute(LEADING_STORE).fetchone()[0]]
        return found

    def turn_relay_on(self):
        with self.connect() as session:
            for database in self.workloads:
                session.execute(f"ALTER DATABASE {database} SET flaredb.session_relay = on")

    def open_sessions(self, pinned_ports=None):
        """Replaces all sessions. They go through all nodes, or to the ports that `pinned_ports` has for databases."""

        def port_of(node, database):
            if pinned_ports:
                return pinned_ports[database]
            return self.system.sql[node] if self.is_flaredb else self.system.sql_port()

        databases = {
            database: sections_of(workloads, self.size, self.options.statements)
            for database, workloads in self.workloads.items()
        }
        # The old sessions go on meanwhile, because no session is relayed to an idle database.
        with self.clients.running() if self.clients else contextlib.nullcontext():
            clients = Clients(
                self.nodes,
                databases,
                port_of,
                shares_plans=self.is_flaredb,
                has_generic_plans=self.options.generic_plans,
            )

        if self.clients:
            self.errors += self.clients.errors()
            self.clients.close()
        self.clients = clients

    def sessions_at_leaders(self):
        """The share of the sessions that run on their database's leading node."""
        ports = self.leading_ports()
        return statistics.mean(session.host_port() == ports[session.database] for session in self.clients.sessions)

    def settle(self):
        """Runs the load until the sessions are warm, and PD has moved nothing for `--rest` seconds.

        Returns the seconds until PD's last move, or None if there was no such rest before the deadline.
        """
        began = last_move = time.monotonic()
        earlier = scheduling(self.system) if self.is_flaredb else None
        with self.clients.running():
            while True:
                self.clients.wait(POLL_SECONDS)
                if self.is_flaredb:
                    later = scheduling(self.system)
                    if moves(later.changes_since(earlier)):
                        last_move = time.monotonic()
                    earlier = later

                is_at_rest = not self.is_flaredb or time.monotonic() - last_move >= self.options.rest
                if self.clients.are_warm() and (is_at_rest or time.monotonic() - began > self.options.deadline):
                    return last_move - began if is_at_rest else None

    def pause(self):
        """Keeps the placement as it is while other systems are measured. PD would balance an idle cluster anew.

        `GROUP_SCHEDULERS` stay on. Without them PD would forget the groups, and let go of their replicas.
        """
        if self.is_flaredb:
            schedulers = self.system.ctl("scheduler", "list")
            names = [scheduler["name"] for scheduler in schedulers if scheduler["enabled"]]
            self.paused_schedulers = [name for name in names if name not in GROUP_SCHEDULERS]
            self.system.switch("disable", *self.paused_schedulers)

    def resume(self):
        with self.clients.running():
            self.clients.wait(RESUME_SECONDS)
            if self.is_flaredb:
                self.system.switch("enable", *self.paused_schedulers)

    def measure_idle(self):
        # The work that follows the last commits ends first.
        time.sleep(IDLE_SECONDS / 2)
        began = time.monotonic()
        cpu_before = node_cpu_seconds(self.system)
        before = traffic(self.system)

        time.sleep(IDLE_SECONDS)
        seconds = time.monotonic() - began
        cores = [(now - then) / seconds for now, then in zip(node_cpu_seconds(self.system), cpu_before)]
        self.idle_cores = statistics.median(cores)
        self.idle_messages = (traffic(self.system).messages - before.messages).total() / seconds

    def measure(self):
        """Adds a round. The counters are read while the clients stand still, so they cover whole transactions."""
        scheduling_before = scheduling(self.system) if self.is_flaredb else None
        completed_before = self.clients.completed()
        retries_before = self.clients.retries()
        before = traffic(self.system)
        cpu_before = node_cpu_seconds(self.system)

        began = time.monotonic()
        with self.clients.running():
            self.clients.wait(self.options.seconds)
        seconds = time.monotonic() - began

        cpu_after = node_cpu_seconds(self.system)
        after = traffic(self.system)
        completed = self.clients.completed() - completed_before
        if not completed:
            raise SystemExit(f"{self.system.name}: no transaction has succeeded: {self.clients.errors()}")

        operators = collections.Counter()
        if self.is_flaredb:
            operators = scheduling(self.system).changes_since(scheduling_before)
        self.rounds.append(
            Round(
                rate=completed / seconds,
                cpu_us=[1e6 * (now - then) / completed for now, then in zip(cpu_after, cpu_before)],
                messages=(after.messages - before.messages).total() / completed,
                switches=(after.switches - before.switches).total() / completed,
                retries=(self.clients.retries() - retries_before) / completed,
                operators=operators,
            )
        )
