"""`flaredb migrate` moves databases from PostgreSQL while they are in use.

    ./dev compat migrate [PART...] [--orders 20000] [--nodes 3] [--postgres-bin FOLDER]

shop        the shop of bench/workloads moves under pgbench's load, by one command; psql then compares all tables
objects     what replication does not carry, or would do twice: tables without a key, large objects, triggers and others
pauses      writers that pause for 10 s, override read-only and prepare transactions lose no acknowledged commit
settings    with 20 settings changed at the source, 100 queries give the same output; money of another scale is refused
extensions  pg_cron and PostGIS, if the source has them, while a node of the cluster is down
failures    the command and its node are killed; a refused schema, DDL at the source, a conflict and a difference
"""

import argparse
import contextlib
import itertools
import os
import pathlib
import random
import re
import shutil
import subprocess
import tempfile
import threading
import time

from tests.harness.checks import Checks, wait_for
from tests.harness.servers import FlareDB, Postgres, system_bin

SHOP = pathlib.Path(__file__).resolve().parents[2] / "bench/workloads/shop"
PATIENCE_SECONDS = 900
# For how long the load goes on after the cluster has begun to follow.
FOLLOW_SECONDS = 5
# For how long the writers of the part `pauses` rest between their bursts.
PAUSE_SECONDS = 10


def without_maintain(acl):
    """An SQL expression for `acl` without the privilege MAINTAIN, which a source before PostgreSQL 17 lacks."""
    return f"replace({acl}::text, 'm/', '/')"


OBJECTS = """
CREATE ROLE objects_owner LOGIN; CREATE ROLE objects_reader; GRANT objects_reader TO objects_owner;
ALTER ROLE objects_owner SET search_path = "My Schema", public;
ALTER DATABASE objects OWNER TO objects_owner; ALTER DATABASE objects SET DateStyle = German;
CREATE SCHEMA "My Schema";
CREATE TABLE "My Schema"."a;b" (id serial PRIMARY KEY, "x y" text, d date, twice int GENERATED ALWAYS AS (2 * id) STORED);
INSERT INTO "My Schema"."a;b" ("x y", d) VALUES (E'a\\tb\\nc', '2026-02-01'), (NULL, NULL);
CREATE TABLE keyless (n numeric, j json); INSERT INTO keyless VALUES (1.0, '{"a":  1}'), (1.00, NULL), (1.00, NULL);
CREATE TABLE whole (n numeric, t text); ALTER TABLE whole REPLICA IDENTITY FULL; INSERT INTO whole VALUES (1, 'a'), (1, 'a');
CREATE TABLE deferred (id int PRIMARY KEY DEFERRABLE); INSERT INTO deferred VALUES (1), (2);
CREATE UNLOGGED TABLE cache (k int PRIMARY KEY); INSERT INTO cache VALUES (1);
CREATE TABLE parent (id int PRIMARY KEY, n int); CREATE TABLE child () INHERITS (parent);
INSERT INTO parent VALUES (1, -1); INSERT INTO child VALUES (2, -2);
ALTER TABLE parent ADD CONSTRAINT positive CHECK (n > 0) NOT VALID; COMMENT ON CONSTRAINT positive ON parent IS 'new rows';
CREATE TABLE events (id int PRIMARY KEY, at timestamptz DEFAULT now()) PARTITION BY RANGE (id);
CREATE TABLE early PARTITION OF events FOR VALUES FROM (0) TO (100); CREATE TABLE late PARTITION OF events DEFAULT;
CREATE TYPE letter AS ENUM ('a', 'b', 'c', 'd', 'e', 'f', 'g', 'h'); CREATE TABLE hashed (k letter PRIMARY KEY) PARTITION BY HASH (k);
CREATE TABLE hashed_0 PARTITION OF hashed FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE hashed_1 PARTITION OF hashed FOR VALUES WITH (MODULUS 2, REMAINDER 1); INSERT INTO hashed SELECT unnest(enum_range(NULL::letter));
CREATE TABLE forced (id int PRIMARY KEY); INSERT INTO forced VALUES (1);
ALTER TABLE forced OWNER TO objects_reader, ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE TABLE log (id serial PRIMARY KEY, event int);
CREATE FUNCTION logged() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.log (event) VALUES (NEW.id); RETURN NULL; END';
CREATE TRIGGER logged AFTER INSERT ON events FOR EACH ROW EXECUTE FUNCTION logged(); ALTER TABLE events ENABLE ALWAYS TRIGGER logged;
INSERT INTO events VALUES (1), (200);
CREATE FUNCTION total() RETURNS bigint BEGIN ATOMIC SELECT 1; SELECT CASE WHEN true THEN count(*) END FROM events; END;
CREATE MATERIALIZED VIEW inner_view AS SELECT count(*) FROM keyless; CREATE MATERIALIZED VIEW a_view AS TABLE inner_view;
SELECT lo_from_bytea(4711, convert_to(repeat('photo', 300000), 'UTF8')); GRANT SELECT ON LARGE OBJECT 4711 TO objects_reader;
GRANT SELECT ON keyless TO objects_reader; REVOKE UPDATE ON LARGE OBJECT 4711 FROM postgres;
SET DateStyle = German; CREATE MATERIALIZED VIEW days AS SELECT d::text FROM "My Schema"."a;b" WHERE id = 1;
"""
OBJECT_WRITES = """
UPDATE keyless SET n = n + 1; UPDATE deferred SET id = 3 - id; UPDATE child SET n = 2; DELETE FROM cache; INSERT INTO cache VALUES (2);
INSERT INTO events VALUES (2), (201); UPDATE events SET id = 300 WHERE id = 1; UPDATE whole SET t = 'b'; SELECT lo_put(4711, 0, 'P');
INSERT INTO "My Schema"."a;b" (d) VALUES ('2026-03-04'); ALTER ROLE objects_reader CREATEDB;
"""
OBJECT_QUERIES = [
    "TABLE a_view",
    "TABLE hashed",
    "TABLE days",
    "SELECT id, relforcerowsecurity FROM forced, pg_class WHERE relname = 'forced'",
    "SELECT md5(lo_get(oid)), lomacl FROM pg_largeobject_metadata",
    "SELECT tgrelid::regclass::text, tgname, tgenabled FROM pg_trigger WHERE NOT tgisinternal ORDER BY 1",
    "SELECT conrelid::regclass::text, convalidated, obj_description(oid) FROM pg_constraint WHERE conname = 'positive' ORDER BY 1",
    "SELECT datdba::regrole, current_setting('DateStyle'), total() FROM pg_database WHERE datname = current_database()",
    "SELECT rolconfig, rolcanlogin, pg_has_role(oid, 'objects_reader', 'MEMBER') FROM pg_roles WHERE rolname = 'objects_owner'",
    f"SELECT {without_maintain('relacl')} FROM pg_class WHERE relname = 'keyless'",
    "INSERT INTO events VALUES (3) RETURNING id",
    "SELECT max(id), count(*) FROM log",
]

# The changed settings. Each statement is at another level: the server, all roles, the database, a role.
SERVER_SETTINGS = {
    "TimeZone": "'America/Chicago'",
    "DateStyle": "'SQL, DMY'",
    "IntervalStyle": "iso_8601",
    "default_transaction_isolation": "serializable",
    "extra_float_digits": "-2",
    "bytea_output": "escape",
    "default_text_search_config": "'pg_catalog.german'",
    "search_path": "shop, public",
    "array_nulls": "off",
    "default_transaction_deferrable": "on",
    "standard_conforming_strings": "off",
    "escape_string_warning": "off",
    "xmlbinary": "hex",
    "xmloption": "document",
    "statement_timeout": "'77s'",
    "work_mem": "'9MB'",
}
STORED_SETTINGS = {
    "lock_timeout": "ALTER ROLE ALL SET lock_timeout = '33s'",
    "app.region": "ALTER ROLE ALL SET app.region = north",
    "deadlock_timeout": "ALTER DATABASE settings SET deadlock_timeout = '4s'",
    "idle_in_transaction_session_timeout": "ALTER ROLE postgres SET idle_in_transaction_session_timeout = '1h'",
}
SAMPLES = """
CREATE SCHEMA shop;
CREATE TABLE shop.sample (id int PRIMARY KEY, at timestamptz, span interval, ratio float8, data bytea, words text, items text[], page xml, price money);
INSERT INTO shop.sample SELECT n, '2026-03-04 20:00-06'::timestamptz + n * interval '41 days', n * interval '1 day 90 minutes', n / 7.0,
    convert_to('é' || n, 'UTF8'), 'Die Häuser ' || n, ARRAY[NULL, 'NULL', n::text], XMLPARSE(CONTENT 'a<b/>'), n * 1500 FROM generate_series(1, 4) n"""
SAMPLE_EXPRESSIONS = [
    *["at", "at::date", "date_trunc('day', at)", "extract(hour FROM at)", "to_json(at)", "'01/02/2026'::date + id"],
    *["span", "ratio", "ratio::float4", "data", "xmlelement(name a, data)", "to_tsvector(words)", "items", "page"],
    *[
        "at::timetz",
        "ts_lexize('german_stem', words), to_tsquery('Häuser')",
        r"length('a\tb') + id",
        "quote_ident(id::text || 'a'), quote_ident('a')",
    ],
    *["price, price::numeric", "current_setting('transaction_isolation'), current_schemas(false)"],
]


def psql(system, database, *arguments):
    command = ["psql", "-XAtq", "-h", "127.0.0.1", "-p", str(system.sql_port()), "-U", "postgres", "-d", database]
    done = subprocess.run([*command, "-v", "ON_ERROR_STOP=1", *map(str, arguments)], capture_output=True, text=True)
    if done.returncode != 0:
        raise SystemExit(f"{system.name}: psql {' '.join(map(str, arguments))[:200]} failed:\n{done.stderr[-2000:]}")
    return done.stdout.strip()


class Migration:
    """One database of the source, and the commands that move it."""

    def __init__(self, postgres, cluster, checks, database):
        self.postgres, self.cluster, self.checks, self.database = postgres, cluster, checks, database
        self.log = cluster.folder / f"migrate-{database}.log"
        postgres.sql(f"CREATE DATABASE {database}")

    def source(self, sql):
        return psql(self.postgres, self.database, "-c", sql)

    def target(self, sql):
        return psql(self.cluster, self.database, "-c", sql)

    @contextlib.contextmanager
    def started(self, *flags):
        """Runs the command in the background, and kills it at the end of the block."""
        source = f"postgresql://postgres@127.0.0.1:{self.postgres.sql_port()}/{self.database}"
        command = [
            self.cluster.binary,
            "migrate",
            "--from",
            source,
            "--to",
            f"127.0.0.1:{self.cluster.sql_port()}",
            "--quiet-period",
            "2s",
        ]
        command += ["--pg-dump", f"{self.postgres.bin}/pg_dump", *flags]
        with (
            open(self.log, "w") as log,
            subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log) as process,
        ):
            try:
                yield process
            finally:
                process.kill()

    def ends(self, name, process, succeeds, *words):
        """Checks the command's exit status and output."""
        status, output = process.wait(PATIENCE_SECONDS), self.log.read_text()
        held = (status == 0) == succeeds and all(word in output for word in words)
        self.checks.holds(name, held, "" if held else f"status {status}\n{output[-3000:]}")

    def run(self, name, flags, succeeds, *words):
        with self.started(*flags) as process:
            self.ends(name, process, succeeds, *words)

    def check_same(self, name, queries):
        """Checks that both sides give the same rows, in any order."""
        different = [
            query
            for query in queries
            if sorted(self.source(query).splitlines()) != sorted(self.target(query).splitlines())
        ]
        self.checks.holds(name, not different, "; ".join(different))

    def check_source_is_clean(self):
        left = self.source(
            "SELECT slot_name FROM pg_replication_slots WHERE database = current_database() UNION ALL SELECT pubname FROM pg_publication"
        )
        self.checks.holds("the source has no slot and no publication", not left, left)

    def check_result(self):
        names = "SELECT oid::regclass FROM pg_class WHERE relkind = '{}' AND relnamespace::regnamespace::text !~ '^(pg_|information_schema)'"
        tables, sequences = (self.source(names.format(kind)).splitlines() for kind in "rS")
        # The rows of these partitions depend on oids.
        tables = [name for name in tables if not name.startswith("hashed_")]
        self.check_same(
            f"{len(tables)} tables are equal", [f"SET TimeZone = UTC; SELECT * FROM ONLY {name}" for name in tables]
        )
        self.check_same(
            f"{len(sequences)} sequences are equal", [f"SELECT last_value, is_called FROM {name}" for name in sequences]
        )
        self.check_source_is_clean()
        left = self.target(
            "SELECT subname FROM pg_subscription UNION ALL SELECT datname FROM pg_database WHERE datname ~ 'migrate'"
        )
        self.checks.holds("the cluster has no subscription and no scratch database", not left, left)

    @contextlib.contextmanager
    def load(self, scripts, *flags):
        """Runs pgbench at the source, and checks that none of its clients has failed."""
        command = [
            "pgbench",
            "-n",
            "-h",
            "127.0.0.1",
            "-p",
            str(self.postgres.sql_port()),
            "-U",
            "postgres",
            "-c",
            "2",
            "--max-tries=10",
        ]
        for number, script in enumerate(scripts):
            path = self.cluster.folder / f"{self.database}-{number}.sql"
            path.write_text(script)
            command += ["-f", str(path)]
        command += ["-T", str(10 * PATIENCE_SECONDS), *flags, self.database]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as process:
            try:
                yield
            finally:
                process.terminate()
            errors = process.stderr.read()
        self.checks.holds("no statement of the load has failed", not errors, errors[-1000:])


def shop(migration, options):
    psql(migration.postgres, "shop", "-v", f"n={options.orders}", "-f", SHOP / "schema.sql")
    head, *sections = re.split(r"^-- name: .*\n", (SHOP / "statements.sql").read_text(), flags=re.M)
    writes = [head + text for text in sections if re.search(r"\b(INSERT|UPDATE|DELETE)\b", text)]
    began = time.monotonic()
    with contextlib.ExitStack() as command:
        with migration.load(writes, "-D", f"n={options.orders}", "--rate", str(options.rate)):
            process = command.enter_context(migration.started("--cut-over"))
            wait_for(
                "the cluster follows",
                PATIENCE_SECONDS,
                lambda: "Waiting until" in migration.log.read_text() or process.poll(),
            )
            migration.checks.say(f"caught up after {time.monotonic() - began:.1f} s")
            time.sleep(FOLLOW_SECONDS)
            migration.checks.holds("there is no cut-over under load", "Cutting over" not in migration.log.read_text())
        stopped = time.monotonic()
        migration.ends(
            "one command moves the shop", process, True, "accepts the whole schema", "All 8 tables are equal"
        )
    migration.checks.say(f"complete {time.monotonic() - stopped:.1f} s after the last write")
    migration.check_result()
    migration.run("--abort makes the source writable", ["--abort"], True, "takes writes again")
    audited = "UPDATE product SET price = 1 WHERE id = 1; SELECT max(id) FROM audit"
    migration.check_same(
        "triggers and identities go on", [audited, "INSERT INTO orders (customer_id, total) VALUES (1, 1) RETURNING id"]
    )


def pauses(migration, _):
    migration.source("CREATE TABLE sale (id int PRIMARY KEY); CREATE TABLE keyless (id int)")
    styles = [
        "INSERT INTO sale VALUES ({0})",
        "BEGIN READ WRITE; INSERT INTO keyless VALUES ({0}); COMMIT",
        "BEGIN READ WRITE; INSERT INTO sale VALUES ({0}); PREPARE TRANSACTION 'p{0}';\nCOMMIT PREPARED 'p{0}'",
    ]
    numbers = itertools.count(1)
    acknowledged, refused = set(), set()
    stop = threading.Event()

    def write(style):
        """Writes in bursts. One session lasts until it fails, so it is connected during the pauses."""
        command = ["psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-h", "127.0.0.1", "-U", "postgres", "-d", "pauses"]
        command += ["-p", str(migration.postgres.sql_port())]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
        while not stop.is_set():
            with subprocess.Popen(command, text=True, **pipes) as session:
                for count in itertools.count(1):
                    number = next(numbers)
                    print(f"{style.format(number)};\n\\echo done", file=session.stdin, flush=True)
                    if session.stdout.readline() != "done\n":
                        refused.add(number)
                        if "PREPARE" in style:
                            subprocess.run([*command, "-c", f"ROLLBACK PREPARED 'p{number}'"], capture_output=True)
                        break
                    acknowledged.add(number)
                    if stop.wait(PAUSE_SECONDS - time.time() % PAUSE_SECONDS if count % 20 == 0 else 0):
                        break
            stop.wait(0.2)

    writers = [threading.Thread(target=write, args=(style,)) for style in styles]
    for writer in writers:
        writer.start()
    try:
        migration.run("the cut-over completes in a pause", ["--cut-over"], True, "is read-only", "is complete")
        before = len(refused)
        time.sleep(2 * PAUSE_SECONDS)
    finally:
        stop.set()
        for writer in writers:
            writer.join()

    moved = set(map(int, migration.target("TABLE sale UNION ALL TABLE keyless").split()))
    lost = sorted(acknowledged - moved)
    migration.checks.holds(
        f"none of {len(acknowledged)} acknowledged commits is lost", acknowledged and not lost, lost[:9] or ""
    )
    migration.checks.holds("the writers are refused after the cut-over", len(refused) > before + len(styles))
    migration.run("--abort makes the source writable", ["--abort"], True, "takes writes again")
    migration.source("INSERT INTO sale VALUES (0)")


def money_of_another_scale(migration):
    if "LOCPATH" not in os.environ:
        migration.checks.say("the machine cannot compile the locale ja_JP, so yen are not tried")
        return
    migration.postgres.sql("ALTER SYSTEM SET lc_monetary = 'ja_JP.UTF-8'")
    migration.postgres.crash()
    migration.run("yen are refused", ["--skip-refused"], False, "lc_monetary", "money has 0 decimal places")
    migration.postgres.sql("ALTER SYSTEM RESET lc_monetary")


def settings(migration, _):
    migration.source(SAMPLES)
    money_of_another_scale(migration)
    for name, value in SERVER_SETTINGS.items():
        migration.postgres.sql(f"ALTER SYSTEM SET {name} = {value}")
    migration.source("; ".join(STORED_SETTINGS.values()))
    has_idle_slots = migration.source("SELECT 1 FROM pg_settings WHERE name = 'idle_replication_slot_timeout'")
    limits = ["idle_replication_slot_timeout"] if has_idle_slots else []
    for name in limits:
        migration.postgres.sql(f"ALTER SYSTEM SET {name} = '1h'")
    migration.postgres.crash()

    named = ["work_mem", "array_nulls"]
    advice = [f"Set {name}" for name in limits]
    migration.run("the report names what is not copied", ["--check"], False, *named, *advice)
    migration.run("the cut-over completes", ["--cut-over", "--skip-refused"], True, "is complete")
    queries = [
        f"SELECT {expression} FROM sample WHERE id = {n}" for expression in SAMPLE_EXPRESSIONS for n in range(1, 5)
    ]
    queries += [f"SHOW {name}" for name in [*SERVER_SETTINGS, *STORED_SETTINGS] if name not in named]
    queries += ["SELECT xml_is_well_formed('a')", "SELECT to_char(1234.5, 'L9G999D9')"]
    migration.check_same(f"{len(queries)} queries give the same output", queries)

    migration.postgres.sql("ALTER ROLE ALL RESET ALL; ALTER ROLE postgres RESET ALL")
    for name in [*SERVER_SETTINGS, *limits]:
        migration.postgres.sql(f"ALTER SYSTEM RESET {name}")
    migration.postgres.crash()


def login_trigger(migration):
    if int(migration.source("SHOW server_version_num")) < 170000:
        migration.checks.say("the source lacks login triggers, so they are not tried")
        return
    note = "CREATE OR REPLACE FUNCTION noted() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN IF {} THEN INSERT INTO public.visit VALUES (1); END IF; END$$"
    migration.source(
        f"CREATE TABLE visit (n int); {note.format('true')}; CREATE EVENT TRIGGER noted ON login EXECUTE FUNCTION noted()"
    )
    advice = ["A login event trigger (noted) writes", "DISABLE"]
    migration.run("a login trigger that writes is named", ["--cut-over", "--skip-refused"], False, *advice)
    migration.source(note.format("current_setting('transaction_read_only') = 'off'"))
    migration.run("one that spares read-only sessions passes", ["--check", "--skip-refused"], True)
    migration.source("DROP FUNCTION noted CASCADE; DROP TABLE visit")


def objects(migration, _):
    login_trigger(migration)
    migration.source(OBJECTS)
    remarks = ["keyless", "public.deferred", "public.child", "it is unlogged", "Large objects (1)", "a_view"]
    migration.run("the report names what is copied at the cut-over", ["--check"], True, *remarks)
    left = psql(
        migration.cluster, "postgres", "-c", "SELECT datname FROM pg_database UNION ALL SELECT rolname FROM pg_roles"
    )
    migration.checks.holds("the report leaves nothing behind", "objects" not in left and "migrate" not in left)
    migration.run("the cluster catches up", [], True, "has caught up")
    migration.source(OBJECT_WRITES)
    with (
        migration.load(["SELECT lo_put(4711, 1, float8send(random()))"], "--rate", "200", "-c", "1"),
        migration.started("--cut-over") as process,
    ):
        wait_for(
            "the command waits",
            PATIENCE_SECONDS,
            lambda: migration.log.read_text().count("following:") > 4 or process.poll() is not None,
        )
        migration.checks.holds("a written large object holds the cut-over back", process.poll() is None)
    migration.source("SELECT nextval('log_id_seq')")
    migration.run("the cut-over completes", ["--cut-over"], True, "tables are equal", "objects_reader NOLOGIN CREATEDB")
    migration.run("--abort makes the source writable", ["--abort"], True, "takes writes again")
    migration.check_result()
    migration.check_same("the other objects are equal", OBJECT_QUERIES)
    migration.run("another run is refused", ["--cut-over"], False, "writable since its cut-over")
    migration.run("a complete migration cannot be restarted", ["--restart"], False, "passed its cut-over")
    # This is the state after a kill just before the end.
    state = migration.target("SHOW flaredb_migrate.state").replace("complete", "verified")
    migration.target(f"ALTER DATABASE objects SET flaredb_migrate.state = '{state}'")
    migration.source("INSERT INTO keyless VALUES (9)")
    migration.run("a write after an interrupted cut-over is noticed", ["--cut-over"], False, "was written after")


def cron_jobs(migration):
    """The job's effect must reach the copy only through the subscription."""
    migration.postgres.sql("ALTER SYSTEM SET shared_preload_libraries = pg_cron")
    migration.postgres.crash()
    migration.postgres.sql("ALTER SYSTEM SET cron.database_name = extensions")
    migration.postgres.crash()
    migration.source("""
        CREATE EXTENSION pg_cron; CREATE TABLE tick (id uuid PRIMARY KEY);
        SELECT cron.schedule('* * * * *', 'INSERT INTO public.tick VALUES (gen_random_uuid())')""")
    migration.run("the report names the setting", ["--check"], True, "accepts the whole schema", "cron.database_name")
    psql(migration.cluster, "postgres", "-c", "ALTER SYSTEM SET cron.database_name = extensions")
    migration.run("the jobs are copied", [], True, "has caught up")
    migration.run("--abort cleans up", ["--abort"], True, "aborted")
    migration.checks.holds("no job stays active", migration.target("SELECT active FROM cron.job") == "f")
    migration.run("the jobs are copied again", ["--restart"], True, "has caught up")
    before = migration.source("SELECT count(*) FROM tick")
    wait_for(
        "the job fires", PATIENCE_SECONDS, lambda: migration.target(f"SELECT count(*) > {before} FROM tick") == "t"
    )


def long_keys(migration):
    migration.source("""
        CREATE TABLE page (url text COLLATE "C" PRIMARY KEY, title text);
        CREATE INDEX page_title ON page (lower(title)) WHERE url <> '';
        INSERT INTO page VALUES (repeat('x', 9000), 'a'), ('b', repeat('y', 9000)), ('', repeat('z', 40 << 20))""")
    findings = [
        "page_pkey of public.page has entries (1) of more",
        "page_title of public.page has entries (1) that may",
        "public.page has a value of 40.00 MiB",
    ]
    migration.run("long keys and values are reported", ["--check"], False, *findings)
    migration.source("DROP TABLE page")


def extensions(migration, options):
    available = migration.source("SELECT name FROM pg_available_extensions").splitlines()
    for name in {"pg_cron", "postgis"} - set(available):
        migration.checks.say(f"the source lacks {name}, so that is not tried")
    queries = ["TABLE place"]
    migration.source("CREATE TABLE place (id int PRIMARY KEY); INSERT INTO place VALUES (1)")
    long_keys(migration)
    has_spare_node = options.nodes >= 3
    if has_spare_node:
        migration.cluster.kill(2)
    if "postgis" in available:
        migration.source("""
            CREATE EXTENSION postgis; ALTER TABLE place ADD at geometry DEFAULT 'SRID=4326;POINT(1 2)';
            INSERT INTO spatial_ref_sys (srid) VALUES (990000)""")
        migration.run("an own reference system is refused", ["--check"], False, "rows (1)", "public.spatial_ref_sys")
        migration.source("DELETE FROM spatial_ref_sys WHERE srid = 990000")
    if "pg_cron" in available:
        cron_jobs(migration)
        queries += ["SELECT jobid, command, active FROM cron.job"]
    migration.run("the cut-over completes", ["--cut-over"], True, "tables are equal", "is complete")
    migration.check_same("the rows are equal", queries)
    migration.check_source_is_clean()
    if has_spare_node:
        migration.cluster.restart(2)


def mistakes(migration):
    migration.source("CREATE EXTENSION file_fdw")
    migration.run("there is nothing to abort yet", ["--abort"], False, "there is no migration")
    migration.run("a refused statement stops the migration", [], False, "file_fdw", "nothing was changed")
    migration.check_source_is_clean()
    migration.run("--skip-refused goes on", ["--skip-refused"], True, "has caught up")
    migration.source("ALTER TABLE account ADD note text; ALTER TABLE entry DROP CONSTRAINT entry_pkey")
    migration.run("DDL at the source is noticed", [], False, "schema has changed")
    migration.source("UPDATE entry SET amount = amount WHERE id = 1")
    migration.target("ALTER TABLE account ADD note text; ALTER TABLE entry DROP CONSTRAINT entry_pkey")
    migration.source("CREATE SEQUENCE ticket")
    migration.run("a missing sequence is named", ["--accept-schema-change"], False, "lacks the sequence public.ticket")
    migration.target("CREATE SEQUENCE ticket")
    migration.run("the same DDL in the cluster is accepted", ["--accept-schema-change"], True, "has caught up")
    migration.target("INSERT INTO account VALUES (0, 0)")
    migration.source("INSERT INTO account VALUES (0, 0, 'first')")
    migration.run("a conflict names its row", ["--cut-over"], False, "(id)=(0)")
    migration.target("DELETE FROM account WHERE id = 0; UPDATE account SET balance = 0.00 WHERE id = 7")
    migration.run("a difference stops the cut-over", ["--cut-over"], False, "these tables differ", "public.account")
    migration.run("--abort cleans up", ["--abort"], True, "aborted")
    migration.check_source_is_clean()
    migration.source("DROP EXTENSION file_fdw; ALTER TABLE entry ADD PRIMARY KEY (id)")


def failures(migration, options):
    migration.source("""
        CREATE TABLE account (id int PRIMARY KEY, balance numeric); INSERT INTO account SELECT n, 0 FROM generate_series(1, 2000) n;
        CREATE TABLE entry (id serial PRIMARY KEY, account int REFERENCES account, amount int); INSERT INTO entry (account) VALUES (1);
        CREATE TABLE trail (account int); ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO PUBLIC""")
    mistakes(migration)
    script = """\\set a random(1, 2000)
        BEGIN; UPDATE account SET balance = balance + 1 WHERE id = :a; INSERT INTO entry (account, amount) VALUES (:a, 1);
        UPDATE trail SET account = 0 WHERE account = :a; INSERT INTO trail VALUES (:a); COMMIT;"""
    chance = random.Random(options.seed)

    def killed_after(line, *flags):
        """Kills the command shortly after it has printed `line`. It may also succeed before that, but not fail."""
        with migration.started(*flags) as process:
            wait_for(
                line,
                PATIENCE_SECONDS,
                lambda: line in migration.log.read_text() or process.poll() is not None,
                every=0.005,
            )
            time.sleep(chance.uniform(0, 0.3))
            if process.poll():
                migration.ends("a run after a kill", process, True)

    with migration.load([script], "--rate", str(options.rate)):
        for line in ["", "is aborted", "", "Loading the roles", "Creating the slot"]:
            killed_after(line, "--restart")
        for line in ["", "Creating the slot", "copying", "following"]:
            killed_after(line)
        with migration.started("--cut-over") as process:
            wait_for(
                "the cluster follows",
                PATIENCE_SECONDS,
                lambda: "Waiting until" in migration.log.read_text() or process.poll(),
            )
            migration.cluster.kill(0)
            migration.cluster.restart(0)
            wait_for(
                "the command follows again",
                PATIENCE_SECONDS,
                lambda: migration.log.read_text().count("Waiting until") > 1 or process.poll(),
            )
            migration.checks.holds("the command outlasts the death of its node", process.poll() is None)
    for line in ["Cutting over", "Cutting over", "tables are equal", "tables are equal", ""]:
        killed_after(line, "--cut-over")
    migration.run("the migration completes after the kills", ["--cut-over"], True, "is complete")
    migration.check_same(
        "--restart grants nothing",
        [
            "SELECT relacl FROM pg_class WHERE relname = 'trail'",
            f"SELECT {without_maintain('defaclacl')} FROM pg_default_acl",
        ],
    )
    migration.check_result()


def compile_yen_locale(folder):
    """Gives the programs that start from now on the locale ja_JP.UTF-8, if the machine has its source."""
    if shutil.which("localedef") and pathlib.Path("/usr/share/i18n/locales/ja_JP").exists():
        subprocess.run(["localedef", "-i", "ja_JP", "-f", "UTF-8", folder / "ja_JP.UTF-8"], check=True)
        os.environ["LOCPATH"] = str(folder)


def main():
    parts = {part.__name__: part for part in (shop, objects, pauses, settings, extensions, failures)}
    parser = argparse.ArgumentParser(
        prog="./dev compat migrate", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("parts", nargs="*", default=list(parts))
    parser.add_argument("--orders", type=int, default=20_000, help="the size of the shop; at least 20,000")
    parser.add_argument("--rate", type=int, default=200, help="transactions a second at the source")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--seed", type=int, default=1, help="for the times of the kills")
    parser.add_argument("--postgres-bin", help="the folder of the source's programs (the system's PostgreSQL)")
    options, checks = parser.parse_args(), Checks()
    if unknown := set(options.parts) - set(parts):
        parser.error(f"there is no part {unknown.pop()}")
    with tempfile.TemporaryDirectory(prefix="flaredb-migrate-") as name:
        folder = pathlib.Path(name)
        folder.chmod(0o755)
        if "settings" in options.parts:
            compile_yen_locale(folder)
        postgres = Postgres(folder / "postgres", standbys=0)
        postgres.bin = options.postgres_bin or system_bin()
        with postgres, FlareDB(folder / "flaredb", pinned=False, count=options.nodes) as cluster:
            postgres.sql("ALTER SYSTEM SET wal_level = logical")
            postgres.crash()
            for part in options.parts:
                print(part, flush=True)
                parts[part](Migration(postgres, cluster, checks, part), options)
    checks.end()


if __name__ == "__main__":
    main()
