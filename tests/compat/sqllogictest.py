"""Runs SQLite's sqllogictest corpus on FlareDB. Only records that PostgreSQL 18 passes count.

    ./dev compat sqllogictest [FILE …] [--repository URL] [--sources FOLDER] [--share 0.01] [--seed N]
        [--differences FILE]

The corpus (1.1 GB, 7 million records) is cloned into a temporary folder, unless --sources names a checkout. --share
runs a random fraction of the queries; statements always run. FILE is any part of a file's path. Fails when FlareDB
fails a record that counts.
"""

import argparse
import collections
import contextlib
import hashlib
import itertools
import os
import pathlib
import random
import re
import select
import subprocess
import tempfile

import psycopg
from psycopg.pq import ExecStatus

from tests.harness.servers import FlareDB, Postgres

REPOSITORY = "https://github.com/gregrahn/sqllogictest"
# The engine name that `skipif` and `onlyif` are matched against.
ENGINE = "postgresql"
# How long a record may take: many times what it takes on PostgreSQL.
RECORD_SECONDS = 20
# Records that are sent before the first answer is read.
BATCH = 250


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev compat sqllogictest", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("files", nargs="*", help="parts of paths, as index/orderby")
    parser.add_argument("--repository", default=REPOSITORY, help="what git clones")
    parser.add_argument("--sources", type=pathlib.Path, help="a checkout")
    parser.add_argument("--share", type=float, default=1.0, help="the share of the queries that run (%(default)s)")
    parser.add_argument("--seed", type=int, default=1, help="which ones (%(default)s)")
    parser.add_argument("--differences", type=pathlib.Path, help="what FlareDB answers otherwise goes there")
    return parser.parse_args()


def records(path):
    """Parses a file into records: the header line without conditions, the SQL, and the expected result."""
    for block in re.split(r"\n\s*\n", path.read_text(errors="replace")):
        lines = [line for line in block.splitlines() if not line.startswith("#")]
        conditions = []
        while lines and lines[0].split()[:1] in (["skipif"], ["onlyif"]):
            conditions.append(lines.pop(0).split()[:2])
        if any((word == "skipif") == (engine == ENGINE) for word, engine in conditions):
            continue
        if lines and lines[0] == "halt":
            return
        if lines and lines[0].split()[:1] in (["statement"], ["query"]):
            end = lines.index("----") if "----" in lines else len(lines)
            yield lines[0].split(), "\n".join(lines[1:end]), lines[end + 1 :]


def shown(value, kind):
    if value is None:
        return "NULL"
    text = value.decode()
    if kind == "I":
        return text if text.isdigit() else str(int(float(text)))
    if kind == "R":
        return f"{float(text):.3f}"
    return re.sub(r"[^ -~]", "@", text) or "(empty)"


def given(result, head, expected):
    """Formats a result as the sqllogictest file writes it."""
    kinds = head[1]
    rows = [[shown(result.get_value(row, at), kind) for at, kind in enumerate(kinds)] for row in range(result.ntuples)]
    order = head[2] if len(head) > 2 else "nosort"
    if order == "rowsort":
        rows.sort()
    values = [value for row in rows for value in row]
    if order == "valuesort":
        values.sort()
    if len(expected) == 1 and " values hashing to " in expected[0]:
        digest = hashlib.md5("".join(f"{value}\n" for value in values).encode()).hexdigest()
        return [f"{len(values)} values hashing to {digest}"]
    return values


def results(connection, all_records):
    """Each record with its result. The records of a batch travel in a pipeline, each as a transaction of its own."""
    wire = connection.pgconn
    while batch := list(itertools.islice(all_records, BATCH)):
        wire.enter_pipeline_mode()
        for _, sql, _ in batch:
            wire.send_query_params(sql.encode(), None)
            wire.pipeline_sync()
        while wire.flush():
            select.select([wire.socket], [wire.socket], [])
            wire.consume_input()
        # The pipeline yields three items per record: its result, the end of its results, and the answer to Sync.
        answers = [[wire.get_result() for _ in range(3)][0] for _ in batch]
        wire.exit_pipeline_mode()
        yield from zip(batch, answers)


def judged(result, head, expected):
    """Returns whether a result is the expected one, and the actual result."""
    failed = result.status not in (ExecStatus.COMMAND_OK, ExecStatus.TUPLES_OK)
    if head[0] == "statement":
        return failed == (head[1] == "error"), result.error_message.decode()
    if failed or result.nfields != len(head[1]):
        return False, result.error_message.decode()
    try:
        values = given(result, head, expected)
    except ValueError as wrong:
        return False, str(wrong)
    return values == expected, "\n".join(values)


def connected(server):
    connection = psycopg.connect(
        host="127.0.0.1", port=server.sql_port(), user="postgres", dbname="postgres", autocommit=True
    )
    connection.pgconn.exec_(f"SET statement_timeout = '{RECORD_SECONDS}s'".encode())
    return connection


def compare(path, ours, theirs, drawn, differences):
    """Runs one file.

    Counts the records that FlareDB passes, those that only PostgreSQL passes, and those that neither passes.
    """
    counts = collections.Counter(passed=0, differ=0, neither=0)
    for connection in (ours, theirs):
        connection.pgconn.exec_(
            b"DROP SCHEMA IF EXISTS records CASCADE; CREATE SCHEMA records; SET search_path = records"
        )
    # PostgreSQL is asked only after FlareDB has failed a record. Until then its statements wait here.
    behind = []
    chosen = (record for record in records(path) if record[0][0] != "query" or drawn())
    for (head, sql, expected), result in results(ours, chosen):
        passed, actual = judged(result, head, expected)
        if passed:
            counts["passed"] += 1
            if head[0] == "statement":
                behind.append(sql)
            continue
        for statement in behind:
            theirs.pgconn.exec_(statement.encode())
        behind.clear()
        if judged(theirs.pgconn.exec_(sql.encode()), head, expected)[0]:
            counts["differ"] += 1
            print(
                f"==== {path}",
                sql,
                "---- FlareDB",
                actual,
                "---- the file",
                *expected,
                sep="\n",
                file=differences,
                flush=True,
            )
        else:
            counts["neither"] += 1
    return counts


def report(name, counts):
    print(
        "{}: {passed} pass, {differ} pass only on PostgreSQL, {neither} pass on neither".format(name, **counts),
        flush=True,
    )


def main():
    options = arguments()
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-records-")))
        folder.chmod(0o755)
        if options.sources is None:
            options.sources = folder / "sources"
            subprocess.run(["git", "clone", "--quiet", "--depth", "1", options.repository, options.sources], check=True)
        paths = sorted((options.sources / "test").rglob("*.test"))
        paths = [path for path in paths if not options.files or any(part in str(path) for part in options.files)]
        if not paths:
            raise SystemExit("no file has such a path")
        servers = [FlareDB(folder / "flaredb", pinned=False, count=1), Postgres(folder / "postgres", standbys=0)]
        servers = [stack.enter_context(server) for server in servers]
        differences = stack.enter_context(open(options.differences or os.devnull, "w"))
        connections = [connected(server) for server in servers]
        draw, total = random.Random(options.seed), collections.Counter()
        for path in paths:
            counts = compare(path, *connections, lambda: draw.random() < options.share, differences)
            report(path.relative_to(options.sources), counts)
            total.update(counts)
        report(f"{len(paths)} files", total)
        if total["differ"]:
            raise SystemExit(1)


if __name__ == "__main__":
    main()
