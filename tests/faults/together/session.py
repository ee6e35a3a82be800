"""A long-lived SQL session that outlives its node."""

import psycopg

from tests.faults.together.patience import Fault, insist


class Session:
    """Connects when it is used, and through the next node once it has lost its connection. It serves one thread."""

    def __init__(self, cluster, database, node=0, **options):
        self.cluster = cluster
        self.database = database
        self.node = node
        self.options = options
        self.connection = None
        # The payloads of the notifications that have come with the answers to statements.
        self.payloads = set()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        if self.connection:
            self.connection.close()
        self.connection = None

    def run(self, statement, *parameters):
        """Runs a statement once, and returns its rows. An error rolls the open transaction back."""
        try:
            if not self.connection:
                self.connection = self.cluster.connect(self.node % self.cluster.count, self.database, **self.options)
                self.connection.add_notify_handler(lambda notification: self.payloads.add(notification.payload))
            cursor = self.connection.execute(statement, parameters or None)
            return cursor.fetchall() if cursor.description else []
        except psycopg.Error as error:
            error.add_note(f"(in {self.database}: {' '.join(statement.split())[:200]})")
            if not self.connection or self.connection.info.transaction_status != psycopg.pq.TransactionStatus.IDLE:
                self.close()
                self.node += 1
            raise

    def run_each(self, *statements):
        for statement in statements:
            self.run(statement)

    def value(self, query, *parameters):
        """The first value of a query, or None if it has no rows."""
        rows = self.run(query, *parameters)
        return rows[0][0] if rows else None

    def insist(self, statement, *parameters):
        """Like `value`, through setbacks. The statement must be safe to repeat."""
        return insist(statement, lambda: self.value(statement, *parameters))

    def create(self, statement):
        """Runs a CREATE through setbacks. A try whose outcome was unknown may have made the object."""
        try:
            self.insist(statement)
        except psycopg.Error as error:
            if error.sqlstate not in ("42P04", "42P07", "42710"):
                raise

    def expect(self, query, wanted):
        found = self.value(query)
        if found != wanted:
            raise Fault(f"in {self.database}, {query} gives {found!r} instead of {wanted!r}")

    def is_refused(self, statement, sqlstate):
        """Whether the statement fails with this code. Any other error is raised."""
        try:
            self.run(statement)
        except psycopg.Error as error:
            if error.sqlstate != sqlstate:
                raise
            return True
        return False
