"""Runs statements on one node, and watches its life, its memory and its CPU time."""

import contextlib
import dataclasses
import pathlib
import select
import time

import psycopg
from psycopg import pq

from tests.harness.servers import TICKS

MEMORY_MIB = 512
TIMEOUT_SECONDS = 0.2
# The node is killed beyond these, so that one call cannot take the machine.
KILL_AT_MIB = 3 * MEMORY_MIB
KILL_AFTER_CPU_SECONDS = 4
KILL_AFTER_SECONDS = 120
POLL_SECONDS = 0.02


@dataclasses.dataclass
class Outcome:
    # Empty after a success.
    sqlstate: str = ""
    message: str = ""
    has_ended_node: bool = False
    has_panicked: bool = False
    peak_mib: float = 0
    # The node's CPU time from the statement's timeout to its end.
    overrun_seconds: float = 0


class Node:
    """The session is that of a role without privileges."""

    def __init__(self, cluster, role):
        self.cluster = cluster
        self.role = role
        self.session = None
        self.panics = 0

    def connect(self, user):
        return psycopg.connect(
            f"host=127.0.0.1 port={self.cluster.sql[0]} user={user} dbname=postgres", autocommit=True
        )

    def run(self, statement, timeout=TIMEOUT_SECONDS, ending="ROLLBACK"):
        outcome = self._run(statement, timeout, ending)
        # PostgreSQL answers XX000 to many odd arguments too, so only the log tells a panic.
        if outcome.sqlstate in ("XX000", "08006"):
            panics = (self.cluster.folder / "node1.log").read_text(errors="replace").count("panicked")
            outcome.has_panicked = panics > self.panics
            self.panics = panics
        return outcome

    def _run(self, statement, timeout, ending):
        if self.session is None or self.session.closed:
            self.session = self.connect(self.role)
        process = self.cluster.processes[0]
        # This sets the peak of the resident memory back to its present value.
        pathlib.Path(f"/proc/{process.pid}/clear_refs").write_text("5")

        outcome = Outcome()
        self.session.execute(f"SET statement_timeout = {round(timeout * 1000)}; BEGIN")
        try:
            is_answered = self._await_answer(statement, timeout, outcome)
            outcome.peak_mib = self.cluster.peak_bytes()[0] / 2**20
            if is_answered:
                self.session.execute(ending)
                return outcome
        except (psycopg.Error, IndexError) as error:
            outcome.message = outcome.message or str(error)
            outcome.sqlstate = outcome.sqlstate or getattr(error, "sqlstate", None) or "08006"
            if self._is_alive():
                self.session.close()
                return outcome
            outcome.has_ended_node = True

        self._restart()
        return outcome

    def _await_answer(self, statement, timeout, outcome):
        """Returns False if the node has to be killed."""
        connection = self.session.pgconn
        connection.send_query(statement.encode())
        began = time.monotonic()
        cpu_at_timeout = None

        while True:
            connection.flush()
            select.select([connection.socket], [], [], POLL_SECONDS)
            connection.consume_input()
            if time.monotonic() - began >= timeout:
                cpu_at_timeout = cpu_at_timeout or self._cpu_seconds()
                outcome.overrun_seconds = self._cpu_seconds() - cpu_at_timeout
            if not connection.is_busy():
                break
            if time.monotonic() - began > KILL_AFTER_SECONDS:
                outcome.overrun_seconds = KILL_AFTER_SECONDS
            if outcome.overrun_seconds > KILL_AFTER_CPU_SECONDS or self.cluster.resident_bytes()[0] > KILL_AT_MIB << 20:
                return False

        while (result := connection.get_result()) is not None:
            if result.status == pq.ExecStatus.FATAL_ERROR:
                outcome.sqlstate = (result.error_field(pq.DiagnosticField.SQLSTATE) or b"08006").decode()
                outcome.message = result.error_message.decode(errors="replace")[:200]
        return True

    def _cpu_seconds(self):
        fields = pathlib.Path(f"/proc/{self.cluster.processes[0].pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / TICKS

    def _is_alive(self):
        with contextlib.suppress(psycopg.Error), self.connect(self.role):
            return True
        return False

    def _restart(self):
        self.session.close()
        self.cluster.kill(0)
        self.cluster.restart(0)
        self.cluster.wait_for_all_nodes()
