"""The sections of a workload's `statements.sql`, for the benchmarks that run them without pgbench."""

import itertools
import random
import re
import time

VARIABLE = re.compile(r"(?<!:):([a-z]+)")


class Section:
    """A pgbench script, which runs as prepared statements. workloads/billing/statements.sql explains :run and :key."""

    keys = itertools.count(1_000_000)

    def __init__(self, name, script, size):
        self.name, self.runs, self.chance = name, itertools.count(1), random.Random(name)
        self.statements = re.findall(r"^(\w.*);$", script, flags=re.M)
        self.limits = re.search(r"^-- limit: (.*), aim: (.*)$", script, flags=re.M)
        ranges = re.findall(
            r"^\\set (\w+) random\(1, (\d+)(?: / (\d+))?\)$", script.replace(":n", str(size)), flags=re.M
        )
        self.maxima = {variable: int(last) // int(divisor or 1) for variable, last, divisor in ranges}

    def run(self, session):
        """Returns the milliseconds of each statement."""
        values = {variable: self.chance.randint(1, last) for variable, last in self.maxima.items()}
        values |= {"run": next(self.runs), "key": next(self.keys)}
        latencies = []
        for statement in self.statements:
            text, parameters = (
                VARIABLE.sub("%s", statement.replace("%", "%%")),
                [str(values[name]) for name in VARIABLE.findall(statement)],
            )
            began = time.monotonic()
            session.execute(text, parameters, prepare=True)
            latencies.append(1000 * (time.monotonic() - began))
        return latencies
