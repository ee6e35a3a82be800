"""Divides the time among `together`, the other fault tests, the simulator, the explorer, `diff` and the fuzzers.

Each trial gets a new seed, and runs on the light build, whose assertions are on. Its commit, command and outcome are
appended to trials.jsonl in the folder `search` of the target folder, where the output of failed trials stays too.
Fails if any trial has failed.
"""

import argparse
import os
import pathlib
import random
import signal
import subprocess
import time

from tests.harness.arguments import positive
from tests.search.plan import Part, Plan
from tests.search.runner import Outcome, Runner
from tests.search.trials import SHARES, explorer_scenarios, simulator_kinds, trials_by_part

# A trial hangs if it takes this much longer than usual. The first run of the fuzzers also compiles them.
HANG_FACTOR, HANG_SECONDS = 3, 900


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="./dev search", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--minutes", type=positive, default=45, help="no trial begins that would not end by then")
    parser.add_argument("--only", default=",".join(SHARES), help=f"some of {','.join(SHARES)}")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="from which all others are drawn")
    parser.add_argument("--bug", help="plants a bug in the simulator, as in ./dev sim, to see that it is found")
    parser.add_argument("--fail-fast", action="store_true", help="ends at the first failure")
    options = parser.parse_args()

    options.only = options.only.split(",")
    if unknown := set(options.only) - set(SHARES):
        parser.error(f"no such part: {', '.join(sorted(unknown))}")
    return options


def search(plan: Plan, runner: Runner, options: argparse.Namespace) -> dict[str, list[Outcome]]:
    outcomes: dict[str, list[Outcome]] = {part.name: [] for part in plan.parts}
    end = time.monotonic() + 60 * options.minutes
    while step := plan.next(end - time.monotonic()):
        part, trial, seed = step
        # Fault tests replay on the release build unless they are told otherwise.
        command = ["env", "FLAREDB_PROFILE=light", "./dev", *trial.arguments(seed)]
        outcome = runner.run(command, HANG_FACTOR * trial.seconds + HANG_SECONDS)
        part.seconds_used += outcome.seconds
        outcomes[part.name].append(outcome)

        print(f"{'FAILED' if outcome.failure else 'ok':<6} {outcome.seconds:6.1f} s  {outcome.replay}", flush=True)
        if outcome.failure and options.fail_fast:
            break
        if outcome.failure and trial in part.trials:
            part.trials.remove(trial)
    return outcomes


def report(outcomes: dict[str, list[Outcome]]) -> None:
    print()
    for name, of_part in outcomes.items():
        print(f"{name:<10} {len(of_part):5} trials in {sum(outcome.seconds for outcome in of_part) / 60:.1f} minutes")

    every = [outcome for of_part in outcomes.values() for outcome in of_part]
    failed = [outcome for outcome in every if outcome.failure]
    for outcome in failed:
        print(f"\n{outcome.replay}\n  {outcome.failure}; see {outcome.log}")
    if failed:
        raise SystemExit(f"\n{len(failed)} of {len(every)} trials failed")
    if not every:
        raise SystemExit("no trial fits into that time")
    print("all held")


def main() -> None:
    options = arguments()
    # So that the running trial is stopped too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    kinds = simulator_kinds(os.environ["FLAREDB_SIM_BIN"])
    scenarios = explorer_scenarios(os.environ["FLAREDB_EXPLORER_BIN"])
    trials = trials_by_part(kinds, scenarios, options.minutes, options.bug)
    plan = Plan([Part(name, SHARES[name], trials[name]) for name in options.only], options.seed)

    commit = subprocess.check_output(["git", "describe", "--always", "--dirty"], text=True).strip()
    runner = Runner(pathlib.Path(os.environ.get("CARGO_TARGET_DIR", "target"), "search"), commit)
    print(f"commit {commit}, seed {options.seed}; the record is {runner.record}", flush=True)
    report(search(plan, runner, options))


if __name__ == "__main__":
    main()
