"""The cluster under test, with its backup schedule and its standby."""

import contextlib
import dataclasses
import pathlib
import subprocess
import time
from collections.abc import Iterator

from tests.faults.flashback.database import PATIENCE_SECONDS, Database
from tests.faults.flashback.rights import ROLES
from tests.faults.point_in_time import call, schedule, text
from tests.faults.standby import is_standby
from tests.harness.checks import wait_for
from tests.harness.servers import FlareDB
from tests.harness.systems import flaredb


def damage(cluster: FlareDB, *options: str) -> list[str]:
    """What `ctl check` finds."""
    done = subprocess.run(cluster.command(0, "ctl", "check", *options), capture_output=True, text=True)
    return [" ".join((done.stderr + done.stdout).split())[:1000]] if done.returncode else []


@dataclasses.dataclass
class Site:
    folder: pathlib.Path
    source: FlareDB
    standby: FlareDB
    applier: subprocess.Popen[bytes]

    @property
    def place(self) -> pathlib.Path:
        return self.folder / "backups"

    def kill(self, node: int) -> None:
        self.source.kill(node)
        self.source.restart(node)
        self.source.wait_for_all_nodes()

    def wait_for_the_log(self) -> None:
        now = text(time.time() + 1)
        wait_for(
            "the log catches up",
            PATIENCE_SECONDS,
            lambda: (schedule(self.source, "show")["restorable_to"] or "") >= now,
            every=0.3,
        )

    def wait_for_the_standby(self) -> None:
        query = f"SELECT replayed_time >= '{Database(self.source, 'postgres').now()}' FROM flaredb.standby"

        def has_caught_up() -> bool:
            if self.applier.poll() is not None:
                raise SystemExit(f"the standby has stopped: {(self.folder / 'applier.log').read_text()[-2000:]}")
            return Database(self.standby, "postgres").run(query) == [(True,)]

        wait_for("the standby catches up", 5 * PATIENCE_SECONDS, has_caught_up, every=0.5)

    @contextlib.contextmanager
    def restored(self, name: str) -> Iterator[FlareDB]:
        """A new cluster with the present state."""
        self.wait_for_the_log()
        with flaredb(self.folder / name, 1) as cluster:
            call(cluster.command(0, "restore", "--from", self.place))
            yield cluster


@contextlib.contextmanager
def start(folder: pathlib.Path) -> Iterator[Site]:
    place = folder / "backups"
    with flaredb(folder / "source", 3, ["--gc-retention", "1day"]) as source, flaredb(folder / "standby", 1) as standby:
        for role in ROLES:
            Database(source, "postgres").run(f"CREATE ROLE {role}")
        schedule(source, "set", "--to", place, "--log-every", "500ms")
        wait_for("the first backup", PATIENCE_SECONDS, lambda: schedule(source, "show")["restorable_from"])

        with open(folder / "applier.log", "w") as log:
            command = standby.command(0, "restore", "--follow", "--from", place)
            applier = subprocess.Popen(command, stdout=log, stderr=log)
        try:
            wait_for("the standby begins", PATIENCE_SECONDS, lambda: is_standby(standby))
            yield Site(folder, source, standby, applier)
        finally:
            applier.kill()
            applier.wait()
