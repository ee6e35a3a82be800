"""What a step is, and how one is taken.

A step is a function of a `Turn`. The services are probed when it has ended. One that cleans up after itself is a
generator, and they are also probed at each `yield`, because the cleaning might heal what the step has broken. It may
yield the services that it has stopped on purpose, such as "cron" or "ttl in shop".

After a setback a step begins again from the top, so it must cope with whatever an earlier try has left.
"""

import dataclasses
import random
import time
from collections.abc import Callable

from tests.faults.together.cluster import Cluster
from tests.faults.together.patience import PATIENCE_SECONDS, Deadline, Fault, describe, in_parallel, is_setback, require
from tests.faults.together.program import Program
from tests.faults.together.session import Session
from tests.faults.together.site import Site

# A step whose tries are slow gets this many, even if they take longer than the patience.
LEAST_TRIES = 3
RETRY_PAUSE_SECONDS = 3


@dataclasses.dataclass(frozen=True)
class Step:
    name: str
    action: Callable
    # The commands, statements, functions, settings and views that it uses, as `inventory` names them.
    covers: tuple
    # The cluster version that it needs, where a binary cannot be asked for a clause or a flag.
    since: int


@dataclasses.dataclass
class Turn:
    site: Site
    program: Program
    source: Cluster
    rng: random.Random
    database: str
    # A new session in `database`.
    sql: Session


STEPS = {}


def step(*covers, name=None, since=0):
    def register(action):
        new_step = Step(name or action.__name__.replace("_", "-"), action, covers, since)
        assert new_step.name not in STEPS, f"two steps are named {new_step.name}"
        STEPS[new_step.name] = new_step
        return action

    return register


def stages(chosen, turn):
    """Yields wherever the services are to be probed, and begins again after a setback."""
    deadline = None
    tries = 0
    while True:
        try:
            with turn.sql:
                for resting in chosen.action(turn) or ():
                    yield resting or ()
            break
        except Exception as error:
            if not is_setback(error):
                raise

            tries += 1
            deadline = deadline or Deadline(PATIENCE_SECONDS)
            if deadline.has_passed() and tries >= LEAST_TRIES:
                raise Fault(f"{tries} tries have failed, the last with: {describe(error)}") from None
            print(f"         again after: {describe(error)[:300]}", flush=True)
            time.sleep(RETRY_PAUSE_SECONDS)
    yield ()


def take(chosen, site, services, rng, database, commands):
    """Takes a step, with all its probes. `commands` are those that the binary has."""
    site.source.entry = rng.randrange(site.source.count)
    site.program.commands_run.clear()
    turn = Turn(site, site.program, site.source, rng, database, Session(site.source, database, site.source.entry))

    remaining = stages(chosen, turn)
    while (resting := in_parallel({"the step": lambda: next(remaining, None)})["the step"]) is not None:
        services.check(resting)

    left_out = commands.intersection(chosen.covers) - site.program.commands_run
    require(not left_out, f"the step lists commands that it has not run: {sorted(left_out)}")
