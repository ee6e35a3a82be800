"""Plays one script on FlareDB and on the system's PostgreSQL with pgaudit, and compares classes, commands and objects.

    ./dev compat audit

With --record, pgaudit's entries are written into the script, which a test of the crate `session` plays too.
"""

import argparse
import csv
import pathlib
import subprocess
import sys
import tempfile

from tests.harness.servers import FlareDB, Postgres, system_bin

SCRIPT = pathlib.Path(__file__).parents[2] / "sql/session/tests/it/audit.sql"
# pgaudit also reports the index of a primary key, and each view a second time.
LEFT_OUT = {"SESSION,DDL,CREATE INDEX,INDEX,public.account_pkey", "SESSION,MISC,???,VIEW,public.names"}


def play(system, statements):
    """Returns each statement with its sorted entries in a comment."""
    command = ["psql", "-Xq", "-h", "127.0.0.1", "-p", str(system.sql_port()), "-U", "postgres"]
    command += ["-c", "SET client_min_messages = log"]
    for statement in statements:
        command += ["-c", statement, "-c", r"\warn NEXT"]
    printed = subprocess.run(command, capture_output=True, text=True, check=True).stderr

    lines = []
    for statement, part in zip(statements, printed.split("NEXT\n"), strict=False):
        rows = csv.reader(line.partition("AUDIT: ")[2] for line in part.splitlines() if "AUDIT: " in line)
        entries = sorted(entry for row in rows if (entry := ",".join([row[0], *row[3:7]])) not in LEFT_OUT)
        lines.append(f"{statement} -- {' | '.join(entries)}".rstrip())
    return lines


def main():
    parser = argparse.ArgumentParser(prog="./dev compat audit", description=__doc__)
    parser.add_argument("--record", action="store_true")
    records = parser.parse_args().record
    statements = [line.partition(" --")[0] for line in SCRIPT.read_text().splitlines()]

    with tempfile.TemporaryDirectory(prefix="flaredb-audit-") as name:
        folder = pathlib.Path(name)
        folder.chmod(0o755)
        postgres = Postgres(folder / "postgres", standbys=0)
        postgres.bin = system_bin()
        with postgres:
            postgres.sql("ALTER SYSTEM SET shared_preload_libraries = pgaudit")
            postgres.crash()
            postgres.sql("CREATE EXTENSION pgaudit")
            wanted = play(postgres, statements)
        if records:
            SCRIPT.write_text("\n".join(wanted) + "\n")
            return
        with FlareDB(folder / "flaredb", pinned=False, count=1) as flaredb:
            got = play(flaredb, statements)

    differences = [f"pgaudit: {a}\nFlareDB: {b}" for a, b in zip(wanted, got, strict=True) if a != b]
    if differences:
        sys.exit("\n".join(differences))
    print(f"{len(statements)} statements have pgaudit's entries")


if __name__ == "__main__":
    main()
