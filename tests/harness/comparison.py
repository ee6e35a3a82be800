"""Prints the medians of several systems side by side, with FlareDB's relative speed and its lower limit."""

import statistics


class Table:
    """The first system is FlareDB with default placement, the second is PostgreSQL. Further systems get a speed column each."""

    def __init__(self, systems):
        self.names, self.missed = [system.name for system in systems], []

    def head(self, unit):
        others = (f"{name:>9}" for name in self.names[2:])
        print(f"\n{unit:<42}", *(f"{name:>10}" for name in self.names), "    speed limit", *others, flush=True)

    def line(self, name, limit, runs, are_seconds=False, note=""):
        """`runs` has the figures of each system, by its name. `limit` may be None. Returns FlareDB's speed."""
        medians = [statistics.median(runs[system]) for system in self.names]
        speeds = [medians[1] / median if are_seconds else median / medians[1] for median in medians]
        is_missed = limit is not None and speeds[0] < limit
        figures = (f"{median:10.{3 if are_seconds else 0}f}" for median in medians)
        others = (f"{speed:9.2f}" for speed in speeds[2:])
        print(
            f"{name:<42}",
            *figures,
            f"{speeds[0]:9.2f} {limit or '':>5}",
            *others,
            note,
            "MISSED" * is_missed,
            flush=True,
        )
        self.missed += [name] * is_missed
        return speeds[0]

    def end(self):
        """Fails when a limit was missed."""
        if self.missed:
            raise SystemExit("\nmissed: " + "; ".join(self.missed))
