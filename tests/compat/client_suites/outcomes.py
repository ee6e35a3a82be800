"""A plugin of pytest that writes a line for each test: its name, how it ended, and why.

A test is begun with the outcome "begun", so that one whose process dies has a line, too. Tests that the file has are
not run again. After a failed test, what it left in the server is dropped.
"""

import json
import os
import pathlib
import re
import threading

import leftovers
import pytest

OUTCOMES = pathlib.Path(os.environ["SUITES_OUTCOMES"])
DSN = os.environ["SUITES_DSN"]
TEST_SECONDS = float(os.environ["SUITES_SECONDS"])
REASON_LENGTH = 1000
# The exit status of a process whose test ran out of time.
OUT_OF_TIME = 99


class State:
    """`kept` lists the objects of shared fixtures.

    None means that a new shared fixture ran, and the next test refreshes the list.
    """

    kept, failed, timer = None, False, None


def plain(name):
    """Removes the server version from the name of a SQLAlchemy test."""
    return re.sub(r"_postgresql\+psycopg_[\d_]+", "", name)


def write(name, outcome, reason=""):
    with OUTCOMES.open("a") as file:
        file.write(json.dumps([plain(name), outcome, reason[:REASON_LENGTH]]) + "\n")


def begun():
    return {json.loads(line)[0] for line in OUTCOMES.read_text().splitlines()}


def pytest_collection_modifyitems(items):
    done = begun()
    items[:] = [item for item in items if plain(item.nodeid) not in done]


def end(name):
    """Exits the process on a timeout, because pytest cannot interrupt a test that waits inside a C library."""
    write(name, "failed", f"no end within {TEST_SECONDS:g} s")
    os._exit(OUT_OF_TIME)


def pytest_runtest_logstart(nodeid):
    write(nodeid, "begun")
    State.failed = False
    State.timer = threading.Timer(TEST_SECONDS, end, [nodeid])
    State.timer.daemon = True
    State.timer.start()


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(fixturedef):
    made = yield
    if fixturedef.scope != "function" and made.excinfo is None:
        State.kept = None


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_call():
    if State.kept is None:
        State.kept = leftovers.found(DSN)
    yield


def pytest_runtest_logfinish():
    State.timer.cancel()
    if State.failed and State.kept is not None:
        leftovers.drop(DSN, State.kept)


def reason(report):
    if isinstance(report.longrepr, tuple):
        return report.longrepr[2]
    crash = getattr(report.longrepr, "reprcrash", None)
    return crash.message if crash else str(report.longrepr)


def pytest_runtest_logreport(report):
    """A test has up to three reports, and more with subtests; the worst of them counts."""
    if report.failed or report.skipped:
        State.failed |= report.failed
        write(report.nodeid, report.outcome, reason(report))
    elif report.when == "call":
        write(report.nodeid, "passed")
