"""The checks after a fault test: valid histories, no leftover locks, equal replicas, and indexes that agree with their
rows.
"""

import contextlib
import pathlib
import shutil
import subprocess
import tempfile
import time

import psycopg

from tests.harness.checks import wait_for

# Time for a workload's final read, its reconnects and its history check.
ENDING_SECONDS = 240
RESOLVED_SECONDS = 30


def check_history(folder, checks, name, run):
    try:
        code = run.wait(ENDING_SECONDS)
    except subprocess.TimeoutExpired:
        run.kill()
        code = "none: it did not end"
    lines = (folder / f"{name}.out").read_text().strip().splitlines()
    detail = lines[-1] if code == 0 and lines else f"exit code {code}"
    checks.holds(f"{name}", code == 0, detail)
    for line in lines[: -1 if code == 0 else None][:40]:
        checks.say(f"       {line[:300]}")
    if code != 0:
        kept = pathlib.Path(tempfile.mkdtemp(prefix="flaredb-faults-kept-")) / f"{name}.history"
        shutil.copy(folder / f"{name}.history", kept)
        checks.say(f"       the history is kept: {kept}")


def check_cluster(cluster, checks):
    connection = {
        "host": "127.0.0.1",
        "port": cluster.sql[0],
        "user": "postgres",
        "dbname": "postgres",
        "autocommit": True,
    }

    def no_locks():
        with contextlib.suppress(psycopg.Error), psycopg.connect(**connection) as session:
            return session.execute("SELECT count(*) FROM flaredb.locks").fetchone() == (0,)

    try:
        _, seconds = wait_for("no row is locked any more", RESOLVED_SECONDS, no_locks)
        checks.holds("no lock is left", True, f"after {seconds:.1f} s")
    except SystemExit as error:
        checks.holds("no lock is left", False, str(error))
        with contextlib.suppress(psycopg.Error), psycopg.connect(**connection) as session:
            for view in ["locks", "transactions"]:
                for row in session.execute(f"SELECT * FROM flaredb.{view}").fetchmany(20):
                    checks.say(f"       flaredb.{view}: {row}")
    regions, reason = None, ""
    for _ in range(3):
        regions, reason = cluster.ask(0, "region", "verify", "--all")
        if regions is not None:
            break
        time.sleep(2)
    checks.holds("all replicas are equal", regions is not None, f"{len(regions)} regions" if regions else reason[-500:])
    check = subprocess.run(cluster.command(0, "ctl", "check"), capture_output=True, text=True)
    detail = "" if check.returncode == 0 else (check.stderr + check.stdout)[:2000]
    checks.holds("indexes and constraints agree with the rows", check.returncode == 0, detail)
