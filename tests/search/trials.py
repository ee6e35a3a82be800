"""What the search can try. A trial is a command of `./dev`, so the line that names it also replays it."""

import dataclasses
import re
import subprocess

# Each part's share of the time.
SHARES = {"together": 0.15, "faults": 0.25, "simulator": 0.25, "explorer": 0.2, "diff": 0.1, "fuzz": 0.05}

# The options of each form of `./dev compat diff`, and its usual seconds.
DIFFS = (
    ("--statements 1500", 30),
    ("--statements 1000 --columnar force", 30),
    ("--statements 500 --distribute", 40),
    ("--statements 150 --nested", 30),
    ("--programs 60", 40),
)

# The short form of each fault test, and its usual seconds.
FAULTS = (
    ("chaos --seconds 60 --rate 20 --long 0 --seed {seed}", 120),
    ("bounds --seconds 90 --seed {seed}", 110),
    ("branches --seconds 30 --rounds 1 --seed {seed}", 80),
    ("churn --minutes 1", 80),
    ("admin-api --minutes 1 --kills", 100),
    ("copies --runs 2 --seed {seed}", 80),
    ("damage --runs 5 --seed {seed}", 80),
    ("flashback --histories 16 --seed {seed}", 150),
    ("large-writes --seconds 45 --restores 1 --seed {seed}", 150),
    ("maintenance --parts unnoticed --steps restart --idle 200 --kills 1", 150),
    ("maintenance --parts kills --rounds 2", 90),
    ("outbox --runs 2", 60),
    ("backups --rounds 20 --seed {seed}", 120),
    ("point-in-time --seconds 40 --restores 3 --seed {seed}", 110),
    ("reports --seconds 60 --seed {seed}", 130),
    ("standby --rounds 2 --seed {seed}", 70),
    ("subscription --changes 20000 --rounds 3", 80),
)

# The other programs of `./dev faults`, by the reason why the search does without them.
LEFT_OUT = {
    "each run is the same": (
        *("clocks", "crash", "cut-off", "encryption", "failed-sync", "greedy", "keepalive", "large-values"),
        *("links", "memory", "repair", "runbook", "session-burst", "slow-flush", "upgrade"),
    ),
    "its findings need minutes of evidence on a quiet machine": ("console",),
    "it judges the growth of memory over an hour": ("soak",),
    "it needs the programs of Kubernetes, and its steps take minutes": ("kubernetes",),
}


@dataclasses.dataclass(frozen=True)
class Trial:
    # Arguments of `./dev`, in which `{seed}` stands for the seed.
    command: str
    # How long it usually takes on two cores.
    seconds: float
    # Whether a second run would only repeat the first.
    is_exhaustive: bool = False

    def arguments(self, seed: int) -> list[str]:
        return self.command.format(seed=seed).split()


def simulator_kinds(simulator: str) -> list[str]:
    """The simulator lists its workloads when it is asked for one that it lacks."""
    refusal = subprocess.run([simulator, "--kind", "?"], capture_output=True, text=True).stderr
    return re.search(r"there are \[(.*)\]", refusal)[1].split(", ")


def explorer_scenarios(explorer: str) -> list[str]:
    """The explorer lists its scenarios when it is asked for one that it lacks."""
    refusal = subprocess.run([explorer, "--scenario", "?"], capture_output=True, text=True).stderr
    return re.search(r"possible values: (.*)\]", refusal)[1].split(", ")


def trials_by_part(kinds: list[str], scenarios: list[str], minutes: float, bug: str | None) -> dict[str, list[Trial]]:
    """`minutes` is the length of the whole search. `bug` is planted in the simulator."""
    planted = f" --bug {bug}" if bug else ""
    # One long run of `together` reaches more pairs of features than several short ones.
    together_minutes = max(1, round(SHARES["together"] * minutes) - 1)
    fuzz_seconds = max(10, round(SHARES["fuzz"] * minutes * 60))
    return {
        "together": [
            Trial(f"faults together --minutes {together_minutes} --seed {{seed}}", 60 * together_minutes + 60)
        ],
        "faults": [Trial(f"faults {command}", seconds) for command, seconds in FAULTS],
        "simulator": [Trial(f"sim --seed {{seed}} --kind {kind} --repeat 10{planted}", 5) for kind in kinds],
        "explorer": [Trial(f"explore --long --scenario {name}", 50, is_exhaustive=True) for name in scenarios],
        "diff": [Trial(f"compat diff --seed {{seed}} {options}", seconds) for options, seconds in DIFFS],
        "fuzz": [Trial(f"faults fuzz {fuzz_seconds}", fuzz_seconds)],
    }
