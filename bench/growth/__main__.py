"""Ordinary statements, schemas, functions and values at one size and at ten times that: one node beside PostgreSQL.

    ./dev bench growth [--only PATTERN] [--all] [--timeout 20] [--dir FOLDER]

A shape's *growth* is its CPU time at the larger size divided by that at the smaller. Its *figure* is FlareDB's growth
divided by PostgreSQL's, or by 10 if that is more. So a cost that is linear, or no worse than PostgreSQL's, gives at
most 1. Its name, which `--only` searches, is like `schemas: partial indexes`.

CPU time is that of the node, and of PostgreSQL's backend without parallel workers. A shape above the aim of 1.2 is
measured again, and the least times count. The command fails when answers differ, when a statement fails or is
stopped, or when a figure is above 2.5.
"""

import argparse
import contextlib
import dataclasses
import pathlib
import re
import sys
import tempfile

import psycopg

from bench.growth import programs, schemas, statements, values
from bench.growth.measure import Result, Session
from bench.growth.shape import SHARED_TABLES, Shape
from tests.harness import pgbench
from tests.harness.servers import FlareDB, Postgres

AIM = 1.2
LIMIT = 2.5

GROUPS = {
    "statements": statements.SHAPES,
    "schemas": schemas.SHAPES,
    "programs": programs.SHAPES,
    "values": values.SHAPES,
}


def selected_shapes(pattern: str) -> list[Shape]:
    named = [dataclasses.replace(one, name=f"{group}: {one.name}") for group in GROUPS for one in GROUPS[group]]
    return [shape for shape in named if re.search(pattern, shape.name)]


def show(result: Result) -> None:
    line = f"{result.shape.name:<44} {result.shape.size:>6}"
    if result.problem:
        print(line, result.problem, flush=True)
        return

    times = " ".join(f"{ms:8.1f}" for ms in (*result.own_ms, *result.reference_ms))
    print(line, times, f"{result.figure():7.2f}", flush=True)


def measure_all(own: Session, reference: Session, shapes: list[Shape], shows_all: bool) -> list[Result]:
    print(f"{'ms of CPU':<44} {'n':>6} {'FlareDB':>8} {'at 10 n':>8} {'Postgres':>8} {'at 10 n':>8} {'figure':>7}")
    results = []
    for shape in shapes:
        result = Result(shape)
        result.measure(own, reference)
        if not result.problem and result.figure() > AIM:
            result.measure(own, reference)

        if shows_all or result.problem or result.figure() > AIM:
            show(result)
        results.append(result)
    return results


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="./dev bench growth", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", default="", help="a regular expression for the names of the shapes to run")
    parser.add_argument("--all", action="store_true", help="also print the shapes that meet the aim")
    parser.add_argument("--timeout", type=int, default=20, help="the seconds after which a statement is stopped")
    parser.add_argument("--dir", help="where data goes")
    options = parser.parse_args()

    shapes = selected_shapes(options.only)
    if not shapes:
        parser.error("no shape is selected")

    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(
            stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-growth-", dir=options.dir))
        )
        folder.chmod(0o755)
        flaredb = stack.enter_context(FlareDB(folder / "flaredb", ["--memory", "512MiB"], pinned=False, count=1))
        postgres = stack.enter_context(Postgres(folder / "postgres", standbys=0))

        own = Session("FlareDB", stack.enter_context(pgbench.connect(flaredb)), flaredb.processes[0].pid)
        backend: psycopg.Connection = stack.enter_context(pgbench.connect(postgres))
        reference = Session("PostgreSQL", backend, backend.info.backend_pid)
        reference.execute(["SET max_parallel_workers_per_gather = 0", "SET jit = off"])
        for session in (own, reference):
            session.execute(SHARED_TABLES)
            session.execute([f"SET statement_timeout = '{options.timeout}s'", "SET search_path = shape, public"])

        results = measure_all(own, reference, shapes, options.all)

    figures = [result.figure() for result in results if not result.problem]
    problems = len(results) - len(figures)
    worst = max(figures, default=0)
    print(f"\n{len(results)} shapes, {problems} with a problem, {sum(figure > AIM for figure in figures)} above {AIM}")
    print(f"the worst figure is {worst:.2f} (limit {LIMIT})")
    sys.exit(problems > 0 or worst > LIMIT)


if __name__ == "__main__":
    main()
