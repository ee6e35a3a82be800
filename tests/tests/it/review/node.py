"""A node with TLS and an audit log, and clients for its ports that need only psql and curl."""

import json
import os
import subprocess

from tests.harness.arrow_clients import SecuredFlightCluster


class AuditedNode(SecuredFlightCluster):
    def __init__(self, folder, audit_log=None):
        self.audit_log = audit_log or folder / "audit.log"
        super().__init__(folder / "node", flags=["--audit-log", str(self.audit_log)], pinned=False, count=1)

    def psql(self, *statements, database="postgres"):
        """Runs each statement as a message of the superuser, until one fails."""
        command = ["psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-v", "VERBOSITY=verbose"]
        command += ["-h", "127.0.0.1", "-p", str(self.sql[0]), "-U", "postgres", "-d", database]
        for statement in statements:
            command += ["-c", statement]
        return subprocess.run(command, env=os.environ | self.login, capture_output=True, text=True, timeout=60)

    def query(self, *statements, database="postgres"):
        """Like `psql`, but returns the output, and ends the program after an error."""
        done = self.psql(*statements, database=database)
        if done.returncode != 0:
            raise SystemExit(f"{statements}: {done.stderr}")
        return done.stdout.strip()

    def post(self, port, path, *options):
        """Returns the headers, the body and the trailers of the answer."""
        command = ["curl", "-si", "--noproxy", "*", "--max-time", "60", "--cacert", str(self.certs / "ca.crt")]
        command += ["-X", "POST", *map(str, options), f"https://127.0.0.1:{port}{path}"]
        return subprocess.run(command, capture_output=True, check=True).stdout.decode("latin-1")

    def call(self, port, method, *options):
        """Makes a gRPC call without a message, because curl drops an answer that comes before its request has ended."""
        return self.post(port, method, "--http2", "-H", "content-type: application/grpc", *options)

    def flight_handshake(self, user, secret):
        options = ["-u", f"{user}:{secret}", "-H", "database: postgres"]
        return self.call(self.flight[0], "/arrow.flight.protocol.FlightService/Handshake", *options)

    def console(self, path, body, *headers):
        options = [part for header in headers or ["X-FlareDB-Token: none"] for part in ("-H", header)]
        return self.post(self.http[0], path, "--data-raw", json.dumps(body), *options)

    def audit_lines(self, **fields):
        """The complete lines of the audit log in which each of `fields` contains the given text."""
        lines = map(json.loads, self.audit_log.read_text().split("\n")[:-1])
        return [line for line in lines if all(text in str(line.get(name)) for name, text in fields.items())]
