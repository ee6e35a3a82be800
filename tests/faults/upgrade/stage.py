"""One state of the cluster, in which each feature is used and checked."""

import dataclasses
import subprocess

import psycopg

from tests.faults.together.patience import PATIENCE_SECONDS, Fault, Setback, describe, insist, require, until
from tests.faults.upgrade.cluster import MixedCluster
from tests.harness.checks import Checks

DATABASE = "shop"


@dataclasses.dataclass
class Stage:
    """A stage writes through one node and reads through another. In a mixed cluster they run different builds."""

    name: str
    cluster: MixedCluster
    checks: Checks
    # How often each feature has been used, including the use that is under way.
    uses: int = 0
    writer: int = 0
    reader: int = 1

    def rows(self, node, statement, database=DATABASE, **login):
        """Runs statements in a new session, through setbacks. Returns the rows of the last one."""

        def attempt():
            with self.cluster.connect(node, database, **login) as session:
                session.execute(f"SET statement_timeout = '{PATIENCE_SECONDS}s'")
                cursor = session.execute(statement)
                while cursor.nextset():
                    pass
                return cursor.fetchall() if cursor.description else []

        return insist(statement, attempt)

    def write(self, statement, database=DATABASE):
        return self.rows(self.writer, statement, database)

    def read(self, query, database=DATABASE, **login):
        """The first value of a query's result, or None."""
        rows = self.rows(self.reader, query, database, **login)
        return rows[0][0] if rows else None

    def store(self, node):
        return self.read(f"SELECT store_id FROM flaredb.stores WHERE address = '127.0.0.1:{self.cluster.grpc[node]}'")

    def expect(self, query, expected, database=DATABASE, **login):
        actual = self.read(query, database, **login)
        require(actual == expected, f"{query} gives {actual!r} instead of {expected!r}")

    def await_value(self, query, expected, database=DATABASE):
        def has_arrived():
            actual = self.read(query, database)
            if actual != expected:
                raise Setback(repr(actual))
            return True

        until(f"{query} gives {expected!r}", has_arrived)

    def expect_error(self, statement, sqlstate, database=DATABASE):
        try:
            self.rows(self.reader, statement, database)
        except psycopg.Error as error:
            require(error.sqlstate == sqlstate, f"{statement} fails with {describe(error)} instead of {sqlstate}")
        else:
            raise Fault(f"{statement} succeeds instead of failing with {sqlstate}")

    def check(self, what, actions):
        """Runs each of the named actions. The check is missed if any of them fails. Returns whether it holds."""
        failures = []
        for name, action in actions.items():
            try:
                action(self)
            except (Fault, Setback, psycopg.Error, subprocess.TimeoutExpired) as error:
                failures.append(f"\n           {name}: {describe(error)}")

        self.checks.holds(f"{self.name}: {what}", not failures, "".join(failures))
        return not failures
