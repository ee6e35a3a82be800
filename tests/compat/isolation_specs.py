"""Parses PostgreSQL's isolation specs (see src/test/isolation/README), and runs their permutations on a server."""

import dataclasses
import re
import select
import time

from psycopg import pq

# The interval at which the server is asked whether a running step waits for a lock.
POLL_SECONDS = 0.03
# A longer interval for a step that is not expected to wait, because polling slows it down.
PATIENT_SECONDS = 0.5
# A lock that was given up takes a moment to pass on, so a wait counts when it is seen this often in a row.
CONFIRMATIONS = 2
# The timeout for a session that is still blocked when its next step is due. It exceeds PostgreSQL's deadlock_timeout.
BLOCKED_SECONDS = 2.5
# The timeout for a step that neither ends nor waits for a lock.
STEP_SECONDS = 120
TOKEN = re.compile(r'#[^\n]*|(\{[^}]*\}|\([^)]*\)|"[^"]*"|[\w$]+)')


class Spec:
    """`setup` and `teardown` hold (session, SQL), where None is the control session. `steps` maps names to the same.
    A permutation is a list of (step, whether it has a marker)."""

    def __init__(self, path):
        self.name, self.sessions, self.steps, self.setup, self.teardown, self.permutations = (
            path.stem,
            [],
            {},
            [],
            [],
            [],
        )
        tokens, session = filter(None, TOKEN.findall(path.read_text())), None
        for token in tokens:
            if token == "session":
                session = next(tokens).strip('"')
                self.sessions.append(session)
            elif token in ("setup", "teardown"):
                getattr(self, token).append((session, next(tokens)[1:-1]))
            elif token == "step":
                name = next(tokens).strip('"')
                self.steps[name] = (session, next(tokens)[1:-1])
            elif token == "permutation":
                self.permutations.append([])
            elif token.startswith("("):
                self.permutations[-1][-1] = (self.permutations[-1][-1][0], True)
            else:
                self.permutations[-1].append((token.strip('"'), False))
        self.teardown.sort(key=lambda block: block[0] is None)
        piles = [[name for name, (owner, _) in self.steps.items() if owner == session] for session in self.sessions]
        self.permutations = self.permutations or list(interleavings(piles))


def interleavings(piles):
    if not any(piles):
        yield []
    for at, pile in enumerate(piles):
        for rest in interleavings([*piles[:at], pile[1:], *piles[at + 1 :]]) if pile else ():
            yield [(pile[0], False), *rest]


@dataclasses.dataclass
class Outcome:
    """The outcome of one step. `state` is "ok", an SQLSTATE, or "blocked" or "timeout" for a step that did not end."""

    step: str
    session: str
    sql: str
    state: str = "ok"
    message: str = ""
    results: list = dataclasses.field(default_factory=list)
    notices: list = dataclasses.field(default_factory=list)
    waits: bool = False


class Connection:
    def __init__(self, port, database, name=""):
        self.link = pq.PGconn.connect(
            f"host=127.0.0.1 port={port} user=postgres dbname={database} application_name='{name}'".encode()
        )
        if self.link.status != pq.ConnStatus.OK:
            raise SystemExit(self.link.error_message.decode())
        self.link.notice_handler, self.running = self.notice, None

    def notice(self, result):
        message = result.error_field(pq.DiagnosticField.MESSAGE_PRIMARY).decode()
        # FlareDB's notice about a parameter that it accepts without using it is not a difference in the outcome.
        if self.running and not re.fullmatch(r'parameter "[^"]*" has no effect in FlareDB', message):
            self.running.notices.append(message)

    def rows(self, sql):
        result = self.link.exec_(sql.encode())
        if result.status == pq.ExecStatus.FATAL_ERROR:
            raise SystemExit(f"{sql}: {result.error_message.decode()}")
        return rows_of(result)

    def start(self, outcome):
        self.running = outcome
        self.link.send_query(outcome.sql.encode())

    def poll(self):
        """Reads the available results. The step has ended when `running` is None."""
        self.link.consume_input()
        while self.running and not self.link.is_busy():
            outcome, result = self.running, self.link.get_result()
            if result is None:
                outcome.notices += [
                    f"NOTIFY {notify.relname.decode()} {notify.extra.decode()}"
                    for notify in iter(self.link.notifies, None)
                ]
                self.running = None
            elif result.status == pq.ExecStatus.FATAL_ERROR:
                outcome.state = (result.error_field(pq.DiagnosticField.SQLSTATE) or b"08006").decode()
                outcome.message = result.error_message.decode().splitlines()[0]
                if result.error_field(pq.DiagnosticField.SEVERITY) == b"FATAL":
                    self.close()
            elif result.command_status != b"EXPLAIN":
                is_ordered = re.search(r"\border\s+by\b", outcome.sql, re.IGNORECASE)
                outcome.results.append(
                    (
                        result.command_status.decode(),
                        rows_of(result) if is_ordered else sorted(rows_of(result), key=repr),
                    )
                )

    def close(self):
        self.running = None
        self.link.finish()


def rows_of(result):
    values = ([result.get_value(row, column) for column in range(result.nfields)] for row in range(result.ntuples))
    return [tuple(value if value is None else value.decode() for value in row) for row in values]


def blocked_in_postgres(monitor):
    blocked = (
        "SELECT pid FROM pg_stat_activity WHERE pg_blocking_pids(pid) || pg_safe_snapshot_blocking_pids(pid) <> '{}'"
    )
    return {int(pid) for (pid,) in monitor.rows(blocked)}


def blocked_in_flaredb(monitor):
    locks = monitor.rows("SELECT transaction, pid, waits_for FROM flaredb.locks")
    waits = [(pid, holders.split(", ")) for _, pid, holders in locks if pid and holders]
    if not waits:
        return set()
    alive = {name for (name,) in monitor.rows("SELECT transaction FROM flaredb.transactions")} | {
        name for name, pid, _ in locks if pid
    }
    return {int(pid) for pid, holders in waits if alive.issuperset(holders)}


class Runner:
    """Runs the permutations of one spec in a database of their own.

    `blocked` lists the process ids that wait for a lock.
    """

    def __init__(self, spec, port, blocked):
        self.spec, self.port, self.blocked, self.monitor = spec, port, blocked, Connection(port, "postgres")
        self.sessions, self.failed_setup, self.likely_to_wait = {}, None, set()

    def open(self):
        self.monitor.rows("CREATE DATABASE isolation_regression")
        for name in [None, *self.spec.sessions]:
            self.sessions[name] = Connection(self.port, "isolation_regression", f"isolation/{self.spec.name}/{name}")

    def drop_database(self):
        for session in self.sessions.values():
            session.close()
        self.sessions = {}
        self.monitor.rows("DROP DATABASE IF EXISTS isolation_regression WITH (FORCE)")
        for (role,) in self.monitor.rows("SELECT rolname FROM pg_roles WHERE rolname LIKE 'regress%'"):
            self.monitor.rows(f"DROP ROLE {role}")

    def close(self):
        self.drop_database()
        self.monitor.close()

    def run(self, permutation, expected=None):
        """The outcomes of setup, steps and teardown, as far as the run has come.

        `expected` are those of another server.
        """
        if self.failed_setup:
            return self.failed_setup
        if not self.sessions:
            self.open()
        outcomes = []
        waiting = self.spec.steps if expected is None else {outcome.step for outcome in expected if outcome.waits}
        self.likely_to_wait = {step for step, has_marker in permutation if has_marker or step in waiting}
        if not self.run_blocks("setup", outcomes):
            self.failed_setup = outcomes
        elif not (self.run_steps(permutation, outcomes) and self.run_blocks("teardown", outcomes)):
            self.drop_database()
        return outcomes

    def run_blocks(self, kind, outcomes):
        for name, sql in getattr(self.spec, kind):
            outcomes.append(Outcome(kind, name, sql))
            self.sessions[name].start(outcomes[-1])
            if not self.finish(self.sessions[name]) or (
                outcomes[-1].state != "ok" and (kind == "setup" or name is None)
            ):
                return False
            outcomes[-1].notices.clear()
        return True

    def run_steps(self, permutation, outcomes):
        for step, has_marker in permutation:
            outcome = Outcome(step, *self.spec.steps[step])
            session = self.sessions[outcome.session]
            if not self.finish(session):
                return False
            outcomes.append(outcome)
            session.start(outcome)
            self.settle()
            # A marker says that it depends on timing whether the step is seen to wait.
            outcome.waits = session.running is not None and not has_marker
        return all(
            self.finish(session) and session.link.status == pq.ConnStatus.OK for session in self.sessions.values()
        )

    def settle(self):
        """Waits until each session is idle or blocked on a lock. Returns False after STEP_SECONDS."""
        end, confirmations, pause = time.monotonic() + STEP_SECONDS, 0, POLL_SECONDS
        while confirmations < CONFIRMATIONS and (
            busy := [session for session in self.sessions.values() if session.running]
        ):
            if time.monotonic() > end:
                return False
            is_likely = confirmations or all(
                session.running.waits or session.running.step in self.likely_to_wait for session in busy
            )
            if select.select(
                [session.link.socket for session in busy], [], [], pause if is_likely else max(pause, PATIENT_SECONDS)
            )[0]:
                confirmations, pause = 0, POLL_SECONDS
                for session in busy:
                    session.poll()
            elif self.blocked(self.monitor).issuperset(session.link.backend_pid for session in busy):
                confirmations, pause = confirmations + 1, POLL_SECONDS
            else:
                confirmations, pause = 0, min(2 * pause, 1)
        return True

    def finish(self, session):
        """Waits until the session's step has ended. Returns False if it does not."""
        end = None
        while session.running:
            is_settled = self.settle()
            end = end or time.monotonic() + BLOCKED_SECONDS
            if session.running and (not is_settled or time.monotonic() > end):
                for other in self.sessions.values():
                    if other.running:
                        other.running.state = "blocked" if is_settled else "timeout"
                return False
        return True
