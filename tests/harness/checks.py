"""Prints PASS or MISSED for each check, and remembers the missed ones."""

import contextlib
import threading
import time


class Checks:
    def __init__(self):
        self.missed = []

    def say(self, text):
        print(f"  {text}", flush=True)

    def at_most(self, name, value, most, unit, beside=""):
        """Checks that `value` is at most `most`. `beside` is a note, usually the baseline of the same run."""
        held = value <= most
        if not held:
            self.missed.append(name)
        beside = f" ({beside})" if beside else ""
        self.say(f"{'PASS  ' if held else 'MISSED'} {name}: {value:,.4g} {unit}, at most {most:,.4g}{beside}")

    def ratio(self, name, value, quiet, most, unit, beside=""):
        """Checks that `value` is at most `most` times `quiet`, the same figure measured without the disturbance."""
        figures = f"{value:,.4g} against {quiet:,.4g} {unit}"
        self.at_most(
            name,
            value / quiet if quiet else float("inf"),
            most,
            "times the quiet figure",
            f"{figures}; {beside}" if beside else figures,
        )

    def holds(self, name, held, detail=""):
        if not held:
            self.missed.append(name)
        self.say(f"{'PASS  ' if held else 'MISSED'} {name}{': ' if detail else ''}{detail}")

    def end(self):
        """Fails when a check was missed."""
        if self.missed:
            raise SystemExit(f"{len(self.missed)} missed: {'; '.join(self.missed)}")
        print("all held")


def percentile(values, part):
    """The nearest-rank percentile of `values`; `part` is from 0 to 100."""
    ordered = sorted(values)
    return ordered[max(0, min(len(ordered) - 1, -(-len(ordered) * part // 100) - 1))]


@contextlib.contextmanager
def in_background(action, every):
    """Calls `action` in a thread, with pauses of `every` seconds, during a `with` block. Its exception is raised at the end of the block."""
    stop, errors = threading.Event(), []

    def repeat():
        try:
            while not stop.wait(every):
                action()
        except BaseException as error:
            errors.append(error)

    thread = threading.Thread(target=repeat, daemon=True)
    thread.start()
    try:
        yield
    finally:
        stop.set()
    thread.join()
    if errors:
        raise errors[0]


def wait_for(what, seconds, condition, every=0.1):
    """Polls `condition` until it returns a true value. Returns that value and the elapsed seconds."""
    started = time.monotonic()
    while True:
        found = condition()
        if found:
            return found, time.monotonic() - started
        if time.monotonic() - started > seconds:
            raise SystemExit(f"not within {seconds} s: {what}")
        time.sleep(every)
