"""A healthy cluster has no findings, also while its nodes are restarted."""

import subprocess
import time

import psycopg

from tests.harness import tpcc
from tests.harness.checks import in_background
from tests.harness.tables import connect

WAREHOUSES = 4
# Long enough for each rule to have its evidence.
STEADY_SECONDS = 70
BETWEEN_RESTARTS_SECONDS = 15
RUN_SECONDS = 3600


def run(cluster, checks, options):
    tpcc.run_verb(cluster, "init", "--warehouses", WAREHOUSES, "--items", 10_000, "--customers", 300)
    with connect(cluster, 0) as session:
        session.execute("ANALYZE")

    findings, looks = {}, []

    def look():
        for n in range(cluster.count):
            try:
                with connect(cluster, n) as session:
                    findings.update(session.execute("SELECT summary, evidence FROM flaredb.findings").fetchall())
                return looks.append(n)
            except psycopg.OperationalError:
                continue

    # The load of the tables was no healthy work, and must leave the records that findings rest on.
    words = ["tpcc", "run", "--sessions", 8, "--rate", options.rate, "--duration", f"{RUN_SECONDS}s"]
    terminals = subprocess.Popen(tpcc.workload_command(cluster, *words), stdout=subprocess.DEVNULL)
    try:
        time.sleep(STEADY_SECONDS / 2)
        with in_background(look, every=3):
            time.sleep(STEADY_SECONDS / 2)
            for n in range(cluster.count):
                restart(cluster, n)
                time.sleep(BETWEEN_RESTARTS_SECONDS)
            time.sleep(STEADY_SECONDS)
        checks.holds("TPC-C runs throughout", terminals.poll() is None)
    finally:
        terminals.kill()
        terminals.wait()

    checks.holds("no finding", looks and not findings, f"{len(looks)} looks")
    for summary, evidence in findings.items():
        checks.say(f"       {summary}. {evidence}")


def restart(cluster, n):
    cluster.ctl("store", "may-stop", cluster.store(n), "--reserve", "--wait")
    cluster.processes[n].terminate()
    cluster.processes[n].wait()
    cluster.restart(n)
    cluster.wait_for_all_nodes()
