"""Runs cells of the matrix of `migrations` on one server, and describes what they leave behind."""

import collections
import contextlib
import dataclasses
import enum
import pathlib
import re
import select
import subprocess
import tempfile
import time

from tests.compat.isolation_specs import Connection, Outcome
from tests.harness.servers import reference_bin

# The first and the longest interval at which the server is asked whether an actor waits for a lock.
POLL_SECONDS = (0.03, 0.5)
# An actor that has run this long counts as waiting. Not every wait for a transaction is one for a lock.
PATIENT_SECONDS = {"session": 3, "dump": 60}
# An actor that runs this long after the other has ended counts as hung.
HUNG_SECONDS = 120
# A write after both actors, which shows whether the table's defaults, constraints and triggers still work.
LAST_WRITE = "INSERT INTO t (id, k) VALUES (0, 1)"

# Each object's definition, with its schema.
DEFINITIONS = """
WITH r AS (SELECT c.*, nspname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE nspname ~ '^cell')
SELECT nspname, concat_ws(' ', 'relation', relname, relkind, pg_get_expr(relpartbound, oid),
    CASE WHEN relkind IN ('v', 'm') THEN pg_get_viewdef(oid) WHEN relkind = 'i' THEN pg_get_indexdef(oid) END) FROM r
UNION ALL SELECT nspname, concat_ws(' ', 'column', relname, attname, format_type(atttypid, atttypmod), attnotnull,
    attacl, pg_get_expr(adbin, adrelid))
    FROM r JOIN pg_attribute ON attrelid = r.oid LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
    WHERE attnum > 0 AND NOT attisdropped AND relkind IN ('r', 'p', 'v', 'm')
UNION ALL SELECT nspname, pg_get_triggerdef(g.oid) FROM r JOIN pg_trigger g ON tgrelid = r.oid WHERE NOT tgisinternal
UNION ALL SELECT nspname, pg_get_ruledef(w.oid) FROM r JOIN pg_rewrite w ON ev_class = r.oid WHERE ev_type <> '1'
UNION ALL SELECT nspname, 'policy ' || pg_get_expr(polqual, polrelid) FROM r JOIN pg_policy ON polrelid = r.oid
UNION ALL SELECT nspname, concat_ws(' ', 'constraint', conname, pg_get_constraintdef(c.oid))
    FROM pg_constraint c JOIN pg_namespace n ON n.oid = connamespace WHERE nspname ~ '^cell' AND contype <> 'n'
UNION ALL SELECT nspname, pg_get_functiondef(p.oid)
    FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace WHERE nspname ~ '^cell'
UNION ALL SELECT nspname, concat_ws(' ', 'label', typname, enumlabel)
    FROM pg_enum JOIN pg_type t ON t.oid = enumtypid JOIN pg_namespace n ON n.oid = typnamespace
"""
RELATIONS = """SELECT nspname, relname, relkind FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
WHERE nspname ~ '^cell' AND relkind IN ('r', 'p', 'v', 'm')"""
# System tables that must be readable, besides those of DEFINITIONS.
OTHER_SYSTEM_TABLES = ("pg_depend", "pg_index", "pg_inherits")


@dataclasses.dataclass(frozen=True)
class Actor:
    """What one session does. The kinds are those of migrations.sql, and `dump`."""

    kind: str
    name: str
    sql: str = ""


@dataclasses.dataclass(frozen=True)
class Cell:
    """Two actors, with a schema of their own."""

    number: int
    first: Actor
    second: Actor

    @property
    def name(self):
        return f"{self.first.name}/{self.second.name}"

    @property
    def schema(self):
        return f"cell{self.number}"


class Schedule(enum.Enum):
    """How the actors of a cell run. Each value lists the positions of those that run one after the other."""

    OVERLAP = None
    FIRST_THEN_SECOND = (0, 1)
    SECOND_THEN_FIRST = (1, 0)
    ONLY_FIRST = (0,)
    ONLY_SECOND = (1,)
    NEITHER = ()


@dataclasses.dataclass
class Answer:
    """An actor's "ok" or SQLSTATE, and its results if it has succeeded."""

    state: str
    results: list
    message: str = dataclasses.field(default="", compare=False)


@dataclasses.dataclass
class Result:
    """What a cell has done: the answers by the actors' positions, and lines that describe its schema and rows."""

    answers: dict
    last_write: str
    definitions: list = dataclasses.field(default_factory=list)
    rows: list = dataclasses.field(default_factory=list)
    faults: list = dataclasses.field(default_factory=list)


class DatabaseError(Exception):
    """A statement about a whole database has failed, so any of its cells may be at fault."""


def read_actors():
    """Returns the script that creates a cell's objects, and all actors."""
    text = pathlib.Path(__file__).with_name("migrations.sql").read_text()
    objects, *parts = re.split(r"(?m)^-- (ddl|write|concurrent|snapshot) (\w+)\n", text)
    actors = [Actor(kind, name, sql.strip()) for kind, name, sql in zip(parts[::3], parts[1::3], parts[2::3])]
    return objects, [*actors, Actor("dump", "pg_dump")]


def client_command(program, port, database, *arguments):
    return [reference_bin() / program, "-h", "127.0.0.1", "-p", str(port), "-U", "postgres", *arguments, database]


class Session(Connection):
    """A connection whose statements may fail."""

    def send(self, sql):
        outcome = Outcome("", "", sql)
        self.start(outcome)
        return outcome

    def ends_within(self, seconds):
        deadline = time.monotonic() + seconds
        while self.running and select.select([self.link.socket], [], [], max(0, deadline - time.monotonic()))[0]:
            self.poll()
        return not self.running

    def wait(self):
        if not self.ends_within(HUNG_SECONDS):
            raise SystemExit(f"no answer within {HUNG_SECONDS} s: {self.running.sql}")

    def run(self, sql):
        outcome = self.send(sql)
        self.wait()
        return outcome

    def query(self, sql):
        outcome = self.run(sql)
        if outcome.state != "ok":
            raise DatabaseError(f"{outcome.state} {outcome.message} in {' '.join(sql.split())[:60]}")
        return outcome.results[-1][1]


class SessionRun:
    """An actor that runs SQL. As the first, it stops in an open block until `finish`."""

    patience = PATIENT_SECONDS["session"]

    def __init__(self, actor, session, schema, is_first):
        self.session = session
        self.is_first = is_first
        sql = actor.sql.replace(":schema", schema)
        self.ending = "COMMIT"
        if actor.kind == "snapshot":
            begin, statements = sql.split("\n", 1)
            sql = f"{begin} SELECT 1"
            self.ending = f"{statements} COMMIT"
        elif is_first:
            sql = f"BEGIN; {sql}"

        session.query(f"SET search_path = {schema}")
        self.outcomes = [session.send(sql)]

    def ends_within(self, seconds):
        return self.session.ends_within(seconds)

    def finish(self):
        self.session.wait()
        if self.is_first:
            if self.outcomes[0].state == "ok":
                self.outcomes.append(self.session.run(self.ending))
            self.session.run("ROLLBACK")

        last = self.outcomes[-1]
        results = [result for outcome in self.outcomes for result in outcome.results]
        return Answer(last.state, results if last.state == "ok" else [], last.message)


class DumpRun:
    """pg_dump of a cell's schema. As the first actor, it stops with its locks taken until `finish`."""

    patience = PATIENT_SECONDS["dump"]

    def __init__(self, command, session, schema, is_first):
        self.gate = session if is_first else None
        if is_first:
            # pg_dump locks tables in the order of their creation, so it waits for this one when it has the others.
            session.query("DROP TABLE IF EXISTS public.gate; CREATE TABLE public.gate ()")
            session.query("BEGIN; LOCK public.gate")

        self.output = tempfile.TemporaryFile("w+")
        tables = ["-t", f"{schema}.*", "-t", f"{schema}_renamed.*", "-t", "public.gate"]
        self.process = subprocess.Popen([*command, *tables], stdout=self.output, stderr=subprocess.PIPE, text=True)

    def ends_within(self, seconds):
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(seconds)
        return self.process.returncode is not None

    def finish(self):
        if self.gate:
            self.gate.query("ROLLBACK")
        _, errors = self.process.communicate(timeout=HUNG_SECONDS)
        with self.output:
            if self.process.returncode:
                return Answer("failed", [], " ".join(errors.split())[:200])

            # A dump beside a change may mix old and new names and columns. So only the keys of its rows count.
            self.output.seek(0)
            tables = re.findall(r"(?ms)^COPY [^\n]*\n(.*?)^\\\.$", self.output.read())
        keys = [sorted(row.split("\t")[0] for row in rows.splitlines()) for rows in tables if rows]
        return Answer("ok", sorted(keys))


class Database:
    """A new database for a batch of cells. `ports` are those of the first actor, the second, and all else."""

    def __init__(self, ports, name, blocked):
        self.ports = ports
        self.name = name
        self.blocked = blocked

    def __enter__(self):
        self.monitor = Session(self.ports[2], "postgres")
        self.monitor.query(f"CREATE DATABASE {self.name}")
        self.sessions = [Session(port, self.name) for port in self.ports]
        for session in self.sessions:
            # In other zones, a change from timestamp to timestamptz rewrites the table.
            session.query("SET TimeZone = 'UTC'")
        return self

    def __exit__(self, *_):
        for session in self.sessions:
            session.close()
        self.monitor.query(f"DROP DATABASE {self.name} WITH (FORCE)")
        self.monitor.close()

    def run(self, cell, objects, schedule):
        """Creates the cell's objects, and runs its actors. `describe` completes the result."""
        self.sessions[2].query(f"CREATE SCHEMA {cell.schema}; SET search_path = {cell.schema}; {objects}")

        if schedule is Schedule.OVERLAP:
            first = self.start(cell, 0)
            second = self.start(cell, 1)
            answers = {0: first.finish(), 1: second.finish()}
        else:
            answers = {position: self.start(cell, position).finish() for position in schedule.value}
        return Result(answers, self.sessions[2].run(LAST_WRITE).state)

    def start(self, cell, position):
        """Starts an actor, and returns when it has stopped or waits."""
        actor = (cell.first, cell.second)[position]
        session = self.sessions[position]
        waiting_before = self.blocked(self.monitor) if cell.first.kind == "dump" else set()
        if actor.kind == "dump":
            run = DumpRun(self.dump_command(position), session, cell.schema, position == 0)
        else:
            run = SessionRun(actor, session, cell.schema, position == 0)

        if position == 0 and actor.kind != "dump":
            session.wait()
            return run

        pause, longest_pause = POLL_SECONDS
        deadline = time.monotonic() + run.patience
        while not run.ends_within(pause) and time.monotonic() < deadline:
            if self.blocked(self.monitor) - waiting_before:
                break
            pause = min(2 * pause, longest_pause)
        return run

    def dump_command(self, position):
        *command, database = client_command("pg_dump", self.ports[position], self.name)
        return [*command, "-d", database]

    def describe(self):
        """Returns the sorted definitions and rows of each cell, by its schema. The rows of a view count too."""
        session = self.sessions[2]
        session.query("SET search_path = ''")
        for table in OTHER_SYSTEM_TABLES:
            session.query(f"SELECT count(r::text) FROM {table} r")
        session.query("SELECT count(column_default) FROM information_schema.columns WHERE table_name = 'v'")

        definitions = collections.defaultdict(list)
        for schema, definition in session.query(DEFINITIONS):
            definitions[original_name(schema)].append(" ".join((definition or "NULL").split()))

        rows = collections.defaultdict(list)
        for schema, name, kind in session.query(RELATIONS):
            outcome = session.run(f"SELECT r::text FROM {schema}.{name} r")
            texts = [text for (text,) in outcome.results[0][1]] if outcome.state == "ok" else [outcome.state]
            rows[original_name(schema)] += [(kind, f"row {name} {text}") for text in texts]

        for lines in (*definitions.values(), *rows.values()):
            lines.sort()
        return definitions, rows

    def check_tables(self):
        """Returns what FlareDB's `check_table` finds, by the cell's schema."""
        faults = collections.defaultdict(list)
        for schema, name, kind in self.sessions[2].query(RELATIONS):
            if kind != "v":
                rows = self.sessions[2].query(f"SELECT * FROM flaredb.check_table('{schema}.{name}')")
                faults[original_name(schema)] += [f"check_table of {name}: {row}" for row in rows]
        return faults

    def copy_to(self, target):
        """Dumps this database, and restores it into `target`."""
        dump = run_client(self.dump_command(2))
        run_client(client_command("psql", target.ports[2], target.name, "-Xq1", "-vON_ERROR_STOP=1", "-f-"), dump)


def original_name(schema):
    return schema.removesuffix("_renamed")


def run_client(command, text=None):
    done = subprocess.run(command, input=text, capture_output=True, text=True)
    if done.returncode:
        raise DatabaseError(f"{command[0].name}: {' '.join(done.stderr.split())[:300]}")
    return done.stdout
