"""Prints the medians of several systems side by side, with FlareDB's relative speed and its lower limit."""

import statistics
from collections.abc import Iterable, Mapping

from tests.harness.servers import System


class Table:
    """The first system is FlareDB with default placement, the second PostgreSQL. Each other gets a speed column."""

    def __init__(self, systems: Iterable[System]) -> None:
        self.names = [system.name for system in systems]
        self.missed: list[str] = []

    def head(self, unit: str) -> None:
        others = (f"{name:>9}" for name in self.names[2:])
        print(f"\n{unit:<42}", *(f"{name:>10}" for name in self.names), "    speed limit", *others, flush=True)

    def line(
        self,
        name: str,
        limit: float | None,
        runs: Mapping[str, Iterable[float]],
        are_seconds: bool = False,
        note: str = "",
    ) -> float:
        """`runs` has the figures of each system, by its name. `limit` may be None. Returns FlareDB's speed."""
        medians = [statistics.median(runs[system]) for system in self.names]
        speeds = [medians[1] / median if are_seconds else median / medians[1] for median in medians]

        is_missed = limit is not None and speeds[0] < limit
        if is_missed:
            self.missed.append(name)

        figures = (f"{median:10.{3 if are_seconds else 0}f}" for median in medians)
        speed_and_limit = f"{speeds[0]:9.2f} {limit or '':>5}"
        others = (f"{speed:9.2f}" for speed in speeds[2:])
        verdict = "MISSED" if is_missed else ""
        print(f"{name:<42}", *figures, speed_and_limit, *others, note, verdict, flush=True)
        return speeds[0]

    def end(self) -> None:
        """Fails when a limit was missed."""
        if self.missed:
            raise SystemExit("\nmissed: " + "; ".join(self.missed))
