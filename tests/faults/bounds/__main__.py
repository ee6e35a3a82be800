"""Calls every function with long, deep, wide and repetitive arguments, on one node with 512 MiB.

    ./dev faults bounds [--seed 1] [--calls 6] [--size 200000] [--only PATTERN] [--seconds N]

The functions are those of `pg_proc` with all extensions installed, and the input function of each type. The arguments
follow from their types, so a new function is covered without being named. A function's first four calls have arguments
of one shape each, and the others mix them. `--only` searches signatures, and `--seconds` ends the run early.

Each call has a `statement_timeout` of 0.2 s. It may fail, but not by a panic. It must not end the node,
take it beyond 1.25 times its memory, or use more than a second of CPU after its timeout.
"""

import argparse
import collections
import math
import pathlib
import random
import re
import tempfile
import time

from tests.faults.bounds import calls, samples
from tests.faults.bounds.node import MEMORY_MIB, Node
from tests.harness import systems
from tests.harness.arguments import positive
from tests.harness.report import Report

ROLE = "app"
MEMORY_LIMIT = 1.25
OVERRUN_LIMIT_SECONDS = 1
# A sample is worth waiting for. It is judged like a call, but for its time.
SAMPLE_TIMEOUT_SECONDS = 20
TYPES = "SELECT typname::text FROM pg_type WHERE typtype <> 'p' AND typrelid = 0 AND typname !~ '^_(pg_|samples_)' ORDER BY 1"


class Judge:
    """Prints each fault at once, with a statement that repeats it, and keeps the worst figures."""

    def __init__(self, node):
        self.node = node
        self.sqlstates = collections.Counter()
        self.faults = collections.Counter()
        self.peak_mib = 0
        self.overrun_seconds = 0

    def run(self, statement, shown=None, **options):
        outcome = self.node.run(statement, **options)
        self.sqlstates[outcome.sqlstate or "00000"] += 1
        self.peak_mib = max(self.peak_mib, outcome.peak_mib)
        self.overrun_seconds = max(self.overrun_seconds, outcome.overrun_seconds)

        faults = {
            "ends the node": outcome.has_ended_node,
            "panic": outcome.has_panicked,
            "memory": outcome.peak_mib > MEMORY_LIMIT * MEMORY_MIB,
            "time": outcome.overrun_seconds > OVERRUN_LIMIT_SECONDS,
        }
        for fault in filter(faults.get, faults):
            self.faults[fault] += 1
            figures = f"{outcome.peak_mib:.0f} MiB, {outcome.overrun_seconds:.1f} s after the timeout"
            print(
                f"{fault}: {figures}; {outcome.sqlstate} {outcome.message.strip()}\n  {shown or statement}", flush=True
            )
        return not outcome.sqlstate and not any(faults.values())

    def store(self, statement):
        return self.run(statement, timeout=SAMPLE_TIMEOUT_SECONDS, ending="COMMIT")


def prepare(node):
    """Returns the functions, and the names of the types."""
    with node.connect("postgres") as session:
        for (name,) in session.execute("SELECT name FROM pg_available_extensions").fetchall():
            session.execute(f'CREATE EXTENSION IF NOT EXISTS "{name}" CASCADE')
        session.execute(f"CREATE TYPE {calls.ENUM_TYPE} AS ENUM ('a', 't')")
        session.execute(f"CREATE ROLE {ROLE} LOGIN; GRANT ALL ON SCHEMA public TO {ROLE}")
        functions = [calls.Function(*row) for row in session.execute(calls.FUNCTIONS)]
        return functions, [name for (name,) in session.execute(TYPES)]


def statements_of(subject, count, store, chance):
    """`subject` is a function, or the name of a type."""
    if isinstance(subject, str):
        return calls.inputs(subject, min(count, 20), store, chance)
    shapes = [*samples.SHAPES[1:], *[None] * count][:count]
    made = (calls.statement(subject, shape, store, chance) for shape in shapes)
    return list({pair[1]: pair for pair in made if pair}.values())


def run(node, options):
    functions, types = prepare(node)
    subjects = {function.signature: function for function in functions} | {f"input of {name}": name for name in types}
    names = [name for name in subjects if re.search(options.only, name)]
    random.Random(options.seed).shuffle(names)

    judge = Judge(node)
    store = calls.Samples(judge.store, options.size)
    deadline = time.monotonic() + options.seconds
    called = 0
    for name in names:
        if time.monotonic() > deadline:
            break
        # A function gets the same arguments whichever others run.
        statements = statements_of(subjects[name], options.calls, store, random.Random(f"{options.seed} {name}"))
        called += bool(statements)
        for statement, shown in statements:
            judge.run(statement, shown)

    report = Report()
    report.head(f"{called:,} of {len(names):,} functions, seed {options.seed}")
    report.line(
        "statements", judge.sqlstates.total(), ", ".join(f"{n} × {s}" for s, n in judge.sqlstates.most_common(9))
    )
    report.say("SQL has no value of " + ", ".join(sorted(name for name, made in store.by_type.items() if not made)))
    report.holds("some calls succeed", judge.sqlstates["00000"])
    report.none("calls that end the node", judge.faults["ends the node"])
    report.none("panics", judge.faults["panic"])
    report.at_most("peak memory ÷ --memory", judge.peak_mib / MEMORY_MIB, MEMORY_LIMIT, 1.1)
    report.at_most("CPU seconds after the timeout", float(judge.overrun_seconds), OVERRUN_LIMIT_SECONDS, 0.1)
    report.end()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--calls", type=positive, default=6, help="for each function")
    parser.add_argument("--size", type=positive, default=200_000, help="about the bytes of a large argument")
    parser.add_argument("--only", default="", metavar="PATTERN")
    parser.add_argument("--seconds", type=positive, default=math.inf)
    options = parser.parse_args()

    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        flags = ["--memory", f"{MEMORY_MIB}MiB"]
        with systems.logs_on_failure(folder), systems.flaredb(folder / "flaredb", 1, flags) as cluster:
            run(Node(cluster, ROLE), options)


if __name__ == "__main__":
    main()
