"""One large table: COPY, CREATE INDEX and scans."""

import collections
import sys
import time

from tests.harness import pgbench

TABLE = "(id int PRIMARY KEY, shop int, amount int, note text)"
QUERIES = {
    "count": "SELECT count(*) FROM sales",
    "sums": "SELECT sum(amount), max(amount) FROM sales WHERE shop < 900",
    "group by": "SELECT shop, count(*), sum(amount) FROM sales GROUP BY shop ORDER BY shop",
    "join": "SELECT town, sum(amount) FROM sales JOIN shops ON shops.id = shop GROUP BY town ORDER BY town",
    "top-n": "SELECT id, shop FROM sales ORDER BY shop DESC, id LIMIT 10",
}
PIECE_ROWS = 10_000


def pieces_of(rows):
    def line(n):
        return f"{n}\t{n * 31 % 1000}\t{n * 7919 % 100003}\tsale {n * 2654435761:x} of the day\n"

    return ["".join(map(line, range(at, min(at + PIECE_ROWS, rows)))).encode() for at in range(0, rows, PIECE_ROWS)]


def one_round(system, pieces):
    """Yields the name, the limit, the seconds and the answer of each step."""
    with pgbench.connect(system) as session:

        def run(*statements):
            began, cursor = time.monotonic(), session.cursor()
            for statement in statements:
                if statement.startswith("COPY"):
                    with cursor.copy(statement) as copy:
                        for piece in pieces:
                            copy.write(piece)
                else:
                    cursor.execute(statement)
            return time.monotonic() - began, cursor.description and cursor.fetchall()

        run("DROP TABLE IF EXISTS sales, shops, older", f"CREATE TABLE older {TABLE}")
        run("CREATE TABLE shops AS SELECT id, id % 10 AS town FROM generate_series(0, 999) AS id")
        yield (
            "COPY, table of the same transaction",
            0.7,
            *run("BEGIN", f"CREATE TABLE sales {TABLE}", "COPY sales FROM STDIN", "COMMIT"),
        )
        yield "CREATE INDEX", 0.3, *run("CREATE INDEX ON sales (amount)")
        yield "VACUUM ANALYZE", None, *run("VACUUM ANALYZE sales, shops")
        yield "first scan (sums), after ANALYZE", 1.0, *run(QUERIES["sums"])
        for name, query in QUERIES.items():
            run(query)
            yield f"later scan: {name}", 1.0, *run(query)
        yield "COPY, older table", 0.7, *run("COPY older FROM STDIN")
        yield "first scan (sums), right after COPY", 1.0, *run(QUERIES["sums"].replace("sales", "older"))


def compare(systems, table, rows, rounds):
    """Adds a line for each step to `table`.

    Fails when answers differ. Returns FlareDB's speed in the steps that have a limit.
    """
    pieces, seconds, answers = pieces_of(rows), collections.defaultdict(lambda: collections.defaultdict(list)), {}
    for system in systems * rounds:
        for name, limit, took, answer in one_round(system, pieces):
            seconds[name, limit][system.name].append(took)
            if answers.setdefault(name, answer) != answer:
                sys.exit(f"{name}: {system.name} has another answer")
    table.head(f"{rows} rows, median seconds of {rounds}")
    speeds = {(name, limit): table.line(name, limit, runs, are_seconds=True) for (name, limit), runs in seconds.items()}
    return {name: speed for (name, limit), speed in speeds.items() if limit}
