"""Large statements on a parent and a child table, and a model of what the tables hold after each."""

import copy

KINDS = [
    "delete",
    "cascade",
    "update",
    "insert-select",
    "copy",
    "copy-empty",
    "savepoints",
    "create-index",
    "alter-type",
]
DEFINITION = """
    SELECT atttypid::regtype::text, (SELECT count(*) FROM pg_class WHERE relname = '{0}_extra')
    FROM pg_attribute WHERE attrelid = '{0}'::regclass AND attname = 'v'"""


class Model:
    """The expected state. A method for a statement changes that state, and queues the statement for `execute`.

    `rows` maps each table to {id: (ref, v)} in the order of the ids. The column `hits` is left to concurrent writers.
    """

    def __init__(self, prefix, rng, is_published=False):
        self.tables = self.parent, self.child = f"{prefix}_parent", f"{prefix}_child"
        self.rng, self.is_published, self.next_id, self.queue = rng, is_published, 0, []
        self.rows = {table: {} for table in self.tables}
        self.types, self.has_index = dict.fromkeys(self.tables, "integer"), dict.fromkeys(self.tables, False)
        for table, reference in zip(self.tables, ["", f"REFERENCES {self.parent} ON DELETE CASCADE"]):
            self.add(f"CREATE TABLE {table} (id bigint PRIMARY KEY, ref bigint {reference}, v int, hits int DEFAULT 0)")
            self.add(f"CREATE INDEX ON {table} (v, hits)")
        self.add(f"CREATE INDEX ON {self.child} (ref)")

    def clone(self):
        other = copy.copy(self)
        other.rows = {table: dict(rows) for table, rows in self.rows.items()}
        other.types, other.has_index, other.queue = dict(self.types), dict(self.has_index), []
        return other

    def add(self, statement, count=None, data=None):
        self.queue.append((statement, count, data))

    def execute(self, session):
        """Runs the queued statements. Fails when one reports a wrong number of rows."""
        queue, self.queue, cursor = self.queue, [], session.cursor()
        for statement, count, data in queue:
            if data is None:
                cursor.execute(statement)
            else:
                with cursor.copy(statement) as stream:
                    stream.write(data)
            if count not in (None, cursor.rowcount):
                raise SystemExit(f"{statement}: {cursor.rowcount} rows instead of {count}")

    def read(self, session):
        """The sorted rows of each table on a server."""
        return {
            table: sorted(session.execute(f"SELECT id, ref, v, hits FROM {table}").fetchall()) for table in self.tables
        }

    def differences(self, session, contents):
        """Describes how the server's definitions and `contents`, a result of `read`, differ from the model.

        Empty if they agree.
        """
        found = []
        for table, rows in contents.items():
            actual, wanted = [(row[0], row[1:3]) for row in rows], list(self.rows[table].items())
            if actual != wanted:
                wrong = sorted({key for key, _ in set(actual) ^ set(wanted)})
                found.append(
                    f"{table} has {len(actual)} rows for {len(wanted)}, and {len(wrong)} ids differ, first {wrong[:3]}"
                )
            if (definition := session.execute(DEFINITION.format(table)).fetchone()) != (
                self.types[table],
                self.has_index[table],
            ):
                found.append(f"{table} has the type and the number of extra indexes {definition}")
        return "; ".join(found)

    def prepare(self, kind, count):
        """Queues what must precede a write of this kind to `count` rows. Returns the table for that write."""
        table = {"delete": self.child, "copy": self.child, "copy-empty": self.child, "cascade": self.parent}.get(
            kind
        ) or self.rng.choice(self.tables)
        if max(map(len, self.rows.values())) > 4 * count:
            self.truncate(*self.tables)
        for name in self.tables:
            if kind == "copy-empty" and name == table:
                self.truncate(name)
            elif len(self.rows[name]) < count:
                self.copy(name, count - len(self.rows[name]))
        if kind == "create-index" and self.has_index[table]:
            self.add(f"DROP INDEX {table}_extra")
            self.has_index[table] = False
        return table

    def write(self, kind, table, count):
        """Queues one transaction of a kind in KINDS."""
        getattr(self, {"cascade": "delete", "copy-empty": "copy"}.get(kind, kind).replace("-", "_"))(table, count)

    def choose_range(self, table, count):
        start = self.rng.randint(0, len(self.rows[table]) - count)
        ids = list(self.rows[table])[start : start + count]
        return ids, f"id BETWEEN {ids[0]} AND {ids[-1]}"

    def truncate(self, *tables):
        self.add(f"TRUNCATE {', '.join(tables)}")
        self.rows.update({table: {} for table in tables})

    def delete(self, table, count):
        ids, condition = self.choose_range(table, count)
        self.add(f"DELETE FROM {table} WHERE {condition}", count)
        for key in ids:
            del self.rows[table][key]
        self.rows[self.child] = {
            key: row for key, row in self.rows[self.child].items() if row[0] in self.rows[self.parent]
        }

    def update(self, table, count):
        (ids, condition), rows = self.choose_range(table, count), self.rows[table]
        self.add(f"UPDATE {table} SET v = (v * 31 + 7) % 100003 WHERE {condition}", count)
        rows.update({key: (rows[key][0], (rows[key][1] * 31 + 7) % 100003) for key in ids})

    def insert_select(self, table, count):
        ids, condition = self.choose_range(self.parent, count)
        offset = self.next_id - ids[0]
        self.add(
            f"INSERT INTO {table} (id, ref, v) SELECT id + {offset}, id, v FROM {self.parent} WHERE {condition}", count
        )
        self.rows[table].update({key + offset: (key, self.rows[self.parent][key][1]) for key in ids})
        self.next_id = ids[-1] + offset + 1

    def copy(self, table, count):
        parents = self.rng.choices(list(self.rows[self.parent]) or [0], k=count)
        rows = {key: (ref, key * 613 % 100003) for key, ref in enumerate(parents, self.next_id)}
        lines = [f"{key}\t{ref}\t{v}\n" for key, (ref, v) in rows.items()]
        if self.rng.random() < 0.5:
            self.rng.shuffle(lines)
        self.add(f"COPY {table} (id, ref, v) FROM STDIN", count, "".join(lines))
        self.rows[table].update(rows)
        self.next_id += count

    def savepoints(self, table, count):
        """Writes the same rows before a savepoint, in a part that is rolled back, and after it."""
        self.add("BEGIN")
        self.update(table, count)
        self.add("SAVEPOINT s")
        branch = self.clone()
        branch.copy(table, count // 2)
        self.rng.choice([branch.update, branch.delete])(table, count)
        self.queue += branch.queue
        self.add("ROLLBACK TO s")
        self.copy(table, count // 2)
        self.add("RELEASE s")
        self.delete(table, count // 2)
        self.add("COMMIT")

    def create_index(self, table, _):
        self.add(f"CREATE INDEX {table}_extra ON {table} (hits, ref)")
        self.has_index[table] = True

    def alter_type(self, table, _):
        # As in PostgreSQL, a subscriber does not receive the values that a rewrite changes.
        step = 0 if self.is_published else 1
        self.types[table] = "bigint" if self.types[table] == "integer" else "integer"
        self.add(f"ALTER TABLE {table} ALTER v TYPE {self.types[table]} USING v + {step}")
        self.rows[table] = {key: (ref, v + step) for key, (ref, v) in self.rows[table].items()}
