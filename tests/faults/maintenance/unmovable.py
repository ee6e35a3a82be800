"""The part `unmovable`: a session whose state cannot move is served until its phase ends, and then gets 57P01."""

import contextlib
import dataclasses
import select
import time

from tests.faults.maintenance.cluster import STEP_SECONDS
from tests.faults.raw_clients import Session, SqlError
from tests.harness.proxy import Proxy

PHASE_SECONDS = 5
FLAGS = ("--stop-unready-time", "0s", "--stop-session-timeout", f"{PHASE_SECONDS}s")
# How long after the end of the phase the error may come.
LATENESS_SECONDS = 5


@dataclasses.dataclass(frozen=True)
class State:
    name: str
    creation: str
    # Answers 7 while the session has the state.
    use: str
    removal: str


STATES = (
    State("a temporary table", "CREATE TEMPORARY TABLE kept AS SELECT 7 AS n", "TABLE kept", "DROP TABLE kept"),
    State(
        "a held cursor",
        "DECLARE kept CURSOR WITH HOLD FOR SELECT 7 FROM generate_series(1, 10000)",
        "FETCH kept",
        "CLOSE kept",
    ),
)


def host_of(cluster, session):
    return cluster.sql.index(int(session.run("SHOW port")))


@contextlib.contextmanager
def stopping_host(cluster, proxy, state):
    """Yields a session with `state`, and its host, which has just got SIGTERM."""
    with contextlib.closing(Session(proxy.port)) as session:
        session.run(state.creation)
        host = host_of(cluster, session)
        cluster.reserve(host)
        cluster.processes[host].terminate()
        yield session, host

    cluster.wait_for_exit(host)
    cluster.restart(host)
    cluster.wait_ready()


def use_for(session, statement, seconds):
    """Repeats a statement that answers 7. Returns what else has happened within `seconds`, or None."""
    deadline = time.monotonic() + seconds
    try:
        while time.monotonic() < deadline:
            has_message, _, _ = select.select([session.socket], [], [], 0.1)
            answer = session.answer() if has_message else session.run(statement)
            if answer != b"7":
                return f"the answer {answer}"
    except (SqlError, OSError) as error:
        return str(error)
    return None


def keep(cluster, proxy, report, state):
    with stopping_host(cluster, proxy, state) as (session, _):
        began = time.monotonic()
        end = use_for(session, state.use, STEP_SECONDS)
        seconds = time.monotonic() - began

    is_in_time = PHASE_SECONDS - 0.5 <= seconds <= PHASE_SECONDS + LATENESS_SECONDS
    note = f"{end} after {seconds:.1f} s"
    report.holds(f"with {state.name}, it gets 57P01 at the end of the phase", end == "57P01" and is_in_time, note)


def give_up(cluster, proxy, report, state):
    with stopping_host(cluster, proxy, state) as (session, host):
        end = use_for(session, state.use, PHASE_SECONDS / 2)
        end = end or use_for(session, f"{state.removal}; SELECT 7", 0.05)
        cluster.wait_for_exit(host)
        end = end or use_for(session, "SELECT 7", 0.5)

    report.holds(f"if it gives up {state.name} in time, it moves", not end, end or "")


def run(cluster, journal, report, _options):
    report.head("a session whose state cannot move")
    with Proxy(cluster) as proxy:
        for state in STATES:
            journal.begin(f"a session has {state.name}")
            keep(cluster, proxy, report, state)
            give_up(cluster, proxy, report, state)
