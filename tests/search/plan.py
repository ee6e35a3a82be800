"""Divides the time of a search among its parts. It reads no clock, and all its chance comes from one seed."""

import dataclasses
import random

from tests.search.trials import Trial

# Far above the seeds that the gate and people use, and below what any program takes as one.
SEEDS = range(1_000_000, 1 << 31)


@dataclasses.dataclass
class Part:
    name: str
    share: float
    trials: list[Trial]
    # Those that have not run in this round. So each trial runs once before any runs twice.
    waiting: list[Trial] = dataclasses.field(default_factory=list)
    seconds_used: float = 0


class Plan:
    def __init__(self, parts: list[Part], seed: int) -> None:
        self.parts = parts
        self.chance = random.Random(seed)

    def next(self, seconds_left: float) -> tuple[Part, Trial, int] | None:
        """A trial that fits, of the part that is furthest behind its share, and a seed for it."""
        for part in sorted(self.parts, key=lambda part: part.seconds_used / part.share):
            if not part.waiting:
                part.waiting = self.chance.sample(part.trials, len(part.trials))

            for trial in part.waiting:
                if trial.seconds <= seconds_left:
                    part.waiting.remove(trial)
                    if trial.is_exhaustive:
                        part.trials.remove(trial)
                    return part, trial, self.chance.choice(SEEDS)
        return None
