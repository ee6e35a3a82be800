"""Prints a table of figures, each with the limit that it must keep and the aim that it should reach."""

NAME_WIDTH = 66


def number(value):
    if value is None or isinstance(value, str):
        return value or ""
    return f"{value:,}" if isinstance(value, int) else f"{value:,.2f}"


class Report:
    def __init__(self):
        self.missed, self.title = [], ""

    def head(self, title):
        self.title = title
        print(f"\n{title:<{NAME_WIDTH + 2}} {'figure':>10} {'limit':>7} {'aim':>7}", flush=True)

    def line(self, name, figure, note="", limit="", aim="", is_missed=False):
        print(
            f"  {name:<{NAME_WIDTH}} {number(figure):>10} {limit:>7} {aim:>7}  {'MISSED  ' * is_missed}{note}".rstrip(),
            flush=True,
        )
        self.missed += [f"{self.title}: {name}"] * is_missed

    def at_least(self, name, figure, limit, aim, note=""):
        self.line(name, figure, note, f"≥ {limit}", str(aim), figure < limit)

    def at_most(self, name, figure, limit, aim="", note=""):
        self.line(name, figure, note, f"≤ {limit}", str(aim), figure > limit)

    def none(self, name, count, note=""):
        self.line(name, count, note, "none", "", count > 0)

    def holds(self, name, is_true, note=""):
        self.line(name, "yes" if is_true else "no", note, "yes", "", not is_true)

    def say(self, text):
        self.details([text.strip()])

    def errors(self, name, errors):
        """`errors` counts by SQLSTATE and message."""
        self.none(name, errors.total())
        self.details(f"{count} × {error}" for error, count in errors.most_common(8))

    def details(self, lines):
        for line in lines:
            print(f"      {line[:300]}", flush=True)

    def end(self):
        """Fails when a limit was missed."""
        if self.missed:
            raise SystemExit("\nmissed:\n  " + "\n  ".join(self.missed))
