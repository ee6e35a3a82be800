"""Medians of several systems side by side, with FlareDB's speed and the wall that it must not fall below."""

import statistics


class Table:
    """The first system is FlareDB as a user gets it, the second is PostgreSQL. The speed of each further system is printed too."""

    def __init__(self, systems):
        self.names, self.missed = [system.name for system in systems], []

    def head(self, unit):
        others = (f"{name:>9}" for name in self.names[2:])
        print(f"\n{unit:<42}", *(f"{name:>10}" for name in self.names), "    speed  wall", *others, flush=True)

    def line(self, name, wall, runs, are_seconds=False, note=""):
        """`runs` has the figures of each system, by its name. `wall` may be None. Returns FlareDB's speed."""
        medians = [statistics.median(runs[system]) for system in self.names]
        speeds = [medians[1] / median if are_seconds else median / medians[1] for median in medians]
        is_missed = wall is not None and speeds[0] < wall
        figures = (f"{median:10.{3 if are_seconds else 0}f}" for median in medians)
        others = (f"{speed:9.2f}" for speed in speeds[2:])
        print(f"{name:<42}", *figures, f"{speeds[0]:9.2f} {wall or '':>5}", *others, note, "MISSED" * is_missed, flush=True)
        self.missed += [name] * is_missed
        return speeds[0]

    def end(self):
        """Fails when a wall was missed."""
        if self.missed:
            raise SystemExit("\nmissed: " + "; ".join(self.missed))
