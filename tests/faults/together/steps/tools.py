"""Steps for the commands that are clients of a cluster, or need none."""

import contextlib
import os
import pathlib
import tempfile

from tests.faults.together.cluster import PASSWORD
from tests.faults.together.patience import PATIENCE_SECONDS, exit_status, require, until
from tests.faults.together.session import Session
from tests.faults.together.step import step
from tests.faults.together.tunnel import tunnel
from tests.harness.servers import Postgres

WORKLOADS = ("bank", "register", "append", "glance", "write-skew", "unique", "sequence")
LIGHT_LOAD = ("--sessions", 2, "--rate", 10, "--duration", "3s")
MIGRATED_ROWS = 200


@contextlib.contextmanager
def plain_dsn(turn):
    """Yields the flags with which `flaredb workload` reaches the cluster."""
    with tunnel(turn.source, turn.source.entry) as port:
        dsn = f"host=127.0.0.1 port={port} dbname={turn.database} user=postgres password={PASSWORD} sslmode=disable"
        yield ["--dsn", dsn, "--timeout", f"{PATIENCE_SECONDS}s"]


@step("workload init", "workload run", "workload check")
def run_workload(turn):
    name = turn.rng.choice(WORKLOADS)
    history = turn.site.fresh_path("history")
    with plain_dsn(turn) as dsn:
        turn.program.run("workload init", name, *dsn)
        turn.program.run("workload run", name, *dsn, *LIGHT_LOAD, "--prepared", "--history", history, "--no-check")

    # An anomaly is no setback: another run would hide it.
    verdict = turn.program.attempt("workload check", history)
    require(verdict.returncode == 0, f"the history of {name}: {verdict.stdout} {verdict.stderr}")


@step("workload tpcc init", "workload tpcc run", "workload tpcc check")
def run_tpcc(turn):
    with plain_dsn(turn) as dsn:
        turn.program.run("workload tpcc init", *dsn, "--items", 100, "--customers", 10)
        turn.program.run("workload tpcc run", *dsn, *LIGHT_LOAD)
        until("TPC-C's tables are consistent", lambda: turn.program.run("workload tpcc check", *dsn))


@step("migrate")
def migrate_from_postgresql(turn):
    name = turn.site.fresh("migrated")
    with tempfile.TemporaryDirectory(prefix="flaredb-together-postgres-") as folder:
        # PostgreSQL may run as another user.
        os.chmod(folder, 0o755)
        with turn.site.servers.push(Postgres(pathlib.Path(folder) / "postgres", standbys=0)) as postgres:
            postgres.sql("ALTER SYSTEM SET wal_level = logical")
            postgres.crash()
            postgres.sql("CREATE TABLE item (id serial PRIMARY KEY, price int)")
            postgres.sql(f"INSERT INTO item (price) SELECT generate_series(1, {MIGRATED_ROWS})")

            flags = ["--from", f"host=127.0.0.1 port={postgres.sql_port()} user=postgres dbname=postgres"]
            flags += ["--to", turn.source.conninfo(name, [turn.source.entry]), "--pg-dump", f"{postgres.bin}/pg_dump"]
            until("the migration", lambda: turn.program.run("migrate", *flags, "--cut-over", "--quiet-period", "1s"))

    with Session(turn.source, name) as session:
        require(session.insist("SELECT count(*) FROM item") == MIGRATED_ROWS, "the migration has lost rows")
    yield

    turn.site.drop_database(name)


@step("debug bundle")
def collect_bundle(turn):
    bundle = turn.site.fresh_path("bundle").with_suffix(".tar.zst")
    turn.program.run("debug bundle", *turn.source.endpoint(), "--out", bundle)
    require(bundle.stat().st_size > 0, "the bundle is empty")


@step("generate completions", "generate man")
def generate_files(turn):
    require("flaredb" in turn.program.run("generate completions", "bash"), "the completions do not name the program")

    pages = turn.site.fresh_path("man")
    turn.program.run("generate man", "--out", pages)
    require((pages / "flaredb.1").exists(), "there is no manual page")


@step("demo")
def run_demo(turn):
    folder = turn.site.fresh_path("demo")
    output = folder.with_suffix(".log")
    flags = ["--nodes", 1, "--sql-listen", "127.0.0.1:0", "--data-dir", folder]
    demo = turn.program.launch_with_log(output, "demo", *flags)
    try:
        until("the demo says how to connect", lambda: "psql" in output.read_text())
    finally:
        demo.terminate()
    status = exit_status("the demo", demo)
    require(status == 0, f"the demo ended with {status}")
