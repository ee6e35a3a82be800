"""Starts the systems under test: a cluster of FlareDB processes, and PostgreSQL with synchronous standbys."""

import fcntl
import glob
import itertools
import json
import os
import pathlib
import resource
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Collection, Iterable
from typing import Any, Self

READY_SECONDS = 60
TICKS = os.sysconf("SC_CLK_TCK")
# Below Linux's ephemeral range, from which the sockets of clients take their ports.
PORTS = range(14_000, 31_000)
PORT_LOCKS = pathlib.Path(tempfile.gettempdir(), "flaredb-test-ports")

# What `flaredb ctl` prints, parsed. Its shape depends on the verb.
Json = Any


def system_bin() -> pathlib.Path:
    """The folder of the system's PostgreSQL, of whatever version."""
    if server := shutil.which("postgres"):
        return pathlib.Path(server).resolve().parent

    # Debian keeps the server out of PATH.
    if shutil.which("pg_config"):
        folder = pathlib.Path(subprocess.check_output(["pg_config", "--bindir"], text=True).strip())
        if (folder / "postgres").exists():
            return folder

    raise SystemExit("PostgreSQL's server is missing: install it, with postgres or pg_config in PATH")


def reference_bin() -> pathlib.Path:
    """The folder of PostgreSQL 18's programs."""
    if not os.environ.get("FLAREDB_POSTGRES_BIN"):
        raise SystemExit("set FLAREDB_POSTGRES_BIN to the folder of PostgreSQL 18's programs, as ./dev compat does")
    return pathlib.Path(os.environ["FLAREDB_POSTGRES_BIN"])


def reserve_port(port: int) -> bool:
    """Takes the lock of `tests/src/ports.rs` on a port that nobody listens on, until this process ends."""
    PORT_LOCKS.mkdir(exist_ok=True)
    lock = os.open(PORT_LOCKS / str(port), os.O_CREAT | os.O_RDONLY)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        os.close(lock)
        return False
    return True


def free_ports(count: int) -> list[int]:
    """Ports that no other test and no client's socket takes, also while their node is down."""
    # A long test can hold more reservations than the usual limit of open files.
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))

    start = os.getpid() % len(PORTS)
    candidates = itertools.chain(PORTS[start:], PORTS[:start])
    ports = list(itertools.islice(filter(reserve_port, candidates), count))
    if len(ports) < count:
        raise SystemExit(f"fewer than {count} ports are free between {PORTS.start} and {PORTS.stop}")
    return ports


def cpu_seconds(root_pids: Collection[int]) -> float:
    """User and system CPU time of these processes and their descendants, including those that have exited."""
    parents: dict[int, int] = {}
    times: dict[int, float] = {}
    for stat in glob.glob("/proc/[0-9]*/stat"):
        try:
            text = pathlib.Path(stat).read_text()
        except OSError:
            continue  # The process has exited; its time now counts for its parent.

        # The command's name, in parentheses, may contain blanks. See proc(5) for the fields after it.
        pid = int(text.split(" ", 1)[0])
        fields = text.rsplit(")", 1)[1].split()
        parents[pid] = int(fields[1])
        times[pid] = sum(int(ticks) for ticks in fields[11:15]) / TICKS

    def belongs(pid: int) -> bool:
        while pid in parents:
            if pid in root_pids:
                return True
            pid = parents[pid]
        return False

    return sum(seconds for pid, seconds in times.items() if belongs(pid))


class FlareDB:
    """A cluster of `count` founding nodes; `join` adds more. Nodes are numbered from 0.

    With `pinned`, PD's schedulers are off and the first node leads every initial region.
    `flags` are passed to every node. `binary` defaults to FLAREDB_BIN.
    """

    log_filter = "warn"

    def __init__(
        self,
        folder: pathlib.Path,
        flags: Iterable[str] = (),
        pinned: bool = True,
        name: str = "FlareDB",
        binary: str | pathlib.Path | None = None,
        count: int = 3,
    ) -> None:
        self.folder = folder
        self.flags = list(flags)
        self.pinned = pinned
        self.name = name
        self.count = count
        self.binary = str(pathlib.Path(binary or os.environ.get("FLAREDB_BIN") or "target/release/flaredb").resolve())
        self.processes: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Self:
        self.folder.mkdir()
        ports = free_ports(3 * self.count)
        self.grpc = ports[0::3]
        self.sql = ports[1::3]
        self.http = ports[2::3]
        self.founders = self.reached_at()

        self.processes = [self.start(n) for n in range(self.count)]
        try:
            self.wait_for_all_nodes()
            if self.pinned:
                self.pin()
        except BaseException:
            # Python calls `__exit__` only after `__enter__` has returned.
            self.kill(*range(self.count))
            raise
        return self

    def pin(self) -> None:
        """Makes the clients' node lead all regions, like PostgreSQL's single primary."""
        leader = self.store(0)
        self.freeze_placement()
        for region in self.ctl("region", "list"):
            self.lead(region["id"], leader)

    def reached_at(self) -> list[int]:
        """The ports at which the founding nodes reach each other."""
        return list(self.grpc)

    def security(self) -> list[str]:
        """Flags about TLS and logins."""
        return ["--insecure"]

    def advertised(self, n: int) -> list[str]:
        """Flags for a node whose advertised address differs from its listen address."""
        return []

    def node_flags(self, n: int) -> list[str]:
        """Further flags that differ between the nodes."""
        return []

    def environment(self, n: int) -> dict[str, str]:
        """Additional environment variables for a node's process."""
        return {}

    def switch(self, verb: str, *schedulers: str) -> None:
        for scheduler in schedulers:
            self.ctl("scheduler", verb, scheduler)

    def freeze_placement(self) -> None:
        """Disables the schedulers that this build has, so that leaders and replicas stay where they are put.

        `evict-leader` stays on, because it acts only on a store that drains or is unwell.
        """
        names = [scheduler["name"] for scheduler in self.ctl("scheduler", "list")]
        self.switch("disable", *(name for name in names if name != "evict-leader"))

    def join(self) -> int:
        """Starts one more node and returns its number."""
        grpc, sql, http = free_ports(3)
        self.grpc.append(grpc)
        self.sql.append(sql)
        self.http.append(http)

        n = len(self.processes)
        self.processes.append(self.start(n))
        return n

    def store(self, n: int) -> int:
        """The store id of a node."""
        end = time.monotonic() + READY_SECONDS
        while time.monotonic() < end:
            for store in self.ctl("store", "list"):
                if store["sql"] == f"127.0.0.1:{self.sql[n]}":
                    return store["id"]
            time.sleep(0.1)
        raise SystemExit(f"FlareDB: node {n + 1} did not join within {READY_SECONDS} s")

    def no_hold(self) -> list[str]:
        """The flags with which PD may undo a move by hand. An older build holds none anyway."""
        usage = subprocess.run(self.command(0, "ctl", "region", "move", "--help"), capture_output=True, text=True)
        return ["--hold=0s"] if "--hold" in usage.stdout else []

    def lead(self, region: int, store: int) -> Json:
        """Transfers a region's leadership to a store.

        Retries, because PD moves with region 1 and must then relearn all leaders.
        """
        end = time.monotonic() + READY_SECONDS
        while True:
            try:
                return self.ctl("region", "transfer-leader", str(region), str(store), *self.no_hold())
            except SystemExit:
                if time.monotonic() > end:
                    raise
                time.sleep(0.2)

    def __exit__(self, *_: object) -> None:
        self.hurry(*range(len(self.processes)))
        for process in self.processes:
            process.wait()

    def start(self, n: int) -> subprocess.Popen[bytes]:
        join = ",".join(f"127.0.0.1:{p}" for p in self.founders)
        command = [self.binary, "start", "--data-dir", str(self.folder / f"node{n + 1}"), "--join", join]
        command += ["--listen", f"127.0.0.1:{self.grpc[n]}", "--sql-listen", f"127.0.0.1:{self.sql[n]}"]
        command += ["--http-listen", f"127.0.0.1:{self.http[n]}", "--log", self.log_filter]
        command += [*self.security(), *self.advertised(n), *self.node_flags(n), *self.flags]
        if user_regions := os.environ.get("FLAREDB_USER_REGIONS"):
            command += ["--user-regions", user_regions]
        if cpus := os.environ.get("FLAREDB_CPUS"):
            command += ["--cpus", cpus]

        with open(self.folder / f"node{n + 1}.log", "a") as log:
            return subprocess.Popen(command, stdout=log, stderr=log, env={**os.environ, **self.environment(n)})

    def hurry(self, *nodes: int) -> None:
        """Makes these nodes stop promptly, without waiting for a quorum, a balancer or a pool."""
        for n in nodes:
            # That takes a second signal, and two equal ones may arrive as one.
            self.processes[n].terminate()
            self.processes[n].send_signal(signal.SIGINT)

    def kill(self, *nodes: int) -> None:
        """Sends SIGKILL to all these nodes, then waits for them."""
        for n in nodes:
            self.processes[n].kill()
        for n in nodes:
            self.processes[n].wait()

    def restart(self, *nodes: int) -> None:
        for n in nodes:
            self.processes[n] = self.start(n)

    def pd_leader(self) -> int:
        address = self.ctl("pd", "leader")["address"]
        return self.grpc.index(int(address.rsplit(":", 1)[1]))

    def wait_for_all_nodes(self) -> None:
        for n in range(self.count):
            output, reason = self.ask(n, "cluster", "wait-ready", "--timeout", str(READY_SECONDS))
            if output is None:
                log = (self.folder / f"node{n + 1}.log").read_text(errors="replace")
                raise SystemExit(f"FlareDB: node {n + 1}: {reason}\nits log ends with:\n{log[-2000:]}")

    def ctl(self, *verb: object) -> Json:
        """Runs `flaredb ctl` through the first node that answers. Ends the program if none does."""
        reasons = []
        for n in range(len(self.grpc)):
            output, reason = self.ask(n, *verb)
            if output is not None:
                return output
            reasons.append(reason)
        raise SystemExit(f"FlareDB: ctl {' '.join(map(str, verb))}: {'; '.join(reasons)}")

    def command(self, n: int, program: str, *arguments: object) -> list[str]:
        """The command line of `flaredb ctl`, `backup` or `restore` through one node."""
        endpoint = f"127.0.0.1:{self.grpc[n]}"
        return [self.binary, program, "--endpoint", endpoint, "--output", "json", *map(str, arguments)]

    def ask(self, n: int, *verb: object) -> tuple[Json, str]:
        """Runs `flaredb ctl` through one node. Returns (parsed output, "") or (None, error message)."""
        done = subprocess.run(self.command(n, "ctl", *verb), capture_output=True, text=True)
        if done.returncode != 0:
            return None, done.stderr.strip()
        return json.loads(done.stdout), ""

    def sql_port(self) -> int:
        return self.sql[0]

    def cpu_seconds(self) -> float:
        return cpu_seconds({p.pid for p in self.processes})

    def peak_bytes(self) -> list[int]:
        """The peak resident memory of each node."""
        return self.resident_bytes("VmHWM")

    def resident_bytes(self, field: str = "VmRSS") -> list[int]:
        """The resident memory of each node."""
        statuses = (pathlib.Path(f"/proc/{process.pid}/status").read_text() for process in self.processes)
        return [int(status.split(f"{field}:")[1].split()[0]) << 10 for status in statuses]


class DurableFlareDB(FlareDB):
    """A cluster that starts from the data and on the ports of an earlier one, if that has left them in its folder."""

    def __enter__(self) -> Self:
        ports = self.folder / "ports.json"
        if not ports.exists():
            super().__enter__()
            ports.write_text(json.dumps([self.grpc, self.sql, self.http]))
            return self

        self.grpc, self.sql, self.http = json.loads(ports.read_text())
        self.founders = self.reached_at()

        self.processes = [self.start(n) for n in range(self.count)]
        try:
            self.wait_for_all_nodes()
        except BaseException:
            self.kill(*range(self.count))
            raise
        return self


class SecuredFlareDB(FlareDB):
    """A cluster with TLS on all ports. Clients need the environment variables in `login`."""

    def __enter__(self) -> Self:
        self.certs = self.folder.with_name(f"{self.folder.name}-certs")
        for verb in (["create-ca"], ["create-node", "127.0.0.1", "localhost"]):
            subprocess.run([self.binary, "cert", *self.security(), *verb], check=True, capture_output=True)

        super().__enter__()

        password = os.urandom(12).hex()
        set_password = self.command(0, "ctl", "login", "set-password", "postgres")
        subprocess.run(set_password, input=password.encode(), check=True, capture_output=True)

        root = str(self.certs / "ca.crt")
        self.login = {
            "PGPASSWORD": password,
            "PGSSLMODE": "verify-full",
            "PGSSLROOTCERT": root,
            "NODE_EXTRA_CA_CERTS": root,
        }
        return self

    def security(self) -> list[str]:
        return ["--certs-dir", str(self.certs)]

    def command(self, n: int, program: str, *arguments: object) -> list[str]:
        return super().command(n, program, *self.security(), *arguments)


class Postgres:
    """A primary and its standbys."""

    name = "PostgreSQL"
    # The folder of the server's programs. The default is FLAREDB_POSTGRES_BIN, or else the system's.
    bin: str | pathlib.Path | None = None

    def __init__(self, folder: pathlib.Path, standbys: int = 2, connections: int = 100) -> None:
        self.folder = folder
        self.standbys = range(1, standbys + 1)
        self.connections = connections
        self.pids: set[int] = set()

    def __enter__(self) -> Self:
        self.folder.mkdir()
        if os.getuid() == 0:
            shutil.chown(self.folder, "postgres", "postgres")
        self.bin = self.bin or os.environ.get("FLAREDB_POSTGRES_BIN") or system_bin()
        self.ports = free_ports(1 + len(self.standbys))

        primary = self.folder / "primary"
        self.do("initdb", "-D", primary, "-A", "trust", "-U", "postgres", "--no-sync")
        with open(primary / "postgresql.conf", "a") as conf:
            conf.write("wal_level = replica\nmax_wal_senders = 4\nmax_wal_size = 4GB\n")
            conf.write(f"max_connections = {self.connections}\nshared_buffers = 256MB\n")
            # The default is 0, with which PostgreSQL's tests of prepared transactions skip themselves or fail.
            conf.write("max_prepared_transactions = 20\n")
            # With the default, eight SERIALIZABLE readers can run out of shared memory.
            conf.write("max_pred_locks_per_transaction = 1024\n")
        self.start(primary, self.ports[0])
        if not self.standbys:
            return self

        for n in self.standbys:
            standby = self.folder / f"standby{n}"
            source = f"host=127.0.0.1 port={self.ports[0]} user=postgres application_name=standby{n}"
            self.do("pg_basebackup", "-D", standby, "-R", "--checkpoint=fast", "--no-sync", "-d", source)
            self.start(standby, self.ports[n])

        names = ", ".join(f"standby{n}" for n in self.standbys)
        self.sql(f"ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 ({names})'")
        self.sql("SELECT pg_reload_conf()")
        self.wait_for(f"SELECT count(*) = {len(self.standbys)} FROM pg_stat_replication WHERE sync_state = 'quorum'")
        return self

    def __exit__(self, *_: object) -> None:
        for folder in (*(f"standby{n}" for n in self.standbys), "primary"):
            if (self.folder / folder / "postmaster.pid").exists():
                self.do("pg_ctl", "-D", self.folder / folder, "-m", "immediate", "stop")

    def program_command(self, program: str, *arguments: object) -> list[str]:
        """The command line of one of PostgreSQL's programs. The server refuses to run as root."""
        command = [f"{self.bin}/{program}", *map(str, arguments)]
        if os.getuid() == 0:
            return ["runuser", "-u", "postgres", "--", *command]
        return command

    def do(self, program: str, *arguments: object) -> str:
        """Runs one of PostgreSQL's programs and returns its output. A failure ends this program."""
        command = self.program_command(program, *arguments)
        done = subprocess.run(command, capture_output=True, text=True, cwd="/")
        if done.returncode != 0:
            raise SystemExit(f"PostgreSQL: {' '.join(command)} failed:\n{done.stderr[-2000:]}")
        return done.stdout

    def start(self, folder: pathlib.Path, port: int) -> None:
        options = f"-p {port} -c listen_addresses=127.0.0.1 -c unix_socket_directories=''"
        log = self.folder / f"{folder.name}.log"
        command = self.program_command("pg_ctl", "-D", folder, "-l", log, "-o", options, "-w", "start")

        # The server inherits pg_ctl's output and keeps it open, so that must not be a pipe that we read to its end.
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, cwd="/")
        self.pids.add(int((folder / "postmaster.pid").read_text().split()[0]))

    def crash(self) -> None:
        """Stops the primary without a checkpoint, and starts it again."""
        self.do("pg_ctl", "-D", self.folder / "primary", "-m", "immediate", "stop")
        self.start(self.folder / "primary", self.ports[0])

    def sql(self, statement: str) -> str:
        return self.do("psql", "-h", "127.0.0.1", "-p", self.ports[0], "-U", "postgres", "-Atqc", statement).strip()

    def wait_for(self, condition: str) -> None:
        end = time.monotonic() + READY_SECONDS
        while self.sql(condition) != "t":
            if time.monotonic() > end:
                raise SystemExit(f"PostgreSQL: not within {READY_SECONDS} s: {condition}")
            time.sleep(0.1)

    def sql_port(self) -> int:
        return self.ports[0]

    def cpu_seconds(self) -> float:
        return cpu_seconds(self.pids)


class PostGIS(Postgres):
    """The system's PostgreSQL, with the system's package of PostGIS."""

    name = "PostGIS"

    def __enter__(self) -> Self:
        self.bin = system_bin()
        return super().__enter__()


# A server that clients can reach and that benchmarks can compare.
System = FlareDB | Postgres
