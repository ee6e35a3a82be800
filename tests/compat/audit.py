"""Plays scripts on FlareDB and on the system's PostgreSQL with pgaudit, and compares classes, commands and objects.

    ./dev compat audit

A script has one statement a line, with pgaudit's entries in a comment. --record writes these comments, and a test of
the crate `session` plays the scripts too. Where FlareDB differs, the next line has the reason and its entries:

    -- FlareDB logs the call of an inlined function -- SESSION,FUNCTION,EXECUTE,FUNCTION,public.twice
"""

import argparse
import csv
import dataclasses
import pathlib
import re
import subprocess
import sys
import tempfile

from tests.harness.servers import FlareDB, Postgres, system_bin

SCRIPTS = pathlib.Path(__file__).parents[2] / "sql/session/tests/it/audit"
SETUP = "SET client_min_messages = log; SET pgaudit.log_client = on; SET pgaudit.log_catalog = off"
DIFFERENCE = "-- FlareDB "


@dataclasses.dataclass
class Case:
    statement: str
    of_pgaudit: str
    # The line with FlareDB's entries, if they differ.
    difference: str | None = None

    def of_flaredb(self):
        return self.difference.partition(" --")[2].strip() if self.difference else self.of_pgaudit


def read(script):
    cases = []
    for line in script.read_text().splitlines():
        if line.startswith(DIFFERENCE):
            cases[-1].difference = line
        else:
            statement, _, entries = line.partition(" --")
            cases.append(Case(statement, entries.strip()))
    return cases


def write(script, cases):
    lines = [line for case in cases for line in (f"{case.statement} -- {case.of_pgaudit}", case.difference) if line]
    script.write_text("".join(f"{line.rstrip()}\n" for line in lines))


def play(system, database, cases):
    """Returns the sorted entries of each statement. The oids in PostgreSQL's inner names are left out."""
    psql = ["psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-h", "127.0.0.1", "-p", str(system.sql_port()), "-U", "postgres"]
    subprocess.run([*psql, "-c", f"CREATE DATABASE {database}"], check=True)

    command = [*psql, "-d", database, "-c", "CREATE EXTENSION pgaudit", "-c", SETUP]
    for case in cases:
        command += ["-c", case.statement, "-c", r"\warn NEXT"]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    *parts, rest = done.stderr.split("NEXT\n")
    if done.returncode != 0:
        sys.exit(f"{system.name}: {cases[len(parts)].statement}\n{rest}")

    entries = []
    for part in parts:
        rows = csv.reader(line.partition("AUDIT: ")[2] for line in part.splitlines() if "AUDIT: " in line)
        joined = " | ".join(sorted(",".join([row[0], *row[3:7]]) for row in rows))
        entries.append(re.sub(r"(RI_ConstraintTrigger_.|pg_temp)_\d+", r"\1", joined))
    return entries


def compare(system, database, cases, expected):
    """Returns a report for each statement whose entries are not `expected(case)`."""
    played = zip(cases, play(system, database, cases), strict=True)
    return [
        f"{case.statement}\n  expected: {expected(case)}\n  {system.name}: {entries}"
        for case, entries in played
        if entries != expected(case)
    ]


def main():
    parser = argparse.ArgumentParser(
        prog="./dev compat audit", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--record", action="store_true")
    records = parser.parse_args().record
    scripts = {script: read(script) for script in sorted(SCRIPTS.glob("*.sql"))}

    reports = []
    with tempfile.TemporaryDirectory(prefix="flaredb-audit-") as name:
        folder = pathlib.Path(name)
        folder.chmod(0o755)
        postgres = Postgres(folder / "postgres", standbys=0)
        postgres.bin = system_bin()
        with postgres:
            postgres.sql("ALTER SYSTEM SET shared_preload_libraries = pgaudit")
            postgres.crash()
            for script, cases in scripts.items():
                if records:
                    for case, entries in zip(cases, play(postgres, script.stem, cases), strict=True):
                        case.of_pgaudit = entries
                    write(script, cases)
                else:
                    reports += compare(postgres, script.stem, cases, lambda case: case.of_pgaudit)

        with FlareDB(folder / "flaredb", pinned=False, count=1) as flaredb:
            for script, cases in scripts.items():
                reports += compare(flaredb, script.stem, cases, Case.of_flaredb)

    if reports:
        sys.exit("\n".join(reports))
    cases = [case for cases in scripts.values() for case in cases]
    different = sum(case.difference is not None for case in cases)
    print(f"{len(cases) - different} statements have pgaudit's entries, and {different} differ as their scripts say")


if __name__ == "__main__":
    main()
