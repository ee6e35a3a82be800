"""One history with its flashback, in steps between which the cluster is whole again."""

import collections
import random
import re
import subprocess

import psycopg

from tests.faults.flashback.database import PATIENCE_SECONDS, Database, Fault, is_interruption
from tests.faults.flashback.history import History
from tests.faults.flashback.site import Site, damage
from tests.faults.flashback.state import FOREIGN_KEY, State, differences, dump, of_tables

# The errors with which tables that do not fit the others are refused.
REFUSALS = ("23503", "23514", "2BP01", "42P07", "42P17")
RESTORE_REFUSAL = re.compile("foreign key|which was dropped|already exists|is taken|was only renamed")
UNDO_HINT = re.compile(r"To undo it, flash back (TO SYSTEM TIME '.*')")


def require(what: str, faults: list[str]) -> None:
    if faults:
        raise Fault("\n".join([what, *faults]))


class Trial:
    """FLASHBACK DATABASE from inside. The subclasses go back in other ways."""

    kind = "inside"
    is_whole = True
    refusals: tuple[str, ...] = ()

    # The states at the time `then`, and before the flashback.
    target: State
    before: State

    def __init__(self, site: Site, number: int, node: int, seed: int, has_kill: bool) -> None:
        self.site = site
        self.rng = random.Random(f"{seed} {number}")
        self.database = Database(site.source, f"history{number}", node)
        self.history = History(self.database, self.rng, self.is_whole)
        self.history.may_be_interrupted = has_kill
        self.then = ""
        self.undo_clause = ""
        # How the last attempt has ended: done, refused or interrupted.
        self.outcome = ""
        self.events: collections.Counter[str] = collections.Counter()

    def begin(self) -> None:
        self.history.begin()

    def write_before_the_time(self) -> None:
        self.history.go_on(self.rng.randrange(1, 12))

    def mark_the_time(self) -> None:
        self.target, self.then = State.read(self.database), self.database.now()
        self.history.script.append(f"-- the time is {self.then}")

    def write_after_the_time(self) -> None:
        self.history.go_on(self.rng.randrange(2, 12))

    def prepare(self) -> None:
        self.note_rights()
        self.before = State.read(self.database)

    def flash_back(self) -> None:
        self.outcome = self.attempt()
        self.events[self.outcome] += 1

    def verify(self) -> None:
        self.history.may_be_interrupted = False
        if self.outcome == "interrupted":
            self.repeat()

        after = State.read(self.database)
        if self.outcome == "refused":
            require("after a refusal", differences("changed", self.before.entries, after.entries))
        else:
            require("after the flashback", self.faults(after) + after.sequences_behind(self.before) + self.excess())

        if after.names:
            self.history.go_on(3)
        require("ctl check", self.damage())
        if self.undo_clause and self.rng.random() < 0.3:
            self.undo(after)

    def repeat(self) -> None:
        """An interrupted statement has done all or nothing."""
        is_done = False
        if self.database.exists():
            state = State.read(self.database)
            is_done = state.entries != self.before.entries
            if is_done:
                require("neither the old state nor the target after a kill", self.faults(state))

        self.events["interrupted after the commit"] += is_done
        self.outcome = self.attempt() if not is_done or self.is_repeatable() else "done"
        # The hint of a second flashback leads to the state after the first.
        self.undo_clause = "" if is_done else self.undo_clause

    def undo(self, after: State) -> None:
        self.note_rights()
        self.execute(self.database, f"FLASHBACK DATABASE {self.database.name} {self.undo_clause}")
        undone = State.read(self.database)
        faults = undone.whole_differences(self.before) + undone.sequences_behind(self.before, after)
        require("after the undo", faults + self.excess() + self.damage())
        self.events["undone"] += 1

    def attempt(self) -> str:
        try:
            self.execute(self.origin(), self.statement())
        except psycopg.Error as error:
            self.history.script.append(f"-- {error.sqlstate}: {error.diag.message_primary}")
            if error.sqlstate in self.refusals:
                return "refused"
            if self.history.may_be_interrupted and is_interruption(error):
                return "interrupted"
            raise
        return "done"

    def execute(self, database: Database, statement: str) -> None:
        def read_hint(notice: psycopg.errors.Diagnostic) -> None:
            if hint := UNDO_HINT.match(notice.message_hint or ""):
                self.undo_clause = hint[1]

        self.history.script.append(f"{statement}; -- in {database.name}")
        with database.session() as session:
            session.add_notice_handler(read_hint)
            session.execute(statement)

    def note_rights(self) -> None:
        with self.database.session() as session:
            self.history.rights.note(session)

    def excess(self) -> list[str]:
        with self.database.session() as session:
            return self.history.rights.excess(session)

    def damage(self) -> list[str]:
        return damage(self.site.source, "--database", self.database.name)

    def origin(self) -> Database:
        """The database in which the statement runs."""
        return self.database

    def statement(self) -> str:
        return f"FLASHBACK DATABASE {self.database.name} TO SYSTEM TIME '{self.then}'"

    def is_repeatable(self) -> bool:
        """Whether the statement may run again after its commit."""
        return True

    def faults(self, after: State) -> list[str]:
        return after.whole_differences(self.target)


class FromOutside(Trial):
    kind = "outside"

    def origin(self) -> Database:
        return self.database.beside("postgres")


class DroppedDatabase(FromOutside):
    """The database is dropped. It first returns as it was last, so a kill may leave that state too."""

    kind = "dropped-database"

    def prepare(self) -> None:
        super().prepare()
        self.execute(self.origin(), f"DROP DATABASE {self.database.name} WITH (FORCE)")


class DatabaseBeforeDrop(DroppedDatabase):
    kind = "database-before-drop"

    def mark_the_time(self) -> None:
        pass

    def attempt(self) -> str:
        return "done" if self.outcome == "interrupted" and self.database.exists() else super().attempt()

    def statement(self) -> str:
        return f"FLASHBACK DATABASE {self.database.name} TO BEFORE DROP"

    def faults(self, after: State) -> list[str]:
        return differences("not as it was last", self.before.entries, after.entries)


class Tables(Trial):
    kind = "tables"
    is_whole = False
    refusals = REFUSALS

    def prepare(self) -> None:
        super().prepare()
        roots = list(dict.fromkeys(self.target.roots.values()))
        self.roots = self.rng.sample(roots, self.rng.choice([1, self.rng.randint(1, len(roots))]))

    def statement(self) -> str:
        names = ", ".join(self.target.names[oid] for oid in self.roots)
        return f"FLASHBACK TABLE {names} TO SYSTEM TIME '{self.then}'"

    def faults(self, after: State) -> list[str]:
        return after.table_differences(self.target, self.before, self.roots)


class TableBeforeDrop(Trial):
    """A table is dropped with all that depends on it, or truncated. The whole database must be as before."""

    kind = "table-before-drop"

    def mark_the_time(self) -> None:
        pass

    def prepare(self) -> None:
        self.note_rights()
        self.target = State.read(self.database)
        self.table = self.rng.choice(list(self.target.names.values()))
        try:
            self.execute(self.database, self.rng.choice(["TRUNCATE {}", "DROP TABLE {} CASCADE"]).format(self.table))
        except psycopg.errors.FeatureNotSupported:
            # A foreign key references it.
            self.execute(self.database, f"DROP TABLE {self.table} CASCADE")
        super().prepare()

    def statement(self) -> str:
        return f"FLASHBACK TABLE {self.table} TO BEFORE DROP"

    def is_repeatable(self) -> bool:
        return False


class RestoredTable(Tables):
    """`flaredb restore --table` replaces a table by that of the backup."""

    kind = "restored-table"
    manner: tuple[str, ...] = ("--replace",)

    def prepare(self) -> None:
        super().prepare()
        del self.roots[1:]
        self.site.wait_for_the_log()

    def attempt(self) -> str:
        options = ["--to-time", self.then, "--database", self.database.name, *self.manner]
        options += ["--table", self.target.names[self.roots[0]]]
        self.history.script.append(f"-- flaredb restore {' '.join(options)}")
        command = self.site.source.command(self.database.node, "restore", "--from", self.site.place, *options)
        done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
        if done.returncode == 0:
            return "done"

        self.history.script.append(f"-- {' '.join(done.stderr.split())}")
        if RESTORE_REFUSAL.search(done.stderr):
            return "refused"
        if self.history.may_be_interrupted:
            return "interrupted"
        raise Fault(f"restore: {done.stderr.strip()}")


class RestoredCopy(RestoredTable):
    """`flaredb restore --table` copies a table into another database, and leaves the original as it is."""

    kind = "restored-copy"

    def prepare(self) -> None:
        super().prepare()
        self.copy = self.database.beside(f"{self.database.name}_copy")
        self.database.run(f"CREATE DATABASE {self.copy.name}")
        self.manner = ("--into", self.copy.name)

    def attempt(self) -> str:
        return "done" if self.outcome == "interrupted" and State.read(self.copy).names else super().attempt()

    def faults(self, after: State) -> list[str]:
        tables = {self.target.names[oid] for oid in self.target.family(self.roots)}
        wanted, found = of_tables(self.target.entries, tables), of_tables(dump(self.copy), tables)
        # A foreign key whose parent does not come along is left out.
        wanted = {key: lines for key, lines in wanted.items() if key in found or key[0] != FOREIGN_KEY}
        faults = differences("not as then", wanted, found) + damage(self.site.source, "--database", self.copy.name)
        return faults + differences("the original has changed", self.before.entries, after.entries)


KINDS = {
    trial.kind: trial
    for trial in (
        Trial,
        Tables,
        FromOutside,
        TableBeforeDrop,
        DroppedDatabase,
        RestoredTable,
        DatabaseBeforeDrop,
        RestoredCopy,
    )
}
