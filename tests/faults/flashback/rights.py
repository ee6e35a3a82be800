"""Nobody may see more after a flashback: no other column, and no other rows.

Each permissive policy of a history opens one remainder of `id % 3` to one role, and is named after both.
"""

from typing import Any

import psycopg

ROLES = ("alice", "bob")
REMAINDERS = frozenset(range(3))

RELATIONS = "relkind IN ('r', 'p', 'v', 'm') AND relnamespace::regnamespace::text IN ('public', 'side')"
# Column 0 stands for the whole relation.
PRIVILEGES = f"""
    SELECT role, c.oid, 0, has_table_privilege(role, c.oid, 'SELECT')
    FROM pg_class c, unnest(%(roles)s::text[]) role WHERE {RELATIONS}
    UNION ALL
    SELECT role, c.oid, attnum, has_column_privilege(role, c.oid, attnum, 'SELECT')
    FROM pg_class c JOIN pg_attribute ON attrelid = c.oid, unnest(%(roles)s::text[]) role
    WHERE {RELATIONS} AND attnum > 0 AND NOT attisdropped"""
POLICIES = f"""
    SELECT oid, oid::regclass::text, relrowsecurity, ARRAY(SELECT polname::text FROM pg_policy WHERE polrelid = c.oid)
    FROM pg_class c WHERE {RELATIONS} AND relkind IN ('r', 'p')"""


class Rights:
    """What each role may read of each relation and column, or could when that was last there."""

    def __init__(self) -> None:
        self.columns: dict[tuple[str, int, int], bool] = {}
        self.remainders: dict[tuple[str, int], frozenset[int]] = {}

    def note(self, session: psycopg.Connection[Any]) -> None:
        """Must be called before anything is dropped, and before a flashback."""
        for role, oid, column, may_read in session.execute(PRIVILEGES, {"roles": list(ROLES)}):
            self.columns[role, oid, column] = may_read
        for oid, _, is_secured, policies in session.execute(POLICIES):
            for role in ROLES:
                opened = frozenset(n for n in REMAINDERS if f"{role}_{n}" in policies)
                self.remainders[role, oid] = opened if is_secured else REMAINDERS

    def excess(self, session: psycopg.Connection[Any]) -> list[str]:
        """What roles can read beyond that."""
        names = {oid: name for oid, name, _, _ in session.execute(POLICIES)}
        lines = []
        for role, oid, column, may_read in session.execute(PRIVILEGES, {"roles": list(ROLES)}).fetchall():
            if may_read and not self.columns.get((role, oid, column)):
                lines.append(f"{role} has gained column {column} of {names.get(oid, oid)}")

            allowed = self.remainders.get((role, oid), REMAINDERS)
            if may_read and column == 1 and oid in names and allowed != REMAINDERS:
                session.execute(f"SET ROLE {role}")
                seen = {n for (n,) in session.execute(f"SELECT DISTINCT id % 3 FROM {names[oid]}")}
                session.execute("RESET ROLE")
                lines += [f"{role} has gained the rows of {names[oid]} with id % 3 = {n}" for n in seen - allowed]
        return lines
