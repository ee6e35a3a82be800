"""Sessions on one database of a cluster whose nodes may be killed."""

import contextlib
import dataclasses
import time
from collections.abc import Iterator
from typing import Any

import psycopg

from tests.harness.servers import FlareDB

# Rows of a query, whose shape depends on it.
Rows = list[tuple[Any, ...]]

PATIENCE_SECONDS = 120
# The classes of SQLSTATE with which a statement may end because a node was killed.
INTERRUPTIONS = ("08", "40", "57")


class Fault(Exception):
    """The cluster has done something wrong."""


def is_interruption(error: psycopg.Error) -> bool:
    if error.sqlstate is None:
        return isinstance(error, psycopg.OperationalError)
    return error.sqlstate[:2] in INTERRUPTIONS


@dataclasses.dataclass
class Database:
    cluster: FlareDB
    name: str
    node: int = 0

    def beside(self, name: str) -> "Database":
        """Another database, through the same node."""
        return dataclasses.replace(self, name=name)

    def address(self) -> str:
        return f"host=127.0.0.1 port={self.cluster.sql[self.node]} user=postgres dbname={self.name}"

    @contextlib.contextmanager
    def session(self) -> Iterator[psycopg.Connection[Any]]:
        """Waits for the node if it is down."""
        end = time.monotonic() + PATIENCE_SECONDS
        while True:
            try:
                session = psycopg.connect(self.address(), autocommit=True, prepare_threshold=None)
                break
            except psycopg.OperationalError as error:
                if "does not exist" in str(error) or time.monotonic() > end:
                    raise
                time.sleep(0.2)

        with contextlib.closing(session):
            session.execute(f"SET statement_timeout = '{PATIENCE_SECONDS}s'")
            yield session

    def run(self, statement: str) -> Rows:
        with self.session() as session:
            cursor = session.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def exists(self) -> bool:
        return bool(self.beside("postgres").run(f"SELECT 1 FROM pg_database WHERE datname = '{self.name}'"))

    def now(self) -> str:
        """A time after all earlier commits and before all later ones. Times count in milliseconds."""
        time.sleep(0.005)
        [(now,)] = self.run("SELECT now()::text")
        time.sleep(0.005)
        return str(now)
