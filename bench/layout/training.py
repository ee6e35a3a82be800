"""The work from which the layout learns: short statements of every usual kind, and a little of all else.

    python3 -m bench.layout.training BINARY NEW_FOLDER

The tracker's workload is left out, so that benchmarks can show what a schema gains that the training has never seen.
"""

import argparse
import contextlib
import os
import pathlib
import subprocess
import sys
import unittest.mock
from collections.abc import Iterator
from typing import Self

from bench import application, functions
from tests.harness import pgbench, systems, tpcc
from tests.harness.proxy import Proxy
from tests.harness.servers import FlareDB, SecuredFlareDB

# The size of the shop and of the other tables. A larger one would run the same code for longer.
ROWS = application.MIN_ORDERS


class TrainedCluster(FlareDB):
    """Three nodes of the binary `server`. The commands that steer them come from `plain`, and leave no profile."""

    def __init__(self, folder: pathlib.Path, server: pathlib.Path, plain: pathlib.Path) -> None:
        super().__init__(folder, pinned=False, binary=server)
        self.plain = plain

    def command(self, n: int, program: str, *arguments: object) -> list[str]:
        return [str(self.plain), *super().command(n, program, *arguments)[1:]]

    def node_flags(self, n: int) -> list[str]:
        # One node has an apply pool, and one has none, whatever machine builds.
        return [["--cpus", "2"], ["--cpus", "8"], []][n]


class SecuredTrainedCluster(TrainedCluster, SecuredFlareDB):
    def __enter__(self) -> Self:
        super().__enter__()
        create_proxy = [str(self.plain), "cert", *self.security(), "create-proxy", "127.0.0.1", "localhost"]
        subprocess.run(create_proxy, check=True, capture_output=True)
        return self


@contextlib.contextmanager
def proxy_port(cluster: FlareDB) -> Iterator[int]:
    with Proxy(cluster) as proxy:
        yield proxy.port
        # Only a process that exits writes its profile.
        proxy.process.terminate()
        proxy.process.wait()


def load_workload(cluster: FlareDB, workload: str) -> argparse.Namespace:
    """Loads a folder of `workloads` into a database of its name. Returns the options that select its statements."""
    pgbench.execute(cluster, f"CREATE DATABASE {workload}")
    application.load(cluster, workload, ROWS, database=workload)
    return argparse.Namespace(workload=workload, only="")


def run_large_statements(cluster: FlareDB, options: argparse.Namespace) -> None:
    for statement in application.statements("large.sql", options).values():
        psql = ["psql", "-Xq", "-h", "127.0.0.1", "-p", str(cluster.sql[0]), "-U", "postgres", options.workload]
        subprocess.run([*psql, "-c", statement], stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, check=True)


def run_tpcc(cluster: FlareDB) -> None:
    tpcc.load(cluster, 2, argparse.Namespace(shrink=20), is_split=True)
    tpcc.run_verb(cluster, "run", "--sessions", 9, "--duration", "15s")


def run_pgbench(cluster: FlareDB, ports: list[int]) -> None:
    pgbench.initialise(cluster, 1)
    for port in ports:
        for script, mode in [("tpcb-like", "prepared"), ("simple-update", "simple"), ("select-only", "extended")]:
            pgbench.run(cluster, script, mode, 4, 1, port=port)


def run_shop(cluster: FlareDB) -> None:
    options = load_workload(cluster, "shop")
    scripts = dict.fromkeys(application.statements("statements.sql", options).values(), 1)
    flags = ["-D", f"n={ROWS}", f"--max-tries={application.MAX_TRIES}"]
    for port in cluster.sql:
        for mode in ("prepared", "simple"):
            pgbench.run(cluster, scripts, mode, 3, 2, flags=flags, port=port, database="shop")
    run_large_statements(cluster, options)


def run_functions(cluster: FlareDB) -> None:
    with pgbench.connect(cluster) as session:
        functions.set_up(session, ROWS)
        for statement in functions.STATEMENTS.values():
            session.execute(statement)


def train(server: pathlib.Path, plain: pathlib.Path, folder: pathlib.Path) -> None:
    folder.mkdir()
    with systems.logs_on_failure(folder):
        with TrainedCluster(folder / "open", server, plain) as cluster:
            run_tpcc(cluster)
            run_shop(cluster)
            run_functions(cluster)
            run_large_statements(cluster, load_workload(cluster, "writes"))
            with proxy_port(cluster) as port:
                run_pgbench(cluster, [port])

        with (
            SecuredTrainedCluster(folder / "secured", server, plain) as secured,
            unittest.mock.patch.dict(os.environ, secured.login),
            proxy_port(secured) as port,
        ):
            run_pgbench(secured, [port])


if __name__ == "__main__":
    binary = pathlib.Path(sys.argv[1])
    train(binary, binary, pathlib.Path(sys.argv[2]))
