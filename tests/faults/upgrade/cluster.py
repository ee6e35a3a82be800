"""An encrypted cluster whose nodes run different builds."""

import contextlib
import http.client
import json
import os
import pathlib
import ssl
import subprocess
import typing

import psycopg

from tests.faults.together.patience import PATIENCE_SECONDS, require
from tests.faults.upgrade import OLD_CLUSTER_VERSION
from tests.harness.checks import wait_for
from tests.harness.encryption import EncryptedFlareDB
from tests.harness.servers import READY_SECONDS

NODES = 3
ZONES = "abc"
# The load and the checks log in without a password.
LOGIN_RULES = """
    host all postgres all trust
    host postgres all all reject
    host all +staff all scram-sha-256
    host all legacy all md5"""


class Build(typing.NamedTuple):
    """A binary, and the flags with which its nodes start."""

    binary: str
    flags: list[str]


class Releases(typing.NamedTuple):
    old: Build
    new: Build

    @classmethod
    def of(cls, old_binary):
        """Without `old_binary`, the current build acts as the previous release."""
        new = Build(str(pathlib.Path(os.environ["FLAREDB_BIN"]).resolve()), [])
        if old_binary:
            return cls(Build(str(old_binary.resolve()), []), new)
        return cls(Build(new.binary, [f"--cluster-versions={OLD_CLUSTER_VERSION}-{OLD_CLUSTER_VERSION}"]), new)


def make_certificates(build, folder):
    for verb in [["create-ca"], ["create-node", "127.0.0.1"], ["create-client", "admin", "--admin"]]:
        subprocess.run([build.binary, "cert", "--certs-dir", folder, *verb], check=True, capture_output=True)
    return folder


class MixedCluster(EncryptedFlareDB):
    """A cluster whose nodes each run the build in `builds`. A command uses the binary of the node that it asks."""

    def __init__(self, folder, build, certs):
        """Without the folder `certs`, the nodes prove themselves by a secret, which release 0.2 lacks."""
        super().__init__(folder, pinned=False, binary=build.binary, count=NODES)
        self.builds = [build] * NODES
        self.certs = certs

    def security(self):
        return ["--certs-dir", str(self.certs)] if self.certs else []

    def audit_log(self, n):
        return self.folder / f"node{n + 1}.audit"

    def node_flags(self, n):
        flags = [*super().node_flags(n), "--labels", f"zone={ZONES[n]}", "--audit-log", str(self.audit_log(n))]
        # The bank workload speaks no TLS.
        return [*flags, "--sql-tls-required=false"] if self.certs else flags

    def start(self, n):
        self.binary, self.flags = self.builds[n]
        return super().start(n)

    def command(self, n, program, *arguments):
        return [self.builds[n].binary, *super().command(n, program, *self.security(), *arguments)[1:]]

    def run(self, n, program, *arguments, stdin=""):
        command = self.command(n, program, *arguments)
        return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=PATIENCE_SECONDS)

    def call(self, n, program, *arguments, stdin=""):
        """Runs a command that must succeed, and returns its parsed output."""
        done = self.run(n, program, *arguments, stdin=stdin)
        require(done.returncode == 0, f"{program} {' '.join(map(str, arguments))}: {done.stderr.strip()}")
        return json.loads(done.stdout)

    def admit_clients(self):
        self.call(0, "ctl", "login", "set-password", "postgres", stdin="first")
        with self.connect(0, password="first") as session:
            session.execute(f"ALTER SYSTEM SET hba = '{LOGIN_RULES}'")

    def finalize(self, n):
        return self.run(n, "ctl", "cluster", "finalize-upgrade")

    def stop(self, n):
        self.hurry(n)
        try:
            self.processes[n].wait(READY_SECONDS)
        except subprocess.TimeoutExpired:
            self.kill(n)
            raise SystemExit(f"node {n + 1} did not exit within {READY_SECONDS} s of SIGTERM") from None

    def replace(self, n, build):
        """Stops node `n` promptly, starts it with `build`, and waits until it is ready."""
        self.stop(n)
        self.builds[n] = build
        self.restart(n)
        wait_for(f"/readyz of node {n + 1}", READY_SECONDS, lambda: self.is_ready(n))

    def is_ready(self, n):
        if (code := self.processes[n].poll()) is not None:
            raise SystemExit(f"node {n + 1} exited with code {code} under {self.builds[n]}")

        if self.certs:
            tls = ssl.create_default_context(cafile=self.certs / "ca.crt")
            connection = http.client.HTTPSConnection("127.0.0.1", self.http[n], timeout=5, context=tls)
        else:
            connection = http.client.HTTPConnection("127.0.0.1", self.http[n], timeout=5)

        with contextlib.closing(connection):
            try:
                connection.request("GET", "/readyz")
                return connection.getresponse().status == 200
            except (OSError, http.client.HTTPException):
                return False

    def connect(self, n, database="postgres", user="postgres", **options):
        address = {"host": "127.0.0.1", "port": self.sql[n], "dbname": database, "user": user}
        return psycopg.connect(**address, **options, autocommit=True, connect_timeout=20, prepare_threshold=None)
