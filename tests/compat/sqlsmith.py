"""sqlsmith's random statements on one node, beside pgbench.

    ./dev compat sqlsmith [--minutes 30] [--seed N] [--log FILE]

Fails when the node panics, answers XX000 or loses a session, or a transaction of pgbench fails. `--log` keeps
sqlsmith's statements.
"""

import argparse
import collections
import os
import pathlib
import re
import subprocess
import sys
import tempfile

from tests.harness import pgbench
from tests.harness.servers import FlareDB

TABLES = [
    "CREATE SCHEMA smith",
    "CREATE TABLE smith.a (id int PRIMARY KEY, n numeric, t text, at timestamptz, doc jsonb, list int[])",
    "CREATE TABLE smith.b (id bigint, a int REFERENCES smith.a, f float8, d date, v varchar(10), flag bool)",
    "CREATE INDEX ON smith.b (a)",
    "CREATE VIEW smith.v AS SELECT a.id, a.t, b.f FROM smith.a JOIN smith.b ON b.a = a.id",
    "INSERT INTO smith.a SELECT n, n / 7.0, 't' || n, now(), jsonb_build_object('n', n), ARRAY[n, 1] FROM generate_series(1, 50) n",
    "INSERT INTO smith.b SELECT n, n % 50 + 1, n / 3.0, current_date + n, n, n % 2 = 0 FROM generate_series(1, 100) n",
    # This role cannot end pgbench's sessions or change its tables.
    "CREATE ROLE smith LOGIN",
    "GRANT USAGE ON SCHEMA smith TO smith",
    "GRANT ALL ON ALL TABLES IN SCHEMA smith TO smith",
]
LOAD_TPS = 20


def main():
    parser = argparse.ArgumentParser(
        prog="./dev compat sqlsmith", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--minutes", type=float, default=30)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--log", default=os.devnull)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="flaredb-smith-") as folder:
        folder = pathlib.Path(folder)
        with (
            FlareDB(folder / "flaredb", pinned=False, count=1) as node,
            open(folder / "smith", "w+") as stderr,
            open(options.log, "w") as log,
        ):
            pgbench.initialise(node, 1)
            pgbench.execute(node, *TABLES)
            target = f"host=127.0.0.1 port={node.sql_port()} dbname=postgres"
            command = [
                "sqlsmith",
                "--verbose",
                "--dump-all-queries",
                f"--seed={options.seed}",
                f"--target={target} user=smith",
            ]
            with subprocess.Popen(command, stdout=log, stderr=stderr) as smith:
                seconds = str(round(options.minutes * 60))
                load = subprocess.run(
                    ["pgbench", "-n", "-R", str(LOAD_TPS), "-T", seconds, f"{target} user=postgres"],
                    capture_output=True,
                    text=True,
                )
                has_ended = smith.poll() is not None
                smith.terminate()
            stderr.seek(0)
            report = stderr.read()
        faults = collections.Counter(
            re.findall(r"(?:XX000|panicked).*", (folder / "flaredb" / "node1.log").read_text())
        )
    # sqlsmith prints a letter for each statement, 80 in a line. C is a lost connection.
    letters = "".join(re.findall(r"^[.etSC]{80}$", report, re.MULTILINE))
    load_failed = load.returncode != 0 or "number of failed transactions: 0 " not in load.stdout
    print(
        f"{len(letters)} statements, {letters.count('.')} without an error, {letters.count('C')} lost sessions, {sum(faults.values())} faults"
    )
    for fault, count in faults.most_common():
        print(f"{count:>6}  {fault}")
    if has_ended or load_failed:
        print(report[-1000:] if has_ended else load.stdout + load.stderr)
    sys.exit(bool(faults) or "C" in letters or has_ended or load_failed or not letters)


if __name__ == "__main__":
    main()
