"""Starts the systems under test: a cluster of FlareDB processes, and PostgreSQL with synchronous standbys."""

import glob
import json
import os
import pathlib
import shutil
import socket
import subprocess
import time

READY_SECONDS = 60
TICKS = os.sysconf("SC_CLK_TCK")


def system_bin():
    """The folder of the system's PostgreSQL, of whatever version."""
    if server := shutil.which("postgres"):
        return pathlib.Path(server).resolve().parent

    # Debian keeps the server out of PATH.
    if shutil.which("pg_config"):
        folder = pathlib.Path(subprocess.check_output(["pg_config", "--bindir"], text=True).strip())
        if (folder / "postgres").exists():
            return folder

    raise SystemExit("PostgreSQL's server is missing: install it, with postgres or pg_config in PATH")


def reference_bin():
    """The folder of PostgreSQL 18's programs."""
    if not os.environ.get("FLAREDB_POSTGRES_BIN"):
        raise SystemExit("set FLAREDB_POSTGRES_BIN to the folder of PostgreSQL 18's programs, as ./dev compat does")
    return pathlib.Path(os.environ["FLAREDB_POSTGRES_BIN"])


def free_ports(count):
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [s.getsockname()[1] for s in sockets]
    for s in sockets:
        s.close()
    return ports


def cpu_seconds(root_pids):
    """User and system CPU time of these processes and their descendants, including those that have exited."""
    parents, times = {}, {}
    for stat in glob.glob("/proc/[0-9]*/stat"):
        try:
            text = pathlib.Path(stat).read_text()
        except OSError:
            continue  # The process has exited; its time now counts for its parent.
        pid, rest = int(text.split(" ", 1)[0]), text.rsplit(")", 1)[1].split()
        parents[pid] = int(rest[1])
        times[pid] = sum(int(t) for t in rest[11:15]) / TICKS

    def belongs(pid):
        while pid in parents:
            if pid in root_pids:
                return True
            pid = parents[pid]
        return False

    return sum(seconds for pid, seconds in times.items() if belongs(pid))


SCHEDULERS = ("balance-leader", "balance-region", "colocate-leader", "colocate-replica", "hot-region", "scatter-region")


class FlareDB:
    """A cluster of `count` founding nodes; `join` adds more. Nodes are numbered from 0.

    With `pinned`, PD's schedulers are off and the first node leads every initial region.
    `flags` are passed to every node. `binary` defaults to FLAREDB_BIN.
    """

    def __init__(self, folder, flags=(), pinned=True, name="FlareDB", binary=None, count=3):
        self.folder, self.flags, self.pinned, self.name, self.count = folder, list(flags), pinned, name, count
        self.binary = str(pathlib.Path(binary or os.environ.get("FLAREDB_BIN") or "target/release/flaredb").resolve())
        self.processes = []

    def __enter__(self):
        self.folder.mkdir()
        ports = free_ports(3 * self.count)
        self.grpc, self.sql, self.http = (ports[kind::3] for kind in range(3))
        self.founders = self.reached_at()
        self.processes = [self.start(n) for n in range(self.count)]
        self.wait_for_all_nodes()
        if self.pinned:
            # The clients' node leads all regions, like PostgreSQL's single primary.
            leader = self.store(0)
            # Without schedulers the leaders stay on that node.
            self.switch("disable", *SCHEDULERS)
            for region in self.ctl("region", "list"):
                self.lead(region["id"], leader)
        return self

    def reached_at(self):
        """The ports at which the founding nodes reach each other."""
        return list(self.grpc)

    def security(self):
        """Flags about TLS and logins."""
        return ["--insecure"]

    def advertised(self, n):
        """Flags for a node whose advertised address differs from its listen address."""
        return []

    def environment(self, n):
        """Additional environment variables for a node's process."""
        return {}

    def switch(self, verb, *schedulers):
        for scheduler in schedulers:
            self.ctl("scheduler", verb, scheduler)

    def join(self):
        """Starts one more node and returns its number."""
        n, ports = len(self.processes), free_ports(3)
        for known, port in zip((self.grpc, self.sql, self.http), ports):
            known.append(port)
        self.processes.append(self.start(n))
        return n

    def store(self, n):
        """The store id of a node."""
        end = time.monotonic() + READY_SECONDS
        while time.monotonic() < end:
            for store in self.ctl("store", "list"):
                if store["sql"] == f"127.0.0.1:{self.sql[n]}":
                    return store["id"]
            time.sleep(0.1)
        raise SystemExit(f"FlareDB: node {n + 1} did not join within {READY_SECONDS} s")

    def lead(self, region, store):
        """Transfers a region's leadership to a store. Retries, because PD moves with region 1 and must then relearn all leaders."""
        end = time.monotonic() + READY_SECONDS
        while True:
            try:
                return self.ctl("region", "transfer-leader", str(region), str(store))
            except SystemExit:
                if time.monotonic() > end:
                    raise
                time.sleep(0.2)

    def __exit__(self, *_):
        for process in self.processes:
            process.terminate()
        for process in self.processes:
            process.wait()

    def start(self, n):
        join = ",".join(f"127.0.0.1:{p}" for p in self.founders)
        command = [self.binary, "start", "--data-dir", str(self.folder / f"node{n + 1}"), "--join", join]
        command += ["--listen", f"127.0.0.1:{self.grpc[n]}", "--sql-listen", f"127.0.0.1:{self.sql[n]}"]
        command += [
            "--http-listen",
            f"127.0.0.1:{self.http[n]}",
            "--log",
            "warn",
            *self.security(),
            *self.advertised(n),
            *self.flags,
        ]
        if user_regions := os.environ.get("FLAREDB_USER_REGIONS"):
            command += ["--user-regions", user_regions]
        with open(self.folder / f"node{n + 1}.log", "a") as log:
            return subprocess.Popen(command, stdout=log, stderr=log, env={**os.environ, **self.environment(n)})

    def kill(self, *nodes):
        """Sends SIGKILL to all these nodes, then waits for them."""
        for n in nodes:
            self.processes[n].kill()
        for n in nodes:
            self.processes[n].wait()

    def restart(self, *nodes):
        for n in nodes:
            self.processes[n] = self.start(n)

    def pd_leader(self):
        address = self.ctl("pd", "leader")["address"]
        return self.grpc.index(int(address.rsplit(":", 1)[1]))

    def wait_for_all_nodes(self):
        for n in range(self.count):
            output, reason = self.ask(n, "cluster", "wait-ready", "--timeout", str(READY_SECONDS))
            if output is None:
                raise SystemExit(f"FlareDB: node {n + 1}: {reason}")

    def ctl(self, *verb):
        reasons = []
        for n in range(len(self.grpc)):
            output, reason = self.ask(n, *verb)
            if output is not None:
                return output
            reasons.append(reason)
        raise SystemExit(f"FlareDB: ctl {' '.join(map(str, verb))}: {'; '.join(reasons)}")

    def command(self, n, program, *arguments):
        """The command line of `flaredb ctl`, `backup` or `restore` through one node."""
        return [
            self.binary,
            program,
            "--endpoint",
            f"127.0.0.1:{self.grpc[n]}",
            "--output",
            "json",
            *map(str, arguments),
        ]

    def ask(self, n, *verb):
        """Runs `flaredb ctl` through one node. Returns (parsed output, "") or (None, error message)."""
        done = subprocess.run(self.command(n, "ctl", *verb), capture_output=True, text=True)
        return (json.loads(done.stdout), "") if done.returncode == 0 else (None, done.stderr.strip())

    def sql_port(self):
        return self.sql[0]

    def cpu_seconds(self):
        return cpu_seconds({p.pid for p in self.processes})

    def peak_bytes(self):
        """The peak resident memory of each node."""
        return self.resident_bytes("VmHWM")

    def resident_bytes(self, field="VmRSS"):
        """The resident memory of each node."""
        statuses = (pathlib.Path(f"/proc/{process.pid}/status").read_text() for process in self.processes)
        return [int(status.split(f"{field}:")[1].split()[0]) << 10 for status in statuses]


class DurableFlareDB(FlareDB):
    """A cluster that starts from the data and on the ports of an earlier one, if that has left them in its folder."""

    def __enter__(self):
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

    def __enter__(self):
        self.certs = self.folder.with_name(f"{self.folder.name}-certs")
        for verb in (["create-ca"], ["create-node", "127.0.0.1", "localhost"]):
            subprocess.run([self.binary, "cert", *self.security(), *verb], check=True, capture_output=True)
        super().__enter__()
        password, root = os.urandom(12).hex(), str(self.certs / "ca.crt")
        subprocess.run(
            self.command(0, "ctl", "login", "set-password", "postgres"),
            input=password.encode(),
            check=True,
            capture_output=True,
        )
        self.login = {
            "PGPASSWORD": password,
            "PGSSLMODE": "verify-full",
            "PGSSLROOTCERT": root,
            "NODE_EXTRA_CA_CERTS": root,
        }
        return self

    def security(self):
        return ["--certs-dir", str(self.certs)]

    def command(self, n, program, *arguments):
        return super().command(n, program, *self.security(), *arguments)


class Postgres:
    """A primary and its standbys."""

    name = "PostgreSQL"
    bin = None  # The folder of the server's programs. The default is FLAREDB_POSTGRES_BIN, or else the system's.

    def __init__(self, folder, standbys=2, connections=100):
        self.folder, self.standbys, self.connections = folder, range(1, standbys + 1), connections
        self.pids = set()

    def __enter__(self):
        self.folder.mkdir()
        if os.getuid() == 0:
            shutil.chown(self.folder, "postgres", "postgres")
        self.bin = self.bin or os.environ.get("FLAREDB_POSTGRES_BIN") or system_bin()
        self.ports = free_ports(1 + len(self.standbys))
        primary = self.folder / "primary"
        self.do("initdb", "-D", primary, "-A", "trust", "-U", "postgres", "--no-sync")
        names = ", ".join(f"standby{n}" for n in self.standbys)
        with open(primary / "postgresql.conf", "a") as conf:
            conf.write(
                f"wal_level = replica\nmax_wal_senders = 4\nmax_connections = {self.connections}\nshared_buffers = 256MB\n"
            )
            conf.write("max_wal_size = 4GB\n")
            # The default is 0, with which PostgreSQL's tests of prepared transactions skip themselves or fail.
            conf.write("max_prepared_transactions = 20\n")
            # With the default, eight SERIALIZABLE readers can run out of shared memory.
            conf.write("max_pred_locks_per_transaction = 1024\n")
        self.start(primary, self.ports[0])
        for n in self.standbys:
            standby = self.folder / f"standby{n}"
            source = f"host=127.0.0.1 port={self.ports[0]} user=postgres application_name=standby{n}"
            self.do("pg_basebackup", "-D", standby, "-R", "--checkpoint=fast", "--no-sync", "-d", source)
            self.start(standby, self.ports[n])
        if not names:
            return self
        self.sql(f"ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 ({names})'")
        self.sql("SELECT pg_reload_conf()")
        self.wait_for(f"SELECT count(*) = {len(self.standbys)} FROM pg_stat_replication WHERE sync_state = 'quorum'")
        return self

    def __exit__(self, *_):
        for folder in (*(f"standby{n}" for n in self.standbys), "primary"):
            if (self.folder / folder / "postmaster.pid").exists():
                self.do("pg_ctl", "-D", self.folder / folder, "-m", "immediate", "stop")

    def do(self, program, *arguments):
        command = [f"{self.bin}/{program}", *map(str, arguments)]
        if os.getuid() == 0:
            command = ["runuser", "-u", "postgres", "--", *command]
        done = subprocess.run(command, capture_output=True, text=True, cwd="/")
        if done.returncode != 0:
            raise SystemExit(f"PostgreSQL: {' '.join(command)} failed:\n{done.stderr[-2000:]}")
        return done.stdout

    def start(self, folder, port):
        options = f"-p {port} -c listen_addresses=127.0.0.1 -c unix_socket_directories=''"
        log = self.folder / f"{folder.name}.log"
        # The server inherits pg_ctl's output and keeps it open, so that output must not be a pipe that we read to its end.
        command = [f"{self.bin}/pg_ctl", "-D", str(folder), "-l", str(log), "-o", options, "-w", "start"]
        if os.getuid() == 0:
            command = ["runuser", "-u", "postgres", "--", *command]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, cwd="/")
        self.pids.add(int((folder / "postmaster.pid").read_text().split()[0]))

    def crash(self):
        """Stops the primary without a checkpoint, and starts it again."""
        self.do("pg_ctl", "-D", self.folder / "primary", "-m", "immediate", "stop")
        self.start(self.folder / "primary", self.ports[0])

    def sql(self, statement):
        return self.do("psql", "-h", "127.0.0.1", "-p", self.ports[0], "-U", "postgres", "-Atqc", statement).strip()

    def wait_for(self, condition):
        end = time.monotonic() + READY_SECONDS
        while self.sql(condition) != "t":
            if time.monotonic() > end:
                raise SystemExit(f"PostgreSQL: not within {READY_SECONDS} s: {condition}")
            time.sleep(0.1)

    def sql_port(self):
        return self.ports[0]

    def cpu_seconds(self):
        return cpu_seconds(self.pids)


class PostGIS(Postgres):
    """The system's PostgreSQL, with the system's package of PostGIS."""

    name = "PostGIS"

    def __enter__(self):
        self.bin = system_bin()
        return super().__enter__()
