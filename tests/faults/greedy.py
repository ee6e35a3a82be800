"""Clients that take all that a node lets them have: descriptors with connections, memory with requests and answers.

    ./dev faults greedy [NAME ...] [--clients 300] [--dir FOLDER]

Each case runs on a new node with `--memory 512MiB`. It fails if the node ends, if its peak resident memory exceeds 1.25
times that limit, if a greedy client gets another answer than a refusal for lack of room, or if a neighbour gets an
error for an ordinary statement or a value of 20 MB. The cases of descriptors run under `ulimit -n 1024`.
"""

import argparse
import base64
import collections
import contextlib
import os
import pathlib
import shutil
import subprocess
import tempfile
import threading
import time

from tests.faults.raw_clients import Channel, Session, SqlError, message, open_socket, prefixed, query
from tests.faults.together.grpc import COMMAND, FLIGHT, STATEMENT_QUERY, encode, field
from tests.harness.checks import Checks
from tests.harness.servers import FlareDB, free_ports

MIB = 1 << 20
MEMORY_MIB = 512
WALL = 1.25
OPEN_FILES = 1024
# The node is at rest once it uses less than this share of a core.
REST_SHARE = 0.25
REST_LIMIT_SECONDS = 120
LONG_VALUE = b"x" * 20_000_000
KV = "flaredb.v1.PublicKv"
REFLECTION = "grpc.reflection.v1.ServerReflection/ServerReflectionInfo"
OK, RESOURCE_EXHAUSTED, OUT_OF_RANGE, DEADLINE_EXCEEDED = 0, 8, 11, 4

WIDE_ROWS = """CREATE TABLE w (id int PRIMARY KEY, v text);
INSERT INTO w SELECT n, repeat(md5(n::text), 3000) FROM generate_series(1, 500) n"""
# These values are stored in their rows.
INLINE_ROWS = """CREATE TABLE w (id int PRIMARY KEY, v text);
INSERT INTO w SELECT n, repeat(md5(n::text), 200) FROM generate_series(1, 5000) n"""
COLUMNAR = "SET flaredb.columnar = 'force'"


class Node(FlareDB):
    """A cluster with little memory and Flight SQL, and with a limit of open files if one is given."""

    def __init__(self, folder, open_files=None, count=1):
        super().__init__(folder, ["--memory", f"{MEMORY_MIB}MiB"], pinned=False, count=count)
        self.flight = free_ports(count)
        if open_files:
            program = folder.with_name("limited")
            program.write_text(f'#!/bin/sh\nulimit -n {open_files} && exec "{self.binary}" "$@"\n')
            program.chmod(0o755)
            self.binary = str(program)

    def node_flags(self, n):
        return ["--flight-listen", f"127.0.0.1:{self.flight[n]}"]

    def await_rest(self):
        """Waits until the node has done all that it will do for clients that have stopped."""
        end = time.monotonic() + REST_LIMIT_SECONDS
        while time.monotonic() < end:
            before = self.cpu_seconds()
            time.sleep(1)
            if self.cpu_seconds() - before < REST_SHARE:
                return


class Trial:
    """One case on one node. What it opens is closed at its end."""

    def __init__(self, node, checks, clients, stack):
        self.node = node
        self.checks = checks
        self.clients = clients
        self.stack = stack
        self.neighbour = self.session()

    def keep(self, connection):
        return self.stack.enter_context(contextlib.closing(connection))

    def session(self, user="postgres", **parameters):
        return self.keep(Session(self.node.sql[0], user, **parameters))

    def channel(self, reads=True):
        return self.keep(Channel(self.node.grpc[0], reads))

    def send_to_sessions(self, data, setup=None, count=None):
        """Opens sessions, which all send `data`, and read nothing."""
        sessions = [self.session() for _ in range(count or self.clients)]
        for session in sessions if setup else []:
            session.run(setup)
        for session in sessions:
            session.socket.sendall(data)
        return sessions

    def check_neighbour(self):
        self.node.await_rest()
        try:
            self.neighbour.run("CREATE TABLE own (v text)")
            self.neighbour.run_with("INSERT INTO own VALUES ($1)", LONG_VALUE)
            outcome = self.neighbour.run("SELECT v FROM own") == LONG_VALUE
        except (SqlError, OSError) as error:
            outcome = error
        self.checks.holds(
            "a neighbour writes and reads 20 MB", outcome is True, "" if outcome is True else repr(outcome)
        )

    def check_outcomes(self, outcomes, allowed):
        counts = collections.Counter(outcomes)
        self.checks.holds("the greedy clients are served or refused", set(counts) <= set(allowed), dict(counts))


def outcome_of(action):
    try:
        action()
    except SqlError as error:
        return str(error)
    except ConnectionError:
        return "closed"
    return "done"


def unread(table, statement, setup=None):
    """The case of sessions that send a statement, and do not read its result."""

    def case(trial):
        trial.neighbour.run(table)
        sessions = trial.send_to_sessions(query(statement), setup)
        trial.check_neighbour()
        samples = sessions[:: max(1, len(sessions) // 10)]
        trial.check_outcomes([outcome_of(session.answer) for session in samples], ["done", "53200", "closed"])

    return case


def unread_pipelines(trial):
    trial.neighbour.run(WIDE_ROWS)
    trial.send_to_sessions(query("SELECT v FROM w WHERE id = 7") * 500, count=3 * trial.clients)
    trial.check_neighbour()


def idle_after_long_rows(trial):
    for _ in range(3 * trial.clients):
        trial.session().run_with("SELECT repeat($1::text, 4)", b"x" * 200_000)
    trial.check_neighbour()


def unfinished_messages(length):
    def case(trial):
        trial.send_to_sessions(query("-" * length)[:-1], count=3 * trial.clients)
        trial.check_neighbour()

    return case


def unfinished_copies(trial):
    trial.neighbour.run("CREATE TABLE c (v text)")
    rows = message(b"d", (b"x" * 6000 + b"\n") * 10) * 60
    trial.send_to_sessions(query("COPY c FROM STDIN") + rows)
    # An upload gives way only after some seconds.
    time.sleep(5)
    trial.check_neighbour()


def store_values(trial, count=5):
    channel = trial.channel()
    channel.call(f"{KV}/CreateNamespace", encode({1: {1: "n", 2: 1}}))
    for number in range(count):
        assert channel.call(f"{KV}/Write", write_request([f"k{number}"])).status == OK
    return channel


def write_request(keys, value=bytes(MIB - 100)):
    return encode({1: "n"}) + b"".join(encode({2: {1: key, 2: value}}) for key in keys)


def check_kv_neighbour(trial):
    trial.check_neighbour()
    channel = trial.channel()
    statuses = [
        channel.call(f"{KV}/Write", write_request([f"own{number}" for number in range(8)])).status,
        channel.call(f"{KV}/List", encode({1: "n"})).status,
    ]
    trial.checks.holds("a neighbour writes 8 MiB of keys and values, and lists them", statuses == [OK, OK], statuses)


def repeated_key(trial):
    channel = store_values(trial, 1)
    for count, status in [(1000, OUT_OF_RANGE), (60, OK)]:
        call = channel.call(f"{KV}/Read", encode({1: "n"}) + encode({2: "k0"}) * count)
        trial.checks.holds(f"a Read of {count} MiB has the status {status}", call.status == status, call.status)


def many_calls(method, request, reads, connections=1):
    """The case of many concurrent calls with large answers or requests."""

    def case(trial):
        store_values(trial)
        body = prefixed(request())
        for _ in range(connections):
            channel = trial.channel(reads)
            calls = [channel.start(f"{KV}/{method}", body) for _ in range(trial.clients)]
            channel.send_all()
            if reads:
                channel.await_all()
                trial.check_outcomes([call.status for call in calls], [OK, RESOURCE_EXHAUSTED, DEADLINE_EXCEEDED])
        check_kv_neighbour(trial)

    return case


def slow_reader(trial):
    """A client reads its many large answers steadily, at 4 MB/s at most."""
    store_values(trial)
    channel = trial.channel()
    for _ in range(trial.clients):
        channel.start(f"{KV}/Read", prefixed(read_request()))
    channel.send_all()

    is_over = threading.Event()

    def read():
        while not is_over.wait(0.004):
            channel.read_frame()

    reader = threading.Thread(target=read)
    reader.start()
    try:
        check_kv_neighbour(trial)
        status = trial.channel().call(f"{KV}/Read", read_request()).status
        trial.checks.holds("a neighbour reads 10 MiB", status == OK, f"status {status}")
        trial.checks.holds("the reader keeps its connection", reader.is_alive())
    finally:
        is_over.set()
        reader.join()


def unfinished_writes(connections):
    def case(trial):
        store_values(trial, 0)
        body = prefixed(write_request([f"k{number}" for number in range(8)]))[:-1]
        for _ in range(connections or trial.clients // 2):
            channel = trial.channel()
            for _ in range(trial.clients // 2 if connections else 1):
                channel.start(f"{KV}/Write", body, ends=False)
            channel.send_all()
        check_kv_neighbour(trial)

    return case


def open_streams(method, body, connections):
    """The case of many calls whose requests do not end, and whose answers are not read."""

    def case(trial):
        store_values(trial, 0)
        for _ in range(connections):
            channel = trial.channel(reads=False)
            for _ in range(3 * trial.clients):
                channel.start(method, body, ends=False)
            channel.send_all()
        check_kv_neighbour(trial)

    return case


def empty_changes(trial):
    """Two bytes of a request become 64 when they are decoded."""
    call = store_values(trial, 0).call(f"{KV}/Write", encode({1: "n"}) + encode({2: b""}) * 4_000_000)
    trial.check_outcomes([call.status], [RESOURCE_EXHAUSTED])


def flight_login(channel):
    call = channel.call(f"{FLIGHT}/Handshake", b"", "Basic " + base64.b64encode(b"postgres:").decode())
    return "Bearer " + field(call.answer[5:], 2).decode() if call.status == OK else None


def unread_flight(trial):
    """Half of the results are never fetched, and the others on a connection that does not read."""
    trial.neighbour.run(WIDE_ROWS)
    descriptor = encode({1: COMMAND, 2: {1: STATEMENT_QUERY, 2: {1: "SELECT * FROM w"}}})
    statuses = []
    for number in range(trial.clients):
        channel = trial.keep(Channel(trial.node.flight[0]))
        token = flight_login(channel)
        call = channel.call(f"{FLIGHT}/GetFlightInfo", descriptor, token)
        statuses.append(call.status)
        if call.status == OK and number % 2:
            ticket = field(field(field(call.answer[5:], 3), 1), 1)
            channel.start(f"{FLIGHT}/DoGet", prefixed(encode({1: ticket})), authorization=token)
            channel.send_all()
    trial.check_outcomes(statuses, [OK, RESOURCE_EXHAUSTED])
    trial.check_neighbour()


def wide_flight_row(trial):
    """The row has one value 16 times, and each becomes an Arrow array of its own."""
    text = f"SELECT {', '.join('v' * 16)} FROM (SELECT repeat('x', 40000000) v OFFSET 0) s"
    channel = trial.keep(Channel(trial.node.flight[0]))
    descriptor = encode({1: COMMAND, 2: {1: STATEMENT_QUERY, 2: {1: text}}})
    call = channel.call(f"{FLIGHT}/GetFlightInfo", descriptor, flight_login(channel))
    trial.check_outcomes([call.status], [RESOURCE_EXHAUSTED])
    trial.check_neighbour()


def unfinished_flight(trial):
    channel = trial.keep(Channel(trial.node.flight[0]))
    token = flight_login(channel)
    body = prefixed(bytes(30 * MIB))[:-1]
    for _ in range(min(60, trial.clients // 5)):
        channel.start(f"{FLIGHT}/DoPut", body, ends=False, authorization=token)
    channel.send_all()
    trial.check_neighbour()


def connections(trial):
    """Fills every port with clients that have logged in, and then with silent ones."""
    node = trial.node
    trial.neighbour.run("CREATE ROLE app LOGIN")
    trial.check_outcomes([outcome_of(lambda: trial.session("app")) for _ in range(500)], ["done", "53300"])
    statuses = [trial.channel().call(f"{KV}/ListNamespaces", b"").status for _ in range(200)]
    trial.check_outcomes(statuses, [OK, RESOURCE_EXHAUSTED])
    for port in [node.sql[0], node.grpc[0], node.http[0], node.flight[0]]:
        for _ in range(trial.clients):
            trial.keep(open_socket(port))

    # Each cursor keeps a temporary file, once the pool for operators is used up.
    trial.neighbour.run("ALTER DATABASE postgres SET flaredb.memory_limit = '16MB'")
    keeper = trial.session()
    for number in range(trial.clients // 3):
        keeper.run(
            f"DECLARE c{number} CURSOR WITH HOLD FOR SELECT repeat('x', 10000) || g FROM generate_series(1, 100) g"
        )
    trial.checks.holds("a cursor's rows are kept", keeper.run(f"FETCH ALL c{number}") == b"x" * 10000 + b"100")
    count = len(os.listdir(f"/proc/{node.processes[0].pid}/fd"))
    trial.checks.at_most("open descriptors", count, OPEN_FILES * 5 / 8, "files")

    trial.neighbour.run("ALTER DATABASE postgres RESET flaredb.memory_limit")
    operator = trial.session()
    operator.run(WIDE_ROWS)
    trial.checks.holds("an operator gets in, and writes 48 MB", operator.run("SELECT count(*) FROM w") == b"500")
    trial.checks.holds("ctl gets in", node.ask(0, "cluster", "status")[0] is not None)


def peers(trial):
    """A node that restarts finds a peer again whose ports are full."""
    connections(trial)
    node = trial.node
    node.kill(1, 2)
    node.restart(1)
    for _ in range(trial.clients):
        trial.keep(open_socket(node.grpc[0]))
    is_ready = node.ask(1, "cluster", "wait-ready", "--allow-absent", "--timeout", "60")[0] is not None
    trial.checks.holds("the two nodes have a quorum", is_ready)


def low_limit(trial):
    folder = trial.node.folder / "other"
    command = ["sh", "-c", 'ulimit -n 256 && exec "$0" start --data-dir "$1"', trial.node.binary, folder]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60)
    trial.checks.holds("the start fails, and says why", done.returncode and "ulimit -n" in done.stderr, done.stderr)


def list_request():
    return encode({1: "n"})


def read_request():
    return encode({1: "n"}) + encode({2: "k0"}) * 10


def swap_request():
    return encode({1: "n", 2: "k0", 3: "other"})


CASES = {
    "connections": connections,
    "peers": peers,
    "low-limit": low_limit,
    "unread-rows": unread(WIDE_ROWS, "SELECT * FROM w"),
    "unread-key-range": unread(WIDE_ROWS, "SELECT * FROM w WHERE id > 0 ORDER BY id"),
    "unread-computed": unread(WIDE_ROWS, "SELECT id, reverse(v) FROM w UNION ALL SELECT 0, ''"),
    "unread-inline": unread(INLINE_ROWS, "SELECT * FROM w"),
    "unread-columnar": unread(INLINE_ROWS, "SELECT v FROM w WHERE v > '1'", COLUMNAR),
    "unread-columnar-spool": unread(f"{INLINE_ROWS}; ANALYZE w", "SELECT v, 9 / id FROM w WHERE v > 'e'", COLUMNAR),
    "unread-cursor": unread(WIDE_ROWS, "FETCH ALL c", "BEGIN; DECLARE c CURSOR FOR SELECT * FROM w"),
    "unread-copy": unread(WIDE_ROWS, "COPY w TO STDOUT"),
    "unread-batch": unread(WIDE_ROWS, "SELECT * FROM w; SELECT 1"),
    "unread-values": unread("SELECT 1", "SELECT repeat('x', 3000000) FROM generate_series(1, 9)"),
    "unread-pipelines": unread_pipelines,
    "idle-buffers": idle_after_long_rows,
    "unfinished-short": unfinished_messages(250_000),
    "unfinished-long": unfinished_messages(2_000_000),
    "unfinished-copies": unfinished_copies,
    "kv-repeated-key": repeated_key,
    "kv-lists": many_calls("List", list_request, reads=True),
    "kv-unread-lists": many_calls("List", list_request, reads=False),
    "kv-unread-swaps": many_calls("CompareAndSwap", swap_request, reads=False),
    "kv-reads": many_calls("Read", read_request, reads=True),
    "kv-slow-reader": slow_reader,
    "kv-unread-values": many_calls("Read", lambda: encode({1: "n", 2: "k0"}), reads=False, connections=12),
    "kv-unread-short": many_calls("Read", lambda: encode({1: "n", 2: "absent"}), reads=False, connections=24),
    "kv-unfinished-writes": unfinished_writes(connections=1),
    "kv-unfinished-connections": unfinished_writes(connections=None),
    "kv-empty-changes": empty_changes,
    "admin-unfinished": open_streams("flaredb.v1.Admin/ListRegions", prefixed(bytes(16_000))[:-1], connections=24),
    "reflection-unread": open_streams(REFLECTION, prefixed(encode({4: "flaredb.v1.Kv"})) * 50, connections=2),
    "flight-unread": unread_flight,
    "flight-wide-row": wide_flight_row,
    "flight-unfinished": unfinished_flight,
}


def run(name, folder, checks, clients):
    print(name, flush=True)
    open_files = OPEN_FILES if name in ("connections", "peers") else None
    with Node(folder, open_files, count=3 if name == "peers" else 1) as node, contextlib.ExitStack() as stack:
        try:
            CASES[name](Trial(node, checks, clients, stack))
        except (SqlError, OSError) as error:
            checks.holds(f"{name} runs to its end", False, repr(error))

        is_running = node.processes[0].poll() is None
        checks.holds("the node runs", is_running, "" if is_running else (folder / "node1.log").read_text()[-2000:])
        if is_running:
            status = pathlib.Path(f"/proc/{node.processes[0].pid}/status").read_text()
            peak_mib = int(status.split("VmHWM:")[1].split()[0]) / 1024
            checks.at_most(f"peak memory in {name}", peak_mib, WALL * MEMORY_MIB, "MiB")
        node.kill(*range(node.count))
    shutil.rmtree(folder)


def main():
    parser = argparse.ArgumentParser(
        prog="./dev faults greedy", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("names", nargs="*", help=", ".join(CASES))
    parser.add_argument("--clients", type=int, default=300)
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()
    if unknown := set(options.names) - set(CASES):
        parser.error(f"no such case: {', '.join(unknown)}")

    checks = Checks()
    with tempfile.TemporaryDirectory(prefix="flaredb-greedy-", dir=options.dir) as folder:
        for name in options.names or CASES:
            run(name, pathlib.Path(folder) / name, checks, options.clients)
    checks.end()


if __name__ == "__main__":
    main()
