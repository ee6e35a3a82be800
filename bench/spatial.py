"""Searches through a GiST index of points: three nodes, compared with Debian's PostGIS with two synchronous standbys.

    ./dev bench spatial [--rows 1000000] [--seconds 3] [--dir FOLDER]

Prints the queries a second of one client for ST_DWithin, which finds about 20 rows, and for the ten nearest neighbours,
each as geometry and as geography. Both systems get the same 500 places in turn, as prepared statements, and the median
of three rounds counts. Fails when the answers differ, or FlareDB has less than 0.5 of PostGIS's speed in one of them.
The aim is 1.5.
"""

import argparse
import contextlib
import itertools
import math
import pathlib
import random
import statistics
import sys
import tempfile
import time

from tests.harness import pgbench
from tests.harness.servers import FlareDB, PostGIS

LIMIT = 0.5
ROUNDS = 3
QUERIES = 500
CHECKED_QUERIES = 20
MATCHES = 20
BLOCK_ROWS = 1000
# The points lie in a square of this many degrees at the equator.
DEGREES = 10
METRES_A_DEGREE = 111_000
POINT = "ST_Point(%s, %s, 4326)"


def places(source):
    while True:
        yield source.uniform(0, DEGREES), source.uniform(0, DEGREES)


def copy_data(rows):
    """Returns the table's rows in COPY's text format, in blocks."""
    lines = (
        f"{number}\tPOINT({x} {y})\tPOINT({x} {y})\n" for number, (x, y) in zip(range(rows), places(random.Random(1)))
    )
    return list(iter(lambda: "".join(itertools.islice(lines, BLOCK_ROWS)), ""))


def load(session, blocks):
    """Returns the seconds that both indexes take to build."""
    session.execute("CREATE EXTENSION postgis")
    session.execute("CREATE TABLE place (id int PRIMARY KEY, geom geometry(Point, 4326), geog geography(Point))")
    with session.cursor().copy("COPY place FROM STDIN") as copy:
        for block in blocks:
            copy.write(block)
    began = time.monotonic()
    for column in ("geom", "geog"):
        session.execute(f"CREATE INDEX ON place USING gist ({column})")
    seconds = time.monotonic() - began
    session.execute("VACUUM ANALYZE place")
    return seconds


def searches(rows):
    radius = DEGREES * math.sqrt(MATCHES / rows / math.pi)
    return {
        "ST_DWithin, geometry": f"SELECT id FROM place WHERE ST_DWithin(geom, {POINT}, {radius})",
        "ST_DWithin, geography": f"SELECT id FROM place WHERE ST_DWithin(geog, {POINT}::geography, {radius * METRES_A_DEGREE})",
        "nearest, geometry": f"SELECT id FROM place ORDER BY geom <-> {POINT} LIMIT 10",
        "nearest, geography": f"SELECT id FROM place ORDER BY geog <-> {POINT}::geography LIMIT 10",
    }


def rate(session, search, queries, seconds):
    began = time.monotonic()
    for count, query in enumerate(itertools.cycle(queries), 1):
        session.execute(search, query).fetchall()
        if (elapsed := time.monotonic() - began) >= seconds:
            return count / elapsed


def main():
    parser = argparse.ArgumentParser(
        prog="./dev bench spatial", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rows", type=int, default=1_000_000)
    parser.add_argument("--seconds", type=float, default=3, help="the length of one round of queries")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()
    queries, ratios = list(itertools.islice(places(random.Random(2)), QUERIES)), []
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(
            stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-spatial-", dir=options.dir))
        )
        folder.chmod(0o755)
        systems = [FlareDB(folder / "flaredb"), PostGIS(folder / "postgres")]
        sessions = [stack.enter_context(pgbench.connect(stack.enter_context(system))) for system in systems]
        blocks = copy_data(options.rows)
        builds = [load(session, blocks) for session in sessions]
        print(f"{'':<26}{'FlareDB':>10}{'PostGIS':>10}{'ratio':>8}")
        print(f"{'index builds, s':<26}{builds[0]:10.1f}{builds[1]:10.1f}")
        for session in sessions:
            session.prepare_threshold = 0
        for name, search in searches(options.rows).items():
            ours, theirs = (
                [sorted(session.execute(search, query)) for query in queries[:CHECKED_QUERIES]] for session in sessions
            )
            if ours != theirs:
                raise SystemExit(f"the answers differ: {search}")
            rounds = [[rate(session, search, queries, options.seconds) for session in sessions] for _ in range(ROUNDS)]
            ours, theirs = (statistics.median(rates) for rates in zip(*rounds))
            ratios.append(ours / theirs)
            print(f"{name:<26}{ours:10.0f}{theirs:10.0f}{ours / theirs:8.2f}")
    sys.exit(min(ratios) < LIMIT)


if __name__ == "__main__":
    main()
