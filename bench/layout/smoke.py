"""Checks what a rewritten binary could have lost: right answers, and the tables by which its stack unwinds."""

import argparse
import pathlib

import psycopg

from tests.harness import pgbench, systems, tpcc

# Each level doubles the tree. The analyser leaves it by unwinding, through code that the training has made hot.
EXPLODING_QUERY = "SELECT " + "(" * 40 + "1" + " BETWEEN 0 AND 2)::int" * 40


def check_unwinding(session: psycopg.Connection) -> None:
    session.execute("SET statement_timeout = '100ms'")
    try:
        session.execute(EXPLODING_QUERY)
    except (psycopg.errors.QueryCanceled, psycopg.errors.OutOfMemory):
        session.execute("RESET statement_timeout")
    else:
        raise SystemExit("the query that should unwind the analyser's stack has finished")


def check(binary: pathlib.Path, folder: pathlib.Path) -> None:
    with systems.logs_on_failure(folder.parent), systems.flaredb(folder, 3, binary=binary) as cluster:
        with pgbench.connect(cluster) as session:
            check_unwinding(session)

        tpcc.load(cluster, 1, argparse.Namespace(shrink=50), is_split=True)
        tpcc.run_verb(cluster, "run", "--sessions", 3, "--duration", "2s")
        tpcc.run_verb(cluster, "check")
