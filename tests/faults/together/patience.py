"""Tells a fault from a slow machine.

On an overloaded machine leases run out, sessions end and PD gives up operators. Each of these is a setback, and is
tried again. Only a wrong answer, an error that no client is told to retry, or a long time without progress is a fault.
"""

import contextlib
import os
import queue
import threading
import time
import traceback

import psycopg

# No progress for this long is a stall.
PATIENCE_SECONDS = 120
# A step may wait for several things in turn. This bounds a call that never returns.
HANG_SECONDS = 8 * PATIENCE_SECONDS
POLL_SECONDS = 1
# Above this load average for each core, deadlines stretch in proportion.
BEARABLE_LOAD = 8
# Lost connections, conflicts, nodes that stop or start, objects in use, and snapshots older than the short retention.
PASSING_STATES = ("08", "40", "57P01", "57P03", "55006", "72000")


class Fault(Exception):
    """Ends the run."""


class Setback(Exception):
    """Something has failed that may succeed when it is repeated."""


class Deadline:
    """A span of time that passes more slowly while the machine is starved. It must be asked every few seconds."""

    def __init__(self, seconds):
        self.seconds_left = seconds
        self.asked_at = time.monotonic()

    def has_passed(self):
        overload = os.getloadavg()[0] / (BEARABLE_LOAD * os.cpu_count())
        now = time.monotonic()
        self.seconds_left -= (now - self.asked_at) / max(1, overload)
        self.asked_at = now
        return self.seconds_left <= 0


def is_setback(error):
    if isinstance(error, psycopg.Error) and error.sqlstate:
        return error.sqlstate.startswith(PASSING_STATES)
    return isinstance(error, Setback | psycopg.OperationalError)


def describe(error):
    if isinstance(error, Fault | Setback):
        return str(error)
    if isinstance(error, psycopg.Error):
        return " ".join([error.sqlstate or "connection:", *str(error).split(), *getattr(error, "__notes__", [])])
    return "".join(traceback.format_exception(error))


def require(is_true, otherwise):
    if not is_true:
        raise Fault(otherwise)


def until(what, condition, seconds=PATIENCE_SECONDS):
    """Polls `condition` through setbacks until it returns a true value, and returns that."""
    deadline = Deadline(seconds)
    while True:
        last_error = ""
        try:
            if value := condition():
                return value
        except Exception as error:
            if not is_setback(error):
                raise
            last_error = f"; the last try: {describe(error)}"

        require(not deadline.has_passed(), f"not within {seconds} s: {what}{last_error}")
        time.sleep(POLL_SECONDS)


def insist(what, action):
    """Repeats `action` through setbacks, and returns its result."""
    return until(what, lambda: [action()])[0]


def exit_status(what, process):
    """Waits for the end of a process."""
    until(f"{what} ends", lambda: process.poll() is not None)
    return process.returncode


def in_parallel(actions, seconds=HANG_SECONDS):
    """Runs each of the named `actions` in a thread, and returns their results. One fault names all that have failed."""
    outcomes = queue.Queue()

    def perform(name, action):
        try:
            outcomes.put((name, action(), None))
        except (Exception, SystemExit) as error:
            outcomes.put((name, None, describe(error)))

    for name, action in actions.items():
        threading.Thread(target=perform, args=(name, action), daemon=True).start()

    deadline = Deadline(seconds)
    results = {}
    errors = dict.fromkeys(actions, f"no answer for {seconds} s")
    while len(results) < len(actions) and not deadline.has_passed():
        with contextlib.suppress(queue.Empty):
            name, result, error = outcomes.get(timeout=POLL_SECONDS)
            results[name] = result
            errors[name] = error

    failures = [f"{name}: {error}" for name, error in errors.items() if error]
    require(not failures, "\n".join(failures))
    return results
