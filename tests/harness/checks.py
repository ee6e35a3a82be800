"""Prints PASS or MISSED for each check, and remembers the missed ones."""

import contextlib
import math
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from typing import TypeVar

T = TypeVar("T")


class Checks:
    def __init__(self) -> None:
        self.missed: list[str] = []

    def say(self, text: str) -> None:
        print(f"  {text}", flush=True)

    def at_most(self, name: str, value: float, most: float, unit: str, beside: str = "") -> None:
        """Checks that `value` is at most `most`. `beside` is a note, usually the baseline of the same run."""
        note = f" ({beside})" if beside else ""
        self.holds(name, value <= most, f"{value:,.4g} {unit}, at most {most:,.4g}{note}")

    def ratio(self, name: str, value: float, quiet: float, most: float, unit: str, beside: str = "") -> None:
        """Checks that `value` is at most `most` times `quiet`, the same figure measured without the disturbance."""
        note = f"{value:,.4g} against {quiet:,.4g} {unit}"
        if beside:
            note += f"; {beside}"

        ratio = value / quiet if quiet else float("inf")
        self.at_most(name, ratio, most, "times the quiet figure", note)

    def holds(self, name: str, is_true: object, detail: object = "") -> None:
        """Checks that `is_true` is a true value."""
        if not is_true:
            self.missed.append(name)

        verdict = "PASS  " if is_true else "MISSED"
        self.say(f"{verdict} {name}{': ' if detail else ''}{detail}")

    def end(self) -> None:
        """Fails when a check was missed."""
        if self.missed:
            raise SystemExit(f"{len(self.missed)} missed: {'; '.join(self.missed)}")
        print("all held")


def percentile(values: Iterable[float], part: int) -> float:
    """The nearest-rank percentile of `values`; `part` is from 0 to 100."""
    ordered = sorted(values)
    rank = math.ceil(len(ordered) * part / 100)
    return ordered[max(0, min(len(ordered), rank) - 1)]


@contextlib.contextmanager
def in_background(action: Callable[[], object], every: float) -> Iterator[None]:
    """Calls `action` in a thread, with pauses of `every` seconds, during a `with` block.

    An exception of `action` is raised at the end of the block.
    """
    stop = threading.Event()
    errors: list[BaseException] = []

    def repeat() -> None:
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


def wait_for(what: str, seconds: float, condition: Callable[[], T], every: float = 0.1) -> tuple[T, float]:
    """Polls `condition` until it returns a true value. Returns that value and the elapsed seconds."""
    started = time.monotonic()
    while True:
        value = condition()
        elapsed = time.monotonic() - started
        if value:
            return value, elapsed

        if elapsed > seconds:
            raise SystemExit(f"not within {seconds} s: {what}")
        time.sleep(every)
