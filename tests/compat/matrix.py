"""Each kind of expression in each place that takes one, before and after a dump and restore.

    ./dev compat matrix

Runs tests/psql/expressions/expression_matrix.sql on FlareDB and on PostgreSQL 18. Then pg_dump dumps each server's
database, and each dump is restored on both servers. Fails if a restore has an error, or if a cell's answer differs from
PostgreSQL's first one.
"""

import argparse
import contextlib
import difflib
import pathlib
import subprocess
import sys
import tempfile

from tests.harness import pgbench
from tests.harness.servers import FlareDB, Postgres, reference_bin

SCRIPT = pathlib.Path(__file__).parent.parent / "psql" / "expressions" / "expression_matrix.sql"
# pg_dump 18.6 writes domains before casts, so PostgreSQL itself cannot restore these cells
# (tests/upstream/postgres_dump_domain_cast.sh).
WITHOUT_DOMAINS_OVER_CASTS = r"""
DELETE FROM cells WHERE place = 'domain' AND kind LIKE 'user cast%' RETURNING format('DROP DOMAIN cell_%s_%s', p, k) \gexec
"""


def client(program, server, database, *arguments, text=None):
    command = [
        reference_bin() / program,
        "-h",
        "127.0.0.1",
        "-p",
        str(server.sql_port()),
        "-U",
        "postgres",
        *arguments,
        database,
    ]
    return subprocess.run(command, input=text, stdout=subprocess.PIPE, text=True, check=True).stdout


def answers_after(script, server, database):
    """Runs a script in a new database, and returns the lines of the matrix."""
    pgbench.execute(server, f"CREATE DATABASE {database}")
    client("psql", server, database, "-Xq", "-v", "ON_ERROR_STOP=1", text=script)
    return client("psql", server, database, "-XAt", "-c", "TABLE answers").splitlines()


def main():
    argparse.ArgumentParser(
        prog="./dev compat matrix", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    ).parse_args()
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-matrix-")))
        folder.chmod(0o755)
        servers = [
            stack.enter_context(server)
            for server in (Postgres(folder / "postgres", standbys=0), FlareDB(folder / "flaredb", pinned=False))
        ]
        results = {
            server.name: answers_after(SCRIPT.read_text() + WITHOUT_DOMAINS_OVER_CASTS, server, "original")
            for server in servers
        }
        for number, source in enumerate(servers):
            dump = client("pg_dump", source, "original")
            results |= {
                f"{source.name}, restored on {target.name}": answers_after(dump, target, f"copy_{number}")
                for target in servers
            }
    expected = results[servers[0].name]
    for name, lines in results.items():
        print(
            f"{name}: {'agrees' if lines == expected else 'differs'}",
            *difflib.unified_diff(expected, lines, n=0, lineterm=""),
            sep="\n",
        )
    sys.exit(any(lines != expected for lines in results.values()))


if __name__ == "__main__":
    main()
