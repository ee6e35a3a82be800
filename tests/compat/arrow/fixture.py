"""The node that most tests share, and their base class."""

import atexit
import contextlib
import functools
import io
import itertools
import pathlib
import tempfile
import unittest

import adbc_driver_flightsql.dbapi
import psycopg
import pyarrow.parquet

from tests.harness.arrow_clients import FlightCluster

STACK = contextlib.ExitStack()
atexit.register(STACK.close)
FOLDER = pathlib.Path(STACK.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-arrow-")))
NUMBERS = itertools.count()


@functools.cache
def shared_node():
    return STACK.enter_context(FlightCluster(FOLDER / "node", pinned=False, count=1))


def parquet_bytes(table, **options):
    pyarrow.parquet.write_table(table, file := io.BytesIO(), **options)
    return file.getvalue()


class Case(unittest.TestCase):
    """A test with a database of its own, and a session `self.sql` on the SQL port."""

    maxDiff = None

    def cluster(self):
        return shared_node()

    def setUp(self):
        self.node, self.database = self.cluster(), "postgres"
        name = f"test{next(NUMBERS)}"
        self.connect().execute(f"CREATE DATABASE {name}")
        self.database = name
        self.sql = self.connect()

    def connect(self, user="postgres"):
        options = {
            "host": "127.0.0.1",
            "port": self.node.sql[0],
            "user": user,
            "dbname": self.database,
            "options": "-c statement_timeout=60s",
        }
        return self.enterContext(psycopg.connect(**options, autocommit=True))

    def flight(self, user="postgres", autocommit=True):
        options = {"username": user, "password": "any", "adbc.flight.sql.rpc.call_header.database": self.database}
        options |= {f"adbc.flight.sql.rpc.timeout_seconds.{kind}": "60" for kind in ("query", "fetch", "update")}
        connection = adbc_driver_flightsql.dbapi.connect(
            f"grpc://127.0.0.1:{self.node.flight[0]}", options, autocommit=autocommit
        )
        return self.enterContext(connection)

    def cursor(self, **options):
        return self.enterContext(self.flight(**options).cursor())

    def rows(self, query):
        return self.sql.execute(query).fetchall()

    def value(self, query):
        return self.rows(query)[0][0]

    def new_folder(self):
        return FOLDER / f"export{next(NUMBERS)}"

    def copy_out(self, source):
        with self.sql.cursor().copy(f"COPY {source} TO STDOUT (FORMAT parquet)") as copy:
            return b"".join(copy)

    def copy_in(self, target, data, options="", condition=""):
        with self.sql.cursor().copy(f"COPY {target} FROM STDIN (FORMAT parquet{options}) {condition}") as copy:
            copy.write(data)

    @contextlib.contextmanager
    def fails(self, *sqlstates):
        """Expects an error of either port with one of these SQLSTATEs."""
        with self.assertRaises(Exception) as caught:
            yield
        error = caught.exception
        if getattr(error, "sqlstate", None) not in sqlstates:
            self.assertRegex(str(error), rf"SQLSTATE ({'|'.join(sqlstates)})")
