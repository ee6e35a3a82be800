"""Each kind of DDL beside each other kind, beside writers, beside an older snapshot and beside pg_dump.

    ./dev compat migrations [FIRST/SECOND …] [--share 0.1] [--seed N] [--without-postgres]

A cell of the matrix has two actors of migrations.sql, on different nodes. The first stops in an open block. The second
runs until it ends or waits, and then the first commits. Arguments select cells, as in 'create_view/*' or '*/pg_dump'.

A cell is right if its answers, definitions and rows are those of PostgreSQL 18, with the actors in either order or
overlapping in the same way. An actor may also fail with 40001, 40P01 or 0A000, and pg_dump with any error, if it then
has no effect. So a dump that succeeds has all rows, unless PostgreSQL's lacks them too; those cells are listed.
Afterwards the system tables must be readable, `check_table` must find nothing, and a restored dump must have the same
definitions and rows.
"""

import argparse
import collections
import contextlib
import fnmatch
import pathlib
import random
import sys
import tempfile

from tests.compat.isolation_specs import blocked_in_flaredb, blocked_in_postgres
from tests.compat.migration_cells import Cell, Database, DatabaseError, Schedule, read_actors
from tests.harness.servers import FlareDB, Postgres

# The number of cells that share a database, because reading its catalog and dumping it cost more than a cell.
BATCH_CELLS = 12
# The states with which an actor may give up. A failure of pg_dump has no SQLSTATE.
GIVING_UP = ("40001", "40P01", "0A000", "failed")
# The serial schedules, by the positions of the actors that have not given up.
SERIAL_SCHEDULES = {
    (0, 1): (Schedule.FIRST_THEN_SECOND, Schedule.SECOND_THEN_FIRST),
    (0,): (Schedule.ONLY_FIRST,),
    (1,): (Schedule.ONLY_SECOND,),
    (): (Schedule.NEITHER,),
}
OBJECTS, ACTORS = read_actors()


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev compat migrations", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("patterns", nargs="*", default=["*"], metavar="FIRST/SECOND", help="with * as in a shell")
    parser.add_argument("--share", type=float, default=1, help="run only a random part of the cells")
    parser.add_argument("--seed", type=int, default=1, help="chooses that part")
    parser.add_argument(
        "--without-postgres",
        action="store_true",
        help="compare with FlareDB's own results for the actors in either order, and run no pg_dump",
    )
    return parser.parse_args()


def selected_cells(options):
    actors = [actor for actor in ACTORS if actor.kind != "dump" or not options.without_postgres]
    pairs = [
        (first, second)
        for first in actors
        for second in actors
        if first.kind != "concurrent" and second.kind != "snapshot"
        if {first.kind, second.kind} & {"ddl", "concurrent"}
    ]
    cells = [Cell(number, *pair) for number, pair in enumerate(pairs)]
    cells = [cell for cell in cells if any(fnmatch.fnmatchcase(cell.name, pattern) for pattern in options.patterns)]

    draws = random.Random(options.seed)
    return [cell for cell in cells if draws.random() < options.share]


class Server:
    """Runs batches of cells, each in a new database."""

    def __init__(self, ports, blocked):
        self.ports = ports
        self.blocked = blocked

    def database(self, name):
        return Database(self.ports, name, self.blocked)

    def results(self, cells, schedule, inspect=None):
        """Returns the result of each cell. `inspect` gets the database and those results, and adds faults to them."""
        with self.database("migrations") as database:
            results = {cell: database.run(cell, OBJECTS, schedule) for cell in cells}
            definitions, rows = database.describe()
            for cell, result in results.items():
                result.definitions = definitions[cell.schema]
                result.rows = rows[cell.schema]

            if inspect:
                inspect(database, results)
        return results


class Matrix:
    def __init__(self, flaredb, postgres):
        self.flaredb = flaredb
        self.postgres = postgres
        self.verdicts = collections.Counter()

    def test(self, cells):
        try:
            results = self.flaredb.results(cells, Schedule.OVERLAP, self.inspect)
        except DatabaseError as error:
            if len(cells) == 1:
                self.report(cells[0], "WRONG", [str(error)])
                return
            self.test(cells[: len(cells) // 2])
            self.test(cells[len(cells) // 2 :])
            return

        serial_differences = self.differences_from_serial_runs(results)
        for cell, result in results.items():
            self.judge(cell, result, serial_differences[cell])

    def inspect(self, database, results):
        """Checks the tables, and compares the database with its restored dump."""
        faults = database.check_tables()
        for cell, result in results.items():
            result.faults += faults[cell.schema]
        if not self.postgres:
            return

        with self.flaredb.database("restored") as restored:
            database.copy_to(restored)
            definitions, rows = restored.describe()

        # A restore computes materialized views anew.
        stable_rows = lambda lines: [line for kind, line in lines if kind != "m"]
        for cell, result in results.items():
            before = result.definitions + stable_rows(result.rows)
            after = definitions[cell.schema] + stable_rows(rows[cell.schema])
            result.faults += [f"restore: {line}" for line in changed_lines(before, after)]

    def differences_from_serial_runs(self, results):
        """Returns, for each cell, how it differs from the closest serial schedule on the reference."""
        closest = {}
        for schedule in Schedule:
            cells = [
                cell
                for cell, result in results.items()
                if schedule in SERIAL_SCHEDULES[remaining_actors(result)] and closest.get(cell) != []
            ]
            if not cells:
                continue

            for cell, expected in (self.postgres or self.flaredb).results(cells, schedule).items():
                lines = differences(expected, results[cell])
                closest[cell] = min(closest.get(cell, lines), lines, key=len)
        return closest

    def judge(self, cell, result, serial_differences):
        answers = result.answers.values()
        details = [f"{answer.state} {answer.message}" for answer in answers]
        states = {answer.state for answer in answers}

        if result.faults:
            self.report(cell, "WRONG", details + result.faults)
        elif serial_differences and self.overlaps_as_in_postgres(cell, result):
            self.report(cell, "like no serial order, as in PostgreSQL", [])
        elif serial_differences:
            self.report(cell, "WRONG", details + serial_differences)
        elif "0A000" in states:
            self.report(cell, "0A000", [answer.message for answer in answers if answer.state == "0A000"])
        elif states & set(GIVING_UP):
            self.verdicts["one gives up"] += 1
        else:
            self.verdicts["like a serial order"] += 1

    def overlaps_as_in_postgres(self, cell, result):
        if not self.postgres:
            return False
        try:
            expected = self.postgres.results([cell], Schedule.OVERLAP)[cell]
        except DatabaseError:
            # PostgreSQL does not lock the functions and types that a new definition uses, and can break it.
            return False
        return not differences(expected, result)

    def report(self, cell, verdict, details):
        self.verdicts[verdict] += 1
        print(f"{cell.name}: {verdict}", *details, sep="\n    ", flush=True)


def remaining_actors(result):
    return tuple(position for position, answer in result.answers.items() if answer.state not in GIVING_UP)


def differences(expected, result):
    """Lists how `result` differs from `expected`, in which only some of the actors may have run."""
    lines = []
    for position, answer in expected.answers.items():
        if answer != result.answers[position]:
            lines.append(f"actor {position + 1}: {result.answers[position]}, not {answer}")
    if expected.last_write != result.last_write:
        lines.append(f"a later INSERT: {result.last_write}, not {expected.last_write}")

    lines += changed_lines(expected.definitions, result.definitions)
    return lines + changed_lines([line for _, line in expected.rows], [line for _, line in result.rows])


def changed_lines(expected, actual):
    missing = collections.Counter(expected) - collections.Counter(actual)
    surplus = collections.Counter(actual) - collections.Counter(expected)
    return [f"- {line}" for line in missing] + [f"+ {line}" for line in surplus]


def main():
    options = arguments()
    cells = selected_cells(options)
    if not cells:
        raise SystemExit(f"no cell is selected; the actors are {', '.join(actor.name for actor in ACTORS)}")

    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-migrations-")))
        # PostgreSQL runs as another user, who must be able to enter the folder.
        folder.chmod(0o755)
        cluster = stack.enter_context(FlareDB(folder / "flaredb", pinned=False))
        postgres = None
        if not options.without_postgres:
            reference = stack.enter_context(Postgres(folder / "postgres", standbys=0))
            postgres = Server([reference.sql_port()] * 3, blocked_in_postgres)

        matrix = Matrix(Server(cluster.sql, blocked_in_flaredb), postgres)
        for start in range(0, len(cells), BATCH_CELLS):
            matrix.test(cells[start : start + BATCH_CELLS])

    counts = ", ".join(f"{count} {verdict}" for verdict, count in matrix.verdicts.most_common())
    print(f"{len(cells)} cells: {counts}")
    sys.exit(matrix.verdicts["WRONG"] > 0)


if __name__ == "__main__":
    main()
