"""What a database holds at one moment, by pg_dump, and the ways in which two such states are compared."""

import dataclasses
import difflib
import re
import subprocess
from collections.abc import Collection

from tests.faults.flashback.database import Database, Fault
from tests.harness.servers import reference_bin

HEADER = re.compile(r"^--\n-- (?:Data for )?Name: (.*); Type: (.*); Schema: (.*); Owner: .*\n--\n", re.MULTILINE)
NOISE = re.compile(r"$|--|\\(un)?restrict |SET default_table")
# These stay as they are today. `rights` checks them.
RIGHTS = ("ACL", "POLICY", "ROW SECURITY")
RIGHTS_IN_A_DEFINITION = re.compile(r"ALTER .* (OWNER TO \w+|FORCE ROW LEVEL SECURITY);")
# The names of these entries begin with that of their table.
PARTS_OF_A_TABLE = ("TABLE", "TABLE DATA", "TABLE ATTACH", "DEFAULT", "CONSTRAINT", "CHECK CONSTRAINT", "TRIGGER")
FOREIGN_KEY = "FK CONSTRAINT"
DIFFERENCES_SHOWN = 12

TABLES = """
    SELECT c.oid, nspname || '.' || relname, coalesce(pg_partition_root(c.oid)::oid, c.oid)
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p') AND nspname IN ('public', 'side') ORDER BY 2"""
SEQUENCES = "SELECT oid, coalesce(pg_sequence_last_value(oid), 0) FROM pg_class WHERE relkind = 'S'"

# The lines of each entry of a dump, by its type and its qualified name.
Entries = dict[tuple[str, str], list[str]]


def dump(database: Database) -> Entries:
    """Leaves out the values of sequences, which jump when a node is killed."""
    done = subprocess.run([reference_bin() / "pg_dump", database.address()], capture_output=True, text=True)
    if done.returncode != 0:
        raise Fault(f"pg_dump: {done.stderr.strip()}")

    entries: Entries = {}
    parts = HEADER.split(done.stdout)[1:]
    for name, kind, schema, body in zip(parts[0::4], parts[1::4], parts[2::4], parts[3::4]):
        lines = [line for line in body.splitlines() if not NOISE.match(line)]
        if kind != "SEQUENCE SET":
            entries.setdefault((kind, f"{schema}.{name}"), []).extend(sorted(lines) if "DATA" in kind else lines)
    return entries


def without_rights(entries: Entries) -> Entries:
    return {
        key: [line for line in lines if not RIGHTS_IN_A_DEFINITION.match(line)]
        for key, lines in entries.items()
        if key[0] not in RIGHTS
    }


def of_tables(entries: Entries, tables: Collection[str]) -> Entries:
    """The rows and definitions of these tables. Foreign keys lack their parents, whose names may be of another time."""
    found = {}
    for (kind, name), lines in without_rights(entries).items():
        index = re.search(r" ON (?:ONLY )?(\S+)", lines[0]) if kind == "INDEX" else None
        table = index[1] if index else name.split()[0]
        if table in tables and kind in (*PARTS_OF_A_TABLE, FOREIGN_KEY, "INDEX"):
            found[kind, name] = [re.sub(r" REFERENCES \S+", "", line) for line in lines]
    return found


def differences(what: str, wanted: Entries, found: Entries) -> list[str]:
    lines = []
    for key in sorted(wanted | found):
        if wanted.get(key) != found.get(key):
            changes = list(difflib.unified_diff(wanted.get(key, []), found.get(key, []), n=0))[2:]
            shown = [line[:200] for line in changes if not line.startswith("@@")][:4]
            lines.append(f"{what}: {' '.join(key)}: {' | '.join(shown)}")
    return lines[:DIFFERENCES_SHOWN]


@dataclasses.dataclass
class State:
    entries: Entries
    # The qualified name of each table, and the root of its partitions, by oid.
    names: dict[int, str]
    roots: dict[int, int]
    sequences: dict[int, int]

    @staticmethod
    def read(database: Database) -> "State":
        entries = dump(database)
        with database.session() as session:
            tables = session.execute(TABLES).fetchall()
            sequences = dict(session.execute(SEQUENCES).fetchall())
        return State(entries, {oid: name for oid, name, _ in tables}, {oid: root for oid, _, root in tables}, sequences)

    def family(self, roots: Collection[int]) -> set[int]:
        return {oid for oid, root in self.roots.items() if root in roots}

    def whole_differences(self, target: "State") -> list[str]:
        return differences("not as then", without_rights(target.entries), without_rights(self.entries))

    def table_differences(self, target: "State", before: "State", roots: Collection[int]) -> list[str]:
        """The tables `roots` and their partitions must be as in `target`, and all others as `before`."""
        scope = target.family(roots) | before.family(roots)
        inside = {name for oid, name in target.names.items() if oid in scope}
        outside = {name for oid, name in before.names.items() if oid not in scope}

        lines = differences("not as then", of_tables(target.entries, inside), of_tables(self.entries, inside))
        lines += self.outsider_differences(before, outside)
        return lines + [f"{name} is left" for name in sorted(set(self.names.values()) - inside - outside)]

    def outsider_differences(self, before: "State", tables: Collection[str]) -> list[str]:
        """These tables may only have got back foreign keys, which were dropped with their parents."""
        wanted, found = of_tables(before.entries, tables), of_tables(self.entries, tables)
        found = {key: lines for key, lines in found.items() if key in wanted or key[0] != FOREIGN_KEY}
        return differences("another table has changed", wanted, found)

    def sequences_behind(self, *earlier: "State") -> list[str]:
        return [
            f"sequence {oid} has gone back from {value} to {self.sequences[oid]}"
            for state in earlier
            for oid, value in state.sequences.items()
            if self.sequences.get(oid, value) < value
        ]
