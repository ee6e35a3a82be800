"""Runs HAProxy and PgBouncer in front of a cluster, with the settings that the book gives for them."""

import csv
import os
import pathlib
import re
import shutil
import socket
import subprocess
from collections.abc import Iterable, Mapping
from typing import Self

from tests.harness.checks import wait_for
from tests.harness.servers import READY_SECONDS, SecuredFlareDB, free_ports

PAGE = pathlib.Path(__file__).parents[2] / "docs/operate/balancers.md"
# HAProxy connects from an address of its own, so that other clients still reach the nodes without a PROXY header.
HAPROXY_ADDRESS = "127.0.0.2"
# The flags that each node behind HAProxy needs.
NODE_FLAGS = ["--proxy-protocol-from", HAPROXY_ADDRESS]


def page_block(language: str, replacements: Mapping[str, str]) -> str:
    """The page's one block of code in `language`, with this run's addresses and paths in the place of its examples."""
    [block] = re.findall(rf"^```{language}\n(.*?)^```$", PAGE.read_text(), re.MULTILINE | re.DOTALL)
    for example, actual in replacements.items():
        if example not in block:
            raise SystemExit(f"{PAGE.name}: the {language} block lacks {example!r}")
        block = block.replace(example, actual)
    return block


def pool_lifetime_seconds() -> int:
    """The age at which the page lets a pool renew a connection. It fits the default phases of a stop."""
    return int(re.findall(r"^server_lifetime = (\d+)$", page_block("ini", {}), re.MULTILINE)[0])


class Balancer:
    """A program in front of a cluster, with its files in `folder`. Clients connect to `port` on loopback."""

    name: str

    def __init__(self, folder: pathlib.Path) -> None:
        self.folder = folder
        self.log = folder / "log"
        [self.port] = free_ports(1)

    def start(self, *arguments: object) -> None:
        """Starts the program, and waits until it takes clients."""
        program = shutil.which(self.name.lower(), path=f"{os.environ['PATH']}:/usr/sbin")
        if not program:
            raise SystemExit(f"{self.name} is missing: install Debian's package {self.name.lower()}")
        with open(self.log, "a") as log:
            self.process = subprocess.Popen([program, *map(str, arguments)], stdout=log, stderr=log)

        try:
            wait_for(f"{self.name} is ready", READY_SECONDS, lambda: self.process.poll() is not None or self.is_ready())
            if self.process.poll() is not None:
                raise SystemExit(f"{self.name} has ended:\n{self.log.read_text()[-2000:]}")
        except BaseException:
            self.__exit__()
            raise

    def is_ready(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def __exit__(self, *_: object) -> None:
        self.process.terminate()
        self.process.wait()

    def sql_port(self) -> int:
        return self.port


class HAProxy(Balancer):
    """Balances over `nodes`, each a SQL port and an HTTP port. They need `NODE_FLAGS`, and may start later."""

    name = "HAProxy"

    def __init__(self, folder: pathlib.Path, nodes: Iterable[tuple[int, int]]) -> None:
        super().__init__(folder)
        self.nodes = list(nodes)
        self.socket = folder / "stats"

    def __enter__(self) -> Self:
        self.folder.mkdir()
        config = self.folder / "haproxy.cfg"
        config.write_text(self.config())
        self.start("-db", "-f", config)
        return self

    def config(self) -> str:
        section = page_block("haproxy", {"10.0.0.10:5433": f"127.0.0.1:{self.port}"}).splitlines()
        servers = [line for line in section if line.lstrip().startswith("server ")]

        lines = ["global", f"    stats socket {self.socket}", "    maxconn 4000", "    log stderr local0 notice"]
        lines += [line for line in section if line not in servers]
        lines += ["    log global", f"    source {HAPROXY_ADDRESS}"]
        for n, (sql, http) in enumerate(self.nodes):
            server = servers[0].replace("node1 10.0.0.1:5433", f"node{n + 1} 127.0.0.1:{sql}")
            lines.append(server.replace("port 8080", f"port {http}"))
        return "\n".join(lines) + "\n"

    def servers(self) -> list[dict[str, str]]:
        """HAProxy's statistics of each node. Empty while it does not answer."""
        with socket.socket(socket.AF_UNIX) as stats:
            try:
                stats.connect(str(self.socket))
                stats.sendall(b"show stat\n")
                return [row for row in csv.DictReader(stats.makefile()) if row["svname"].startswith("node")]
            except OSError:
                return []

    def is_ready(self) -> bool:
        # Until its first check, each node counts as up.
        servers = self.servers()
        return bool(servers) and not any("INI" in server["check_status"] for server in servers)

    def nodes_in_use(self) -> set[int]:
        """The positions of the nodes that get new connections."""
        return {n for n, server in enumerate(self.servers()) if server["status"].startswith("UP")}


class PlainHAProxy(Balancer):
    """Only passes connections on to one port, as in front of PostgreSQL's primary."""

    name = "HAProxy"

    def __init__(self, folder: pathlib.Path, server_port: int) -> None:
        super().__init__(folder)
        self.server_port = server_port

    def __enter__(self) -> Self:
        self.folder.mkdir()
        config = self.folder / "haproxy.cfg"
        lines = [
            "listen sql",
            "mode tcp",
            f"bind 127.0.0.1:{self.port}",
            f"server primary 127.0.0.1:{self.server_port}",
        ]
        config.write_text("\n".join([*lines, "timeout connect 5s", "timeout client 1h", "timeout server 1h", ""]))
        self.start("-db", "-f", config)
        return self


class PgBouncer(Balancer):
    """Pools the connections of `cluster`'s role `postgres` to `balancer`. Its own clients connect without TLS."""

    name = "PgBouncer"

    def __init__(self, folder: pathlib.Path, cluster: SecuredFlareDB, balancer: Balancer) -> None:
        super().__init__(folder)
        self.cluster = cluster
        self.balancer = balancer

    def __enter__(self) -> Self:
        self.folder.mkdir()
        shutil.copy(self.cluster.certs / "ca.crt", self.folder)
        (self.folder / "userlist.txt").write_text(f'"postgres" "{self.cluster.login["PGPASSWORD"]}"\n')
        replacements = {
            "host=10.0.0.10 port=5433": f"host=127.0.0.1 port={self.balancer.port}",
            "listen_port = 6432": f"listen_port = {self.port}",
            "/etc/pgbouncer": str(self.folder),
        }
        config = self.folder / "pgbouncer.ini"
        config.write_text(page_block("ini", replacements) + "unix_socket_dir =\n")

        # PgBouncer refuses to run as root. The user nobody must then be able to enter the folders above this one.
        self.start(*(["--user", "nobody"] if os.getuid() == 0 else []), config)
        return self
