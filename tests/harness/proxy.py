"""Starts `flaredb proxy` in front of a cluster."""

import http.client
import subprocess
from contextlib import closing
from typing import Self

from tests.harness.checks import wait_for
from tests.harness.servers import READY_SECONDS, FlareDB, free_ports


def answers_ready(port: int) -> bool:
    """Whether the node or proxy with this HTTP port tells a load balancer that it is ready."""
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=5)) as connection:
        try:
            connection.request("GET", "/readyz")
            return connection.getresponse().status == 200
        except (OSError, http.client.HTTPException):
            return False


class Proxy:
    """Clients connect to `port`, and `http` is the health port. Its log lies beside those of the nodes."""

    def __init__(self, cluster: FlareDB) -> None:
        self.cluster = cluster
        self.log = cluster.folder / "proxy.log"
        self.port, self.http = free_ports(2)

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def start(self) -> None:
        """Starts the process, and waits until it is ready."""
        join = ",".join(f"127.0.0.1:{port}" for port in self.cluster.founders)
        command = [self.cluster.binary, "proxy", "--join", join, *self.cluster.security()]
        command += ["--listen", f"127.0.0.1:{self.port}", "--http-listen", f"127.0.0.1:{self.http}"]
        with self.log.open("a") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

        try:
            wait_for("the proxy is ready", READY_SECONDS, self.is_ready)
        except BaseException:
            self.kill()
            raise

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def is_ready(self) -> bool:
        if self.process.poll() is not None:
            raise SystemExit(f"the proxy has ended with {self.process.returncode}:\n{self.log.read_text()[-2000:]}")
        return answers_ready(self.http)
