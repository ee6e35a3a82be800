"""A cluster with TLS, encryption and an audit log, and the commands of `flaredb` that reach it."""

import collections
import json
import os
import socket
import ssl
import urllib.request

import psycopg

from tests.faults.together.patience import Setback, exit_status, insist, require, until
from tests.harness.encryption import EncryptedFlareDB
from tests.harness.servers import DurableFlareDB, free_ports

PASSWORD = "together"
# The safe point advances every half of the retention, and each step waits for that.
FLAGS = ["--gc-retention", "12s", "--memory", "1GiB", "--scrub-every", "30s"]


class Cluster(EncryptedFlareDB, DurableFlareDB):
    def __init__(self, program, folder, count):
        super().__init__(folder, FLAGS, pinned=False, binary=program.path, count=count)
        self.program = program
        self.certs = folder.with_name(f"{folder.name}-certs")
        self.reserved_ports = {}
        # The port for Flight SQL, by the number of the node.
        self.flight = collections.defaultdict(lambda: free_ports(1)[0])
        # The node through which commands go.
        self.entry = 0

        self.make_certificate("create-ca")
        self.make_certificate("create-node", "127.0.0.1")
        self.make_certificate("create-client", "admin", "--admin")

    def __exit__(self, *_):
        self.kill(*range(len(self.processes)))
        for holder in self.reserved_ports.values():
            holder.close()

    def make_certificate(self, verb, *arguments):
        self.program.run(f"cert {verb}", *self.security(), *arguments)

    def security(self):
        return ["--certs-dir", str(self.certs)]

    def node_flags(self, n):
        audit_log = self.folder / f"node{n + 1}.audit"
        flags = ["--audit-log", str(audit_log), "--labels", f"region=here,zone={n}"]
        # Every other node has an apply pool and a thread for its log.
        flags += ["--cpus", "8"] if n % 2 and "FLAREDB_CPUS" not in os.environ else []
        return [*super().node_flags(n), *flags, "--flight-listen", f"127.0.0.1:{self.flight[n]}"]

    def data_dir(self, n):
        return self.folder / f"node{n + 1}"

    def offline(self, n):
        """The flags of a command that works on a node's files."""
        return ["--data-dir", self.data_dir(n), "--encryption-key-file", self.key_file(n)]

    def start(self, n):
        # A bound socket that does not listen keeps the kernel from giving the port away while its node is down.
        for port in {self.grpc[n], self.sql[n], self.http[n], self.flight[n]} - self.reserved_ports.keys():
            holder = self.reserved_ports[port] = socket.socket()
            holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            holder.bind(("127.0.0.1", port))

        self.program.commands_run.add("start")
        return super().start(n)

    def stop(self, *nodes):
        """Stops these nodes promptly. They must end with 0."""
        self.hurry(*nodes)
        for n in nodes:
            status = exit_status(f"node {n + 1}", self.processes[n])
            require(status == 0, f"node {n + 1} ended with {status} after SIGTERM")

    def wait_for_node(self, n):
        def ask():
            status = self.processes[n].poll()
            require(status is None, f"node {n + 1} of {self.folder.name} has ended with {status}")
            self.call("ctl cluster wait-ready", "--timeout", "20s", node=n)

        insist(f"node {n + 1} of {self.folder.name} is ready", ask)

    def wait_for_all_nodes(self):
        for n in range(self.count):
            self.wait_for_node(n)

    def endpoint(self, node=None):
        port = self.grpc[self.entry if node is None else node]
        return ["--endpoint", f"127.0.0.1:{port}", *self.security()]

    def call(self, command, *arguments, node=None, stdin=""):
        """Runs a command against this cluster, and returns its parsed output."""
        output = self.program.run(command, *self.endpoint(node), "--output", "json", *arguments, stdin=stdin)
        return json.loads(output)

    def ctl(self, *verb):
        return self.call(f"ctl {' '.join(verb)}")

    def set_password(self, role, password=PASSWORD):
        self.program.run("ctl login set-password", *self.endpoint(), role, stdin=password)

    def members(self):
        """The stores that have not been removed, by their ids."""
        return {store["id"]: store for store in self.ctl("store", "list") if store["state"] != "removed"}

    def store(self, n):
        def find():
            address = f"127.0.0.1:{self.grpc[n]}"
            return max((store["id"] for store in self.members().values() if store["address"] == address), default=None)

        return until(f"PD lists node {n + 1}", find)

    def metric(self, n, series):
        """The value of a node's metric, which is named with its labels. It is 0 if the node does not report it."""
        tls = ssl.create_default_context(cafile=self.certs / "ca.crt")
        tls.load_cert_chain(self.certs / "client.admin.crt", self.certs / "client.admin.key")
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))
        try:
            with direct.open(f"https://127.0.0.1:{self.http[n]}/metrics", timeout=20) as response:
                lines = response.read().decode().splitlines()
        except OSError as error:
            raise Setback(f"/metrics: {error}") from None
        return sum(float(line.split()[-1]) for line in lines if line.startswith(f"{series} "))

    def conninfo(self, database, nodes, **options):
        settings = {
            "host": ",".join("127.0.0.1" for _ in nodes),
            "port": ",".join(str(self.sql[n]) for n in nodes),
            "dbname": database,
            "user": "postgres",
            "password": PASSWORD,
            "sslmode": "verify-full",
            "sslrootcert": str(self.certs / "ca.crt"),
        }
        return psycopg.conninfo.make_conninfo(**settings | options)

    def connect(self, n, database, **options):
        return psycopg.connect(self.conninfo(database, [n], connect_timeout=20, **options), autocommit=True)
