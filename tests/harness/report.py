"""Prints a table of figures, each with the limit that it must keep and the aim that it should reach."""

import collections
from collections.abc import Iterable

NAME_WIDTH = 66


def number(value: float | str | None) -> str:
    if value is None or isinstance(value, str):
        return value or ""
    return f"{value:,}" if isinstance(value, int) else f"{value:,.2f}"


class Report:
    def __init__(self) -> None:
        self.missed: list[str] = []
        self.title = ""

    def head(self, title: str) -> None:
        self.title = title
        print(f"\n{title:<{NAME_WIDTH + 2}} {'figure':>10} {'limit':>7} {'aim':>7}", flush=True)

    def line(
        self,
        name: str,
        figure: float | str | None,
        note: str = "",
        limit: str = "",
        aim: str = "",
        is_missed: bool = False,
    ) -> None:
        if is_missed:
            self.missed.append(f"{self.title}: {name}")
            note = f"MISSED  {note}"

        print(f"  {name:<{NAME_WIDTH}} {number(figure):>10} {limit:>7} {aim:>7}  {note}".rstrip(), flush=True)

    def at_least(self, name: str, figure: float, limit: float, aim: float | str, note: str = "") -> None:
        self.line(name, figure, note, f"≥ {limit}", str(aim), figure < limit)

    def at_most(self, name: str, figure: float, limit: float, aim: float | str = "", note: str = "") -> None:
        self.line(name, figure, note, f"≤ {limit}", str(aim), figure > limit)

    def none(self, name: str, count: int, note: str = "") -> None:
        self.line(name, count, note, "none", "", count > 0)

    def holds(self, name: str, is_true: object, note: str = "") -> None:
        self.line(name, "yes" if is_true else "no", note, "yes", "", not is_true)

    def say(self, text: str) -> None:
        self.details([text.strip()])

    def errors(self, name: str, errors: collections.Counter[str]) -> None:
        """`errors` counts by SQLSTATE and message."""
        self.none(name, errors.total())
        self.details(f"{count} × {error}" for error, count in errors.most_common(8))

    def details(self, lines: Iterable[str]) -> None:
        for line in lines:
            print(f"      {line[:300]}", flush=True)

    def end(self) -> None:
        """Fails when a limit was missed."""
        if self.missed:
            raise SystemExit("\nmissed:\n  " + "\n  ".join(self.missed))
