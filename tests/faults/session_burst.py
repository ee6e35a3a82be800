"""A burst of sessions inside triggers and nested functions, all on one node of a cluster.

    ./dev faults session-burst [waiting] [computing] [--sessions 1000] [--nodes 3] [--dir FOLDER]

All sessions send an INSERT at once. Its trigger calls a recursive function. In the innermost call the session is
    waiting     for the lock of one row, which it then updates;
    computing   in a loop that never waits, until another session commits a row.
Meanwhile new sessions run `SELECT 1`, and one busy session is terminated. Fails when one of these takes more than 10 s,
when a session gets an error, or when a row is missing.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import pathlib
import resource
import sys
import tempfile
import threading
import time

from tests.harness import pgbench
from tests.harness.servers import FlareDB

ANSWER_SECONDS = 10
# The time in which all sessions must reach the innermost call, and again in which they must finish.
DEADLINE_SECONDS = 120
SCHEMA = """
DROP SCHEMA public CASCADE;
CREATE SCHEMA public;
CREATE TABLE event (id int PRIMARY KEY);
CREATE TABLE total (id int PRIMARY KEY, events int, is_open bool);
INSERT INTO total VALUES (1, 0, false);
CREATE SEQUENCE arrivals;
CREATE FUNCTION descend(depth int) RETURNS void LANGUAGE plpgsql AS $$ BEGIN
    IF depth > 0 THEN PERFORM descend(depth - 1) FROM total WHERE id = 1; RETURN; END IF;
    PERFORM nextval('arrivals');
    {work}
    UPDATE total SET events = events + 1 WHERE id = 1;
END $$;
CREATE FUNCTION count_event() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM descend(2); RETURN NEW; END $$;
CREATE TRIGGER count_event BEFORE INSERT ON event FOR EACH ROW EXECUTE FUNCTION count_event()
"""
WORK = {
    "waiting": "",
    "computing": "WHILE NOT (SELECT is_open FROM total WHERE id = 1) LOOP PERFORM max(md5(n::text)) FROM generate_series(1, 5000) n; END LOOP;",
}


def value(session, query):
    return session.execute(query).fetchone()[0]


def wait_for(what, condition):
    end = time.monotonic() + DEADLINE_SECONDS
    while not condition():
        if time.monotonic() > end:
            raise SystemExit(f"not within {DEADLINE_SECONDS} s: {what}")
        time.sleep(0.1)


def has_answer(session):
    session.pgconn.consume_input()
    return not session.pgconn.is_busy()


def answer(session):
    """The command tag, or the error."""
    wait_for("a session's answer", lambda: has_answer(session))
    result = session.pgconn.get_result()
    return (result.error_message or result.command_status).decode().strip()


def probe(server, done):
    """The longest time that a new session needed to connect and run `SELECT 1`."""
    longest = 0
    while not done.wait(0.1):
        began = time.monotonic()
        with pgbench.connect(server) as session:
            value(session, "SELECT 1")
        longest = max(longest, time.monotonic() - began)
    return longest


def terminate(server, victim):
    """Terminates a session. Returns the seconds until its client notices."""
    began = time.monotonic()
    with pgbench.connect(server) as session:
        value(session, f"SELECT pg_terminate_backend({victim.pgconn.backend_pid})")
    if "administrator command" not in (reply := answer(victim)):
        raise SystemExit(f"the terminated session got: {reply}")
    return time.monotonic() - began


def burst(server, name, count):
    """Runs one burst and prints its result. Returns whether it passed."""
    with contextlib.ExitStack() as stack:
        holder, victim, *sessions = (
            stack.enter_context(contextlib.closing(pgbench.connect(server))) for _ in range(count + 2)
        )
        holder.execute(SCHEMA.format(work=WORK[name]))
        holder.execute("BEGIN; UPDATE total SET is_open = true WHERE id = 1")
        done = threading.Event()
        probes = stack.enter_context(concurrent.futures.ThreadPoolExecutor()).submit(probe, server, done)
        stack.callback(done.set)
        began, cpu = time.monotonic(), server.cpu_seconds()
        for n, session in enumerate([victim, *sessions]):
            session.pgconn.send_query(f"INSERT INTO event VALUES ({n})".encode())
        # An answer at this point is an error, which is shown below.
        wait_for(
            "all sessions arrive",
            lambda: value(holder, "SELECT last_value FROM arrivals") > count or any(map(has_answer, sessions)),
        )
        arrived, terminated = time.monotonic() - began, terminate(server, victim)
        holder.execute("COMMIT")
        errors = collections.Counter(map(answer, sessions))
        finished = errors.pop("INSERT 0 1", 0)
        done.set()
        print(
            f"{name}: {finished} of {count} finish in {time.monotonic() - began:.1f} s ({server.cpu_seconds() - cpu:.1f} s of CPU),",
            f"all inside after {arrived:.1f} s; SELECT 1 within {probes.result():.2f} s, terminated in {terminated:.2f} s;",
            f"{max(server.peak_bytes()) >> 20} MiB",
            *(f"\n  {times} times: {error}" for error, times in errors.most_common(5)),
            flush=True,
        )
        counts = holder.execute("SELECT events, (SELECT count(*) FROM event) FROM total").fetchone()
        if counts != (finished, finished):
            raise SystemExit(f"{name}: {counts[0]} updates and {counts[1]} rows")
        return not errors and max(probes.result(), terminated) <= ANSWER_SECONDS


def main():
    parser = argparse.ArgumentParser(
        prog="./dev faults session-burst", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("names", nargs="*", help=", ".join(WORK))
    parser.add_argument("--sessions", type=int, default=1000)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()
    if unknown := set(options.names) - set(WORK):
        parser.error(f"no such burst: {', '.join(unknown)}")
    resource.setrlimit(resource.RLIMIT_NOFILE, 2 * resource.getrlimit(resource.RLIMIT_NOFILE)[1:])
    # The sessions of one burst may still be closing when the next one connects.
    flags = ["--max-connections", str(2 * options.sessions + 100)]
    with tempfile.TemporaryDirectory(prefix="flaredb-sessions-", dir=options.dir) as folder:
        with FlareDB(pathlib.Path(folder) / "flaredb", flags, pinned=False, count=options.nodes) as server:
            try:
                passed = all([burst(server, name, options.sessions) for name in options.names or WORK])
            finally:
                for log in sorted(server.folder.glob("*.log")):
                    sys.stderr.write(log.read_text()[-2000:])
    sys.exit(not passed)


if __name__ == "__main__":
    main()
