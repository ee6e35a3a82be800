"""Installs pgmq and pgTAP from their own files, uses them, dumps their database and restores it.

    ./dev compat extensions

pgmq's script comes from its Python client, which has no control file. pgTAP comes from Debian.
"""

import argparse
import pathlib
import subprocess
import sys
import tempfile
import zipfile

import psycopg

from tests.harness.servers import FlareDB, reference_bin

PGMQ_CLIENT = "pgmq==1.1.4"
PGMQ_CONTROL = "default_version = '{}'\nschema = pgmq\nsuperuser = false\n"
SETUP = """
CREATE EXTENSION pgmq;
CREATE SCHEMA first;
CREATE EXTENSION pgtap SCHEMA first;
ALTER EXTENSION pgtap SET SCHEMA public;
DROP SCHEMA first;
SELECT pgmq.create('jobs');
SELECT pgmq.send('jobs', '{"n": 1}');
"""
# Each query, with its answer before the dump and after the restore.
CHECKS = [
    ("SELECT queue_name FROM pgmq.list_queues()", "jobs"),
    ("SELECT message ->> 'n' FROM pgmq.read('jobs', 0, 1)", "1"),
    ("SELECT path FROM pg_extension_update_paths('pgtap') WHERE (source, target) = ('1.0.0', '1.1.0')", "1.0.0--1.1.0"),
    ("SELECT plan(1)", "1..1"),
    ("SELECT has_table('pgmq', 'q_jobs', 'the queue')", "ok 1 - the queue"),
]


def fetch_pgmq(folder):
    """Returns the texts of pgmq's files by name."""
    subprocess.run([sys.executable, "-m", "pip", "download", "-q", "--no-deps", PGMQ_CLIENT], cwd=folder, check=True)
    with zipfile.ZipFile(next(folder.glob("pgmq-*.whl"))) as wheel:
        version = wheel.read("pgmq/sql/VERSION").decode().strip()
        script = wheel.read("pgmq/sql/pgmq.sql").decode()
    return {"pgmq.control": PGMQ_CONTROL.format(version), f"pgmq--{version}.sql": script}


def fetch_pgtap(folder):
    """Returns the texts of pgTAP's control file and scripts by name."""
    found = subprocess.check_output(["apt-cache", "search", "--names-only", "^postgresql-[0-9]+-pgtap$"], text=True)
    subprocess.run(["apt-get", "download", "-qq", found.split()[0]], cwd=folder, check=True)
    subprocess.run(["dpkg-deb", "-x", next(folder.glob("*-pgtap_*.deb")), folder / "pgtap"], check=True)
    control = next(folder.glob("pgtap/**/pgtap.control"))
    return {path.name: path.read_text() for path in [control, *control.parent.glob("pgtap--*.sql")]}


def connect(port, database):
    return psycopg.connect(host="127.0.0.1", port=port, user="postgres", dbname=database, autocommit=True)


def count_wrong_answers(port, database):
    """Prints the checks that fail, and returns their number."""
    count = 0
    with connect(port, database) as session:
        for query, expected in CHECKS:
            rows = session.execute(query).fetchall()
            if rows != [(expected,)]:
                print(f"{database}: {query} gives {rows}, not {expected}")
                count += 1
    return count


def main():
    argparse.ArgumentParser(
        prog="./dev compat extensions", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    ).parse_args()
    with tempfile.TemporaryDirectory(prefix="flaredb-extensions-") as name:
        folder = pathlib.Path(name)
        files = fetch_pgmq(folder) | fetch_pgtap(folder)
        with FlareDB(folder / "flaredb", pinned=False, count=1) as server:
            port = server.sql_port()
            with connect(port, "postgres") as session:
                for file in files.items():
                    session.execute("SELECT flaredb.install_extension_file(%s, %s)", file)
                session.execute("CREATE DATABASE restored")
                session.execute(SETUP)
            count = count_wrong_answers(port, "postgres")

            login = ["-h", "127.0.0.1", "-p", str(port), "-U", "postgres"]
            dump = subprocess.check_output([reference_bin() / "pg_dump", *login, "postgres"])
            restore = [reference_bin() / "psql", *login, "-Xq", "-v", "ON_ERROR_STOP=1", "restored"]
            subprocess.run(restore, input=dump, stdout=subprocess.DEVNULL, check=True)
            count += count_wrong_answers(port, "restored")
    print(f"{count} wrong answers")
    sys.exit(count > 0)


if __name__ == "__main__":
    main()
