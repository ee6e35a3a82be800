"""Runs a shape on both systems at both sizes, and compares the times and the answers."""

import dataclasses
import itertools
import math
import time

import psycopg

from bench.growth.shape import Shape

FACTOR = 10
# Work that can be repeated runs up to this often, until it has used this much CPU time.
MOST_RUNS = 3
ENOUGH_MS = 100
SETTLE_SECONDS = 0.002

Rows = list[tuple[object, ...]]


class Session:
    """A connection, and the process whose CPU time counts for its statements."""

    def __init__(self, system: str, connection: psycopg.Connection, pid: int) -> None:
        self.system = system
        self.connection = connection
        self.pid = pid
        self.statement_numbers = itertools.count()

    def cpu_ms(self) -> float:
        # Linux adds up the time of a running thread only at a tick, so the server's threads must have gone to sleep.
        time.sleep(SETTLE_SECONDS)
        # This is the id that clock_getcpuclockid(3) gives on Linux. /proc counts only ticks of 10 ms.
        return time.clock_gettime(~self.pid << 3 | 2) * 1000

    def execute(self, script: str | list[str]) -> Rows:
        rows: Rows = []
        for statement in [script] if isinstance(script, str) else script:
            # With a text of its own, a repeated statement is parsed and planned again.
            cursor = self.connection.execute(f"{statement} -- {next(self.statement_numbers)}".encode())
            if cursor.description:
                rows += cursor.fetchall()
        return rows

    def run(self, shape: Shape, size: int) -> tuple[float, Rows]:
        """The least CPU time of a shape's work, and its answer."""
        self.execute("CREATE SCHEMA shape")
        try:
            self.execute(shape.setup(size))
            work = shape.work(size)
            times: list[float] = []
            while len(times) < (MOST_RUNS if shape.is_repeatable else 1) and sum(times) < ENOUGH_MS:
                began = self.cpu_ms()
                answer = self.execute(work)
                times.append(self.cpu_ms() - began)
        finally:
            self.execute(["ROLLBACK", "DROP SCHEMA IF EXISTS shape CASCADE"])

        self.execute(shape.cleanup(size))
        return min(times), answer


@dataclasses.dataclass
class Result:
    """The least CPU times of a shape so far, each at the smaller and at the larger size."""

    shape: Shape
    own_ms: list[float] = dataclasses.field(default_factory=lambda: [math.inf, math.inf])
    reference_ms: list[float] = dataclasses.field(default_factory=lambda: [math.inf, math.inf])
    problem: str = ""

    def figure(self) -> float:
        own_growth = self.own_ms[1] / self.own_ms[0]
        return own_growth / max(self.reference_ms[1] / self.reference_ms[0], FACTOR)

    def measure(self, own: Session, reference: Session) -> None:
        # The smaller size runs twice: a first run also fills caches, and its time would hide growth.
        for step in (0, 1, 0):
            size = self.shape.size * FACTOR**step
            answers = []
            for session, least_ms in ((own, self.own_ms), (reference, self.reference_ms)):
                try:
                    ms, answer = session.run(self.shape, size)
                except psycopg.DatabaseError as error:
                    if session.connection.closed:
                        raise
                    self.problem = f"{session.system} at {size}: {error.diag.message_primary}"
                    return
                least_ms[step] = min(least_ms[step], ms)
                answers.append(answer)

            if answers[0] != answers[1]:
                self.problem = f"DIFFERS at {size}: {answers[0]!s:.80} in place of {answers[1]!s:.80}"
                return
