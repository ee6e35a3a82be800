"""Random histories of writes, bulk loads and DDL, each of which ends in a flashback to a random time.

    ./dev faults flashback [--histories 200] [--seed N] [--kinds NAME,…] [--dir FOLDER]

Each history has a database on three nodes, and four run at a time. In every other group a node gets kill -9, during the
writes or during the flashbacks. An interrupted flashback must have done all or nothing, and is repeated.

Afterwards pg_dump must print what it did at that time, apart from rights and the values of sequences. No role may see
more than before, no sequence may go back, and `ctl check` must find nothing. A refusal must change nothing. Some
flashbacks are undone by the time in their hint. In the end a standby and a restore must equal the cluster, before and
after the retention has passed.
"""

import argparse
import collections
import concurrent.futures
import itertools
import pathlib
import random
import statistics
import tempfile
import time

import psycopg

from tests.faults.flashback import site as sites
from tests.faults.flashback.copies import check_copies
from tests.faults.flashback.database import Fault
from tests.faults.flashback.site import Site
from tests.faults.flashback.trial import KINDS, Trial
from tests.harness.arguments import positive
from tests.harness.checks import Checks
from tests.harness.systems import logs_on_failure

GROUP_SIZE = 4
# The methods of `Trial`. All histories of a group take each step together.
STEPS = ("begin", "write_before_the_time", "mark_the_time", "write_after_the_time", "prepare", "flash_back", "verify")
# The step with the kill, in one group after the other.
KILLS = (None, "flash_back", None, "write_after_the_time", None, "flash_back", None, "write_before_the_time")


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="./dev faults flashback", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--histories", type=positive, default=200)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--kinds", type=lambda text: text.split(","), default=list(KINDS), help=", ".join(KINDS))
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")

    options = parser.parse_args()
    if unknown := set(options.kinds) - KINDS.keys():
        parser.error(f"there is no kind {min(unknown)}")
    return options


class Run:
    def __init__(self, site: Site, checks: Checks, seed: int) -> None:
        self.site, self.checks, self.rng = site, checks, random.Random(seed)
        # How long each step has usually taken, in the last group without a kill.
        self.seconds: dict[str, float] = {}
        self.passed: list[Trial] = []

    def take_step(self, trial: Trial, step: str) -> float | None:
        """Returns the elapsed seconds, or None after a fault."""
        started = time.monotonic()
        try:
            getattr(trial, step)()
        except (Fault, psycopg.Error) as error:
            lines = [
                f"{getattr(error, 'sqlstate', '')} {error}".strip(),
                "after history.SCHEMA:",
                *trial.history.script,
            ]
            self.checks.holds(f"{trial.database.name}, {trial.kind}, {step}", False, "\n".join(lines))
            return None
        return time.monotonic() - started

    def kill_during(self, running: dict[concurrent.futures.Future[float | None], Trial], seconds: float) -> None:
        """Kills the node of a history that is still in its step, at the latest when the first has finished."""
        delay = self.rng.uniform(0, seconds)
        done, _ = concurrent.futures.wait(running, delay, concurrent.futures.FIRST_COMPLETED)
        victims = [trial for future, trial in running.items() if future not in done] or list(running.values())
        self.site.kill(self.rng.choice(victims).database.node)

    def run_group(self, trials: list[Trial], killed_step: str | None) -> None:
        with concurrent.futures.ThreadPoolExecutor(GROUP_SIZE) as pool:
            for step in STEPS:
                futures = [pool.submit(self.take_step, trial, step) for trial in trials]
                if step == killed_step and trials:
                    self.kill_during(dict(zip(futures, trials)), self.seconds.get(step, 0))

                times = [future.result() for future in futures]
                trials = [trial for trial, seconds in zip(trials, times) if seconds is not None]
                if trials and not killed_step:
                    self.seconds[step] = statistics.median(seconds for seconds in times if seconds is not None)

        self.passed += trials
        for trial in trials:
            kill = f", a kill in {killed_step}" if killed_step else ""
            self.checks.holds(f"{trial.database.name}, {trial.kind}{kill}", True, ", ".join(+trial.events))


def make_group(site: Site, options: argparse.Namespace, numbers: range, has_kill: bool) -> list[Trial]:
    """All but the first history share a node, so that one kill interrupts several."""
    rng = random.Random(f"{options.seed} group {numbers.start}")
    nodes = [rng.randrange(3)] + [rng.randrange(3)] * (GROUP_SIZE - 1)
    return [KINDS[rng.choice(options.kinds)](site, n, node, options.seed, has_kill) for n, node in zip(numbers, nodes)]


def main() -> None:
    options, checks = arguments(), Checks()
    checks.say(f"seed {options.seed}")
    with tempfile.TemporaryDirectory(prefix="flaredb-flashback-", dir=options.dir) as name:
        folder = pathlib.Path(name)
        with logs_on_failure(folder), sites.start(folder) as site:
            run = Run(site, checks, options.seed)
            for first, killed_step in zip(range(0, options.histories, GROUP_SIZE), itertools.cycle(KILLS)):
                numbers = range(first, min(first + GROUP_SIZE, options.histories))
                run.run_group(make_group(site, options, numbers, killed_step is not None), killed_step)

            events = sum((trial.events for trial in run.passed), collections.Counter[str]())
            checks.say(", ".join(f"{count} {event}" for event, count in events.items()))
            check_copies(site, [trial.database.name for trial in run.passed], checks)

            panics = [log.name for log in folder.glob("*/*.log") if "panicked" in log.read_text(errors="replace")]
            checks.holds("no node has panicked", not panics, ", ".join(panics))
    checks.end()


if __name__ == "__main__":
    main()
