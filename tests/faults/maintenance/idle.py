"""Many sessions that do nothing, and must be the same in the end."""

import concurrent.futures
import selectors
import threading

import psycopg

from tests.faults.maintenance.cluster import connect
from tests.harness.checks import in_background

CLIENT = "an idle session"
OPENERS = 4
CANCEL_SECONDS = 20


class IdleSessions(threading.Thread):
    """Its thread only watches the sockets, so that the journal has the time at which a session was lost."""

    def __init__(self, journal, route, count):
        super().__init__(daemon=True)
        self.journal = journal
        self.route = route
        self.stop = threading.Event()
        with concurrent.futures.ThreadPoolExecutor(OPENERS) as pool:
            self.sessions = list(pool.map(self.open, range(count)))

    def fail(self, error):
        self.journal.fail(self.route.name, CLIENT, error)

    def open(self, number):
        session = connect(self.route.port)
        session.execute(f"SET application_name = 'idle {number}'", prepare=False)
        session.execute(f"PREPARE own(int) AS SELECT $1 + {number}, current_setting('application_name')", prepare=False)
        return session

    def run(self):
        with selectors.DefaultSelector() as selector:
            for session in self.sessions:
                selector.register(session.fileno(), selectors.EVENT_READ, session)

            while not self.stop.is_set():
                for key, _ in selector.select(0.2):
                    try:
                        key.data.pgconn.consume_input()
                    except psycopg.Error as error:
                        selector.unregister(key.fd)
                        self.fail(error)

    def check(self):
        """Checks the state of each session that is left, and that a cancel request still finds the first."""
        sessions = {number: session for number, session in enumerate(self.sessions) if not session.closed}
        for number, session in sessions.items():
            try:
                found = session.execute("EXECUTE own(1)", prepare=False).fetchone()
            except psycopg.Error as error:
                self.fail(error)
                continue
            if found != (number + 1, f"idle {number}"):
                self.fail(f"session {number} answers {found}")

        if sessions:
            self.check_cancel(sessions[min(sessions)])
        for session in self.sessions:
            session.close()

    def check_cancel(self, session):
        try:
            with in_background(session.cancel, 0.5):
                session.execute(f"SELECT pg_sleep({CANCEL_SECONDS})")
            self.fail("its cancel key has no effect")
        except psycopg.errors.QueryCanceled:
            pass
        except psycopg.Error as error:
            self.fail(error)
