"""The clients of `./dev bench scale`: a pool of sessions for each node, of which six are in use at any time.

pgbench cannot be the client, because each of its clients keeps to one database. It would also end its sessions between
two measurements, and the next one would pay for preparing all statements again.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import math
import queue
import random
import threading

from psycopg import pq

from bench.application import MAX_TRIES, statements
from bench.sections import VARIABLE, Section

CLIENTS_A_NODE = 6
# A statement has its generic plan after this many runs.
WARM_UP_RUNS = 6
# Serialization failure and deadlock.
RETRIED_STATES = (b"40001", b"40P01")


def sections_of(workloads, size, pattern):
    """The short statements of these workloads whose names match `pattern`."""
    return [
        Section(name, script, size)
        for workload in workloads
        for name, script in statements("statements.sql", argparse.Namespace(workload=workload, only=pattern)).items()
    ]


def numbered(statement):
    """The text with a parameter for each use of a variable, as pgbench prepares it, and the variables in that order."""
    variables = []

    def parameter(match):
        variables.append(match[1])
        return f"${len(variables)}"

    return VARIABLE.sub(parameter, statement).encode(), variables


class Session:
    """A connection that runs all its sections once in a random order, and then again."""

    def __init__(self, port, database, sections, has_generic_plans):
        self.database = database
        self.sections = sections
        self.chance = random.Random()
        self.deck = []
        self.prepared = {}
        self.completed = 0
        self.retries = 0
        self.errors = collections.Counter()

        # libpq is called directly, because the clients share the machine's cores with the servers.
        conninfo = f"host=127.0.0.1 port={port} user=postgres dbname={database}"
        if has_generic_plans:
            conninfo += " options=-cplan_cache_mode=force_generic_plan"
        self.connection = pq.PGconn.connect(conninfo.encode())
        self.check_connection()

    def check_connection(self):
        if self.connection.status != pq.ConnStatus.OK:
            raise SystemExit(f"a client has no connection: {self.connection.error_message.decode()}")

    def host_port(self):
        """The SQL port of the node on which the session runs. A relay makes that another than it has connected to."""
        return int(self.connection.exec_(b"SHOW port").get_value(0, 0))

    def passes(self):
        """How often the session has run each of its sections."""
        return (self.completed + self.errors.total()) // len(self.sections)

    def run_next(self):
        """Runs one transaction. A conflict repeats it, and any other error is counted."""
        if not self.deck:
            self.deck = self.chance.sample(self.sections, len(self.sections))
        section = self.deck.pop()
        values = {variable: b"%d" % self.chance.randint(1, last) for variable, last in section.maxima.items()}

        for _ in range(MAX_TRIES):
            failure = self.attempt(section, values)
            if failure is None:
                self.completed += 1
                return

            self.check_connection()
            if self.connection.transaction_status != pq.TransactionStatus.IDLE:
                self.connection.exec_(b"ROLLBACK")
            if failure.error_field(pq.DiagnosticField.SQLSTATE) not in RETRIED_STATES:
                break
            self.retries += 1
        self.errors[f"{section.name}: {failure.error_message.decode().splitlines()[0]}"] += 1

    def attempt(self, section, values):
        """Returns the result of the first statement that fails, or None."""
        for statement in section.statements:
            if statement not in self.prepared:
                name = b"s%d" % len(self.prepared)
                text, variables = numbered(statement)
                result = self.connection.prepare(name, text)
                if result.status == pq.ExecStatus.FATAL_ERROR:
                    return result
                self.prepared[statement] = name, variables

            name, variables = self.prepared[statement]
            result = self.connection.exec_prepared(name, [values[variable] for variable in variables])
            if result.status == pq.ExecStatus.FATAL_ERROR:
                return result
        return None


class Clients:
    """The pools of `nodes` nodes. Each has a session for each database, and at least one for each client.

    `databases` maps names to sections, and `port_of(node, database)` tells where a session connects. With
    `shares_plans`, the sessions of one port and database have one plan cache. With `has_generic_plans`, a
    statement has its generic plan from the first run on.
    """

    def __init__(self, nodes, databases, port_of, shares_plans, has_generic_plans):
        names = list(databases) * math.ceil(CLIENTS_A_NODE / len(databases))
        places = [[(port_of(node, name), name) for name in names] for node in range(nodes)]
        neighbours = collections.Counter(place for of_node in places for place in of_node)

        runs = 1 if has_generic_plans else WARM_UP_RUNS
        self.pools = [queue.SimpleQueue() for _ in places]
        # For each session, the passes after which its statements are prepared and have their generic plans.
        self.warm_up_passes = {}
        for pool, of_node in zip(self.pools, places):
            for port, name in of_node:
                session = Session(port, name, databases[name], has_generic_plans)
                self.warm_up_passes[session] = math.ceil(runs / (neighbours[port, name] if shares_plans else 1))
                pool.put(session)
        self.sessions = list(self.warm_up_passes)
        self.stop = threading.Event()

    def close(self):
        for session in self.sessions:
            session.connection.finish()

    def are_warm(self):
        return all(session.passes() >= passes for session, passes in self.warm_up_passes.items())

    def completed(self):
        return sum(session.completed for session in self.sessions)

    def retries(self):
        return sum(session.retries for session in self.sessions)

    def errors(self):
        return sum((session.errors for session in self.sessions), collections.Counter())

    def wait(self, seconds):
        """Sleeps inside `running`. Raises an error as soon as a client has failed."""
        if self.stop.wait(seconds):
            for client in concurrent.futures.as_completed(self.futures):
                client.result()

    @contextlib.contextmanager
    def running(self):
        """Runs the clients during a `with` block. At its end, each finishes its transaction."""
        self.stop.clear()
        pools = self.pools * CLIENTS_A_NODE
        executor = concurrent.futures.ThreadPoolExecutor(len(pools))
        self.futures = [executor.submit(self.work, pool) for pool in pools]
        try:
            yield
        finally:
            self.stop.set()
            executor.shutdown(wait=False)
        for client in self.futures:
            client.result()

    def work(self, pool):
        try:
            while not self.stop.is_set():
                session = pool.get()
                session.run_next()
                pool.put(session)
        finally:
            self.stop.set()
