"""The backups that the cluster takes on its way, and their restores into new clusters."""

import contextlib
import datetime
import secrets
import shutil
import subprocess
import typing

from tests.faults.together.patience import require, until
from tests.faults.upgrade.cluster import MixedCluster
from tests.faults.upgrade.contents import compare_contents
from tests.faults.upgrade.features import FEATURES
from tests.faults.upgrade.services import settled_time
from tests.faults.upgrade.stage import DATABASE, Stage

# The services that a restored cluster has as they were, and that need no step to run again.
RESTORED_SERVICES = [
    "logins",
    "settings",
    "databases with a locale",
    "quotas",
    "placement",
    "stashed advice",
    "the audit log",
    "the KV service",
]


class Moment(typing.NamedTuple):
    """The end of a stage."""

    time: str
    uses: int
    contents: dict[str, str]
    # Whether a backup of that time lacks a branch, so that the new release wants `--allow-loss`.
    lacks_branch: bool
    # The branches that it has.
    branches: list[str]


class Backups:
    def __init__(self, folder, releases, certs, services, checks):
        self.folder = folder
        self.releases = releases
        self.certs = certs
        self.services = services
        self.checks = checks
        self.by_hand = folder / "by-hand"
        self.scheduled = folder / "scheduled"
        # The schedule's place as it was before the upgrade was finalized.
        self.unfinalized = folder / "unfinalized"
        self.key = ["--key-file", folder / "backup.key"]
        self.key[1].write_text(secrets.token_hex(32))
        # Both go by the name of a stage.
        self.moments = {}
        self.backup_ids = {}

    def take(self, stage):
        backup = stage.cluster.call(stage.writer, "backup", "--to", self.by_hand, "--full-speed", *self.key)
        is_first = not self.backup_ids
        self.backup_ids[stage.name] = backup["id"]
        require(is_first or backup["new_bytes"] < backup["bytes"], f"it shares no file with the one before: {backup}")

    def verify_places(self, stage):
        for source in [[self.scheduled], *([self.by_hand, "--id", id_] for id_ in self.backup_ids.values())]:
            stage.cluster.call(0, "backup", "verify", "--from", *source, *self.key)

    def set_up(self, stage):
        # Files end where regions do. These rows never change, so later backups share their file.
        stage.write("CREATE TABLE archive (id int PRIMARY KEY); INSERT INTO archive SELECT generate_series(1, 100)")
        stage.write("ALTER TABLE archive SPLIT AT VALUES (1), (100)")

        stage.cluster.call(
            stage.writer, "backup", "schedule", "set", "--to", self.scheduled, "--log-every", "2s", *self.key
        )
        until("the first scheduled backup", lambda: self.status(stage)["restorable_from"])

    def status(self, stage):
        return stage.cluster.call(stage.reader, "backup", "schedule", "show")

    def mark(self, stage, contents):
        """Records the end of a stage, and waits until the schedule can restore it and all before it."""
        time = settled_time(stage)
        branches = self.services["branches"]
        filled = ["filled"] if branches.has_unfilled else list(branches.names)
        self.moments[stage.name] = Moment(time, stage.uses, contents, branches.has_unfilled, filled)

        def covering_status():
            status = self.status(stage)
            return status if status["restorable_to"] and parse(status["restorable_to"]) >= parse(time) else None

        status = until("the change log reaches the end of the stage", covering_status)
        first = next(iter(self.moments.values()))
        require(parse(status["restorable_from"]) <= parse(first.time), f"the schedule has withdrawn times: {status}")

    def keep_unfinalized(self):
        shutil.copytree(self.scheduled, self.unfinalized)

    @contextlib.contextmanager
    def target(self, name, build, moment):
        """A stage on a new cluster."""
        folder = self.folder / "target"
        with MixedCluster(folder, build, self.certs) as cluster:
            yield Stage(name, cluster, self.checks, moment.uses)
        shutil.rmtree(folder)

    def restore(self, name, build, moment, *source):
        """Restores a cluster, which must have the contents of `moment`, and must go on from there."""
        with self.target(name, build, moment) as stage:
            arguments = ["--from", *source, *self.key]
            if moment.lacks_branch and build.binary == self.releases.new.binary:
                done = stage.cluster.run(0, "restore", *arguments)
                is_refused = done.returncode != 0 and "--allow-loss" in done.stderr
                self.checks.holds(
                    f"{name}: the loss of the unfilled branch needs consent", is_refused, done.stderr.strip()
                )
                arguments.append("--allow-loss")

            if stage.check("the restore succeeds", {"restore": lambda _: stage.cluster.call(0, "restore", *arguments)}):
                self.verify(stage, moment)

    def verify(self, stage, moment):
        restored = {name: self.services[name].verify for name in RESTORED_SERVICES}
        restored["contents"] = lambda _: compare_contents(stage, 0, moment.contents)
        restored["branches"] = lambda _: self.services["branches"].verify(stage, "unfilled" in moment.branches)
        stage.check("all is as it was", restored)

        stage.uses += 1
        stage.check("the features take changes", {name: feature.use for name, feature in FEATURES.items()})
        stage.check("the features work", {name: feature.verify for name, feature in FEATURES.items()})

        if stage.cluster.builds[0] == self.releases.new:
            stage.check("TTL and cron go on after resume_jobs", {"jobs": self.resume_jobs})

    def resume_jobs(self, stage):
        stage.write("SELECT flaredb.resume_jobs()")
        for name in ["TTL", "cron"]:
            self.services[name].use(stage)
        for name in ["TTL", "cron"]:
            self.services[name].verify(stage)

    def restore_by_hand(self, stage_name):
        name = f"the backup of '{stage_name}'"
        self.restore(
            name, self.releases.new, self.moments[stage_name], self.by_hand, "--id", self.backup_ids[stage_name]
        )

    def restore_time(self, stage_name):
        moment = self.moments[stage_name]
        self.restore(f"the time of '{stage_name}'", self.releases.new, moment, self.scheduled, "--to-time", moment.time)

    def restore_with_old(self, stage_name):
        moment = self.moments[stage_name]
        name = f"the time of '{stage_name}' in the old release"
        self.restore(name, self.releases.old, moment, self.unfinalized, "--to-time", moment.time)

    def restore_database(self, stage, stage_name):
        """Restores one database of an old backup into the upgraded cluster."""
        source = ["--from", self.by_hand, "--id", self.backup_ids[stage_name], *self.key]
        stage.cluster.call(stage.writer, "restore", *source, "--database", DATABASE, "--as", "restored")
        compare_contents(stage, stage.reader, self.moments[stage_name].contents, "restored")

    def upgrade_standby(self, before, last):
        """An old standby follows up to the stage `before`, is upgraded, follows the rest and takes over."""
        with self.target("a standby", self.releases.old, self.moments[last]) as stage:
            steps = {
                "it follows in the old release": lambda _: self.follow(stage, self.unfinalized, self.moments[before]),
                "it is upgraded": self.upgrade_all_nodes,
                "it follows in the new release": lambda _: self.follow(stage, self.scheduled, self.moments[last]),
                "it is promoted": lambda _: stage.cluster.call(0, "promote", "--from", self.scheduled, *self.key),
            }
            if all(stage.check(name, {"standby": step}) for name, step in steps.items()):
                self.verify(stage, self.moments[last])

    def follow(self, stage, place, moment):
        command = stage.cluster.command(0, "restore", "--follow", "--from", place, *self.key)
        log = self.folder / "follow.log"

        def has_arrived():
            require(follower.poll() is None, f"restore --follow has ended: {log.read_text()}")
            return stage.read(f"SELECT replayed_time >= '{moment.time}' FROM flaredb.standby", "postgres")

        with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output) as follower:
            try:
                until("the standby arrives", has_arrived)
            finally:
                follower.kill()
        compare_contents(stage, stage.reader, moment.contents)

    def upgrade_all_nodes(self, stage):
        for n in range(stage.cluster.count):
            stage.cluster.replace(n, self.releases.new)
        until("the upgrade is finalized", lambda: stage.cluster.finalize(0).returncode == 0)


def parse(time):
    return datetime.datetime.fromisoformat(time)
