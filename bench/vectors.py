"""Nearest-neighbour searches through an hnsw index: three nodes, compared with pgvector with two synchronous standbys.

    ./dev bench vectors [--rows 100000] [--dimensions 384] [--seconds 5] [--dir FOLDER]

Each system gets the lowest hnsw.ef_search that finds 95 % of the ten nearest rows. Prints the build time and the
queries a second of one client. Fails when FlareDB has less than 0.7 of pgvector's speed in either. pgvector runs in the
PostgreSQL 18 of `./dev compat`.
"""

import argparse
import contextlib
import itertools
import pathlib
import random
import statistics
import sys
import tempfile
import time

from tests.harness import pgbench
from tests.harness.servers import FlareDB, Postgres

LIMIT = 0.7
RECALL = 0.95
NEIGHBOURS = 10
QUERIES = 200
ROUNDS = 3
TOPICS = 200
BREADTHS = (10, 12, 15, 20, 25, 30, 40, 50, 60, 80, 100, 130, 160, 200, 260, 320, 400, 500, 650, 800, 1000)
SEARCH = f"SELECT id FROM item ORDER BY embedding <=> %s::vector LIMIT {NEIGHBOURS}"


def embeddings(dimensions):
    """Yields vectors as text. Like embeddings of documents, each mixes a few topics with some noise."""
    source = random.Random(1)
    topics = [[source.gauss(0, 1) for _ in range(dimensions)] for _ in range(TOPICS)]
    noise = [source.gauss(0, 0.3) for _ in range(1 << 16)]
    form = "[" + ",".join(["%.4f"] * dimensions) + "]"
    while True:
        p, q, r = (source.uniform(least, 2 * least) for least in (0.5, 0.35, 0.2))
        start = source.randrange(len(noise) - dimensions)
        parts = zip(*source.sample(topics, 3), noise[start : start + dimensions])
        yield form % tuple([p * a + q * b + r * c + d for a, b, c, d in parts])


def load(session, rows, dimensions):
    session.execute("CREATE EXTENSION vector")
    session.execute(f"CREATE TABLE item (id int PRIMARY KEY, embedding vector({dimensions}))")
    with session.cursor().copy("COPY item FROM STDIN") as copy:
        for number, row in enumerate(rows):
            copy.write(f"{number}\t{row}\n")
    session.execute("ANALYZE item")


def build(session):
    """The seconds of CREATE INDEX. pgvector gets enough memory to keep its whole graph in it."""
    session.execute("SET maintenance_work_mem = '1GB'")
    began = time.monotonic()
    session.execute("CREATE INDEX ON item USING hnsw (embedding vector_cosine_ops) WITH (m = 16, ef_construction = 64)")
    return time.monotonic() - began


def nearest(session, query):
    return {number for (number,) in session.execute(SEARCH, [query])}


def tune(session, truths):
    """Sets the lowest hnsw.ef_search that reaches RECALL. Returns it and its recall."""
    for breadth in BREADTHS:
        session.execute(f"SET hnsw.ef_search = {breadth}")
        recall = statistics.mean(len(nearest(session, query) & truth) / len(truth) for query, truth in truths.items())
        if recall >= RECALL:
            return breadth, recall
    raise SystemExit(f"the recall is only {recall:.3f} with hnsw.ef_search = {breadth}")


def rate(session, queries, seconds):
    began = time.monotonic()
    for count, query in enumerate(itertools.cycle(queries), 1):
        nearest(session, query)
        if (elapsed := time.monotonic() - began) >= seconds:
            return count / elapsed


def main():
    parser = argparse.ArgumentParser(
        prog="./dev bench vectors", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rows", type=int, default=100_000)
    parser.add_argument("--dimensions", type=int, default=384)
    parser.add_argument("--seconds", type=float, default=5, help="the length of one round of queries")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()
    vectors = embeddings(options.dimensions)
    queries, rows = list(itertools.islice(vectors, QUERIES)), list(itertools.islice(vectors, options.rows))
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(
            stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-vectors-", dir=options.dir))
        )
        folder.chmod(0o755)
        postgres = Postgres(folder / "postgres")
        systems = [FlareDB(folder / "flaredb", pinned=False), postgres]
        sessions = [stack.enter_context(pgbench.connect(stack.enter_context(system))) for system in systems]
        for session in sessions:
            load(session, rows, options.dimensions)
        # Without an index, the search is exact.
        truths = {query: nearest(sessions[1], query) for query in queries}
        sessions[1].execute("SET enable_seqscan = off")
        seconds = [build(session) for session in sessions]
        for session in sessions:
            session.prepare_threshold = 0
        # Tune in each round: while FlareDB builds the graph of a region that was split, its searches there are exact.
        rounds = [
            [(*tune(session, truths), rate(session, queries, options.seconds)) for session in sessions]
            for _ in range(ROUNDS)
        ]
    medians = [sorted(own, key=lambda measured: measured[2])[ROUNDS // 2] for own in zip(*rounds)]
    rates = [queries_a_second for _, _, queries_a_second in medians]
    print(f"{'':<12}{'build, s':>10}{'ef_search':>11}{'recall':>8}{'queries/s':>11}")
    for name, built, (breadth, recall, queries_a_second) in zip(("FlareDB", "pgvector"), seconds, medians):
        print(f"{name:<12}{built:10.1f}{breadth:11}{recall:8.3f}{queries_a_second:11.0f}")
    speeds = seconds[1] / seconds[0], rates[0] / rates[1]
    print(f"speed of the build {speeds[0]:.2f}, of queries {speeds[1]:.2f}; the limit is {LIMIT}")
    sys.exit(min(speeds) < LIMIT)


if __name__ == "__main__":
    main()
