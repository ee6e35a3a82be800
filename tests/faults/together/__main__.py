"""One cluster with every feature on runs all commands, and FlareDB's own SQL, in random order.

    ./dev faults together [--minutes 30] [--seed N] [--steps NAME,…]

Three nodes have TLS, encryption, the audit log, quotas, the session relay, statement statistics, cron jobs, TTL,
subscriptions, slots, a backup schedule, a standby, branches and prepared transactions, in `postgres` and in a second
database. Clients move money in both. A round takes every step once, in the order that the seed gives. After each step
every service must make progress, and no log may have a panic. In the end the subscriber, the slot, the standby and a
restored backup must have the same transfers as the cluster.

A binary that lacks a command or a setting is spared the steps that need it. A failure keeps the logs and the data.
"""

import argparse
import itertools
import os
import pathlib
import random
import shutil
import signal
import sys
import tempfile
import time

from tests.faults.together import inventory
from tests.faults.together.agreement import check_agreement
from tests.faults.together.patience import describe, in_parallel, insist
from tests.faults.together.program import Program
from tests.faults.together.services import Services
from tests.faults.together.session import Session
from tests.faults.together.site import DATABASES, Site
from tests.faults.together.step import take
from tests.faults.together.steps import STEPS
from tests.harness.arguments import positive
from tests.harness.servers import cpu_seconds


def step_names(text):
    if unknown := set(text.split(",")) - STEPS.keys():
        raise argparse.ArgumentTypeError(f"no step is named {', '.join(unknown)}; there are {', '.join(STEPS)}")
    return text.split(",")


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev faults together", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--minutes", type=positive, default=30, help="no step begins after this time")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--steps", type=step_names, metavar="NAME,…", help="takes only these steps, in this order")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    return parser.parse_args()


def shuffled_rounds(names, seed):
    """Yields the number of the round and the name of the step, without end."""
    rng = random.Random(seed)
    for number in itertools.count(1):
        for name in rng.sample(names, len(names)):
            yield number, name


class Run:
    def __init__(self, options, site):
        self.options = options
        self.site = site
        self.started = time.monotonic()
        self.stage = "the set-up"

    def elapsed(self):
        return time.monotonic() - self.started

    def begin(self, stage):
        self.stage = stage
        print(f"  {self.elapsed():5.0f} s {stage}", flush=True)

    def possible_steps(self):
        offered = self.site.offered
        version = insist("the cluster's version", lambda: self.site.source.ctl("cluster", "status"))["cluster_version"]

        names = [name for name, step in STEPS.items() if offered.issuperset(step.covers) and step.since <= version]
        if spared := STEPS.keys() - names:
            print(f"  this binary lacks what these steps need: {', '.join(sorted(spared))}")
        return names

    def perform(self):
        seed = self.options.seed
        commands = inventory.commands(self.site.program.path)
        in_parallel({"the set-up": lambda: self.site.open(seed)})
        with Session(self.site.source, "postgres") as session:
            self.site.offered = commands | inventory.own_sql(session)
        services = Services(self.site)
        services.check()

        names = self.possible_steps()
        plan = [(1, name) for name in self.options.steps] if self.options.steps else shuffled_rounds(names, seed)
        taken = []
        for round_number, name in plan:
            if self.elapsed() > 60 * self.options.minutes:
                break

            # A step draws the same values whatever has come before it, so that --steps repeats it.
            rng = random.Random(f"{seed} {round_number} {name}")
            database = rng.choice(DATABASES)
            taken.append(name)
            self.begin(f"step {len(taken)}: {name}, in {database}")
            take(STEPS[name], self.site, services, rng, database, commands)

        self.begin("the comparison of all copies")
        in_parallel({"the comparison": lambda: check_agreement(self.site)})
        self.summarize(taken, names)

    def summarize(self, taken, names):
        transfers = sum(len(bank.acknowledged) for bank in self.site.banks.values())
        cores = cpu_seconds({os.getpid()}) / self.elapsed()
        print(
            f"  {len(taken)} steps, {len(set(taken))} of {len(names)} kinds, {transfers} transfers, {cores:.2f} cores"
        )


def main():
    options = arguments()
    print(f"  seed {options.seed}", flush=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    folder = pathlib.Path(tempfile.mkdtemp(prefix="flaredb-together-", dir=options.dir)).resolve()
    binary = pathlib.Path(os.environ.get("FLAREDB_BIN") or "target/release/flaredb").resolve()
    site = Site(Program(str(binary)), folder)
    run = Run(options, site)
    try:
        run.perform()
    except (Exception, KeyboardInterrupt) as error:
        print(f"FAILED with seed {options.seed} after {run.elapsed():.0f} s, at {run.stage}\n{describe(error)}")
        print(f"the logs and the data are kept in {folder}")
        sys.exit(1)
    finally:
        site.close()

    shutil.rmtree(folder)
    print("all held")


if __name__ == "__main__":
    main()
