"""A subscription in FlareDB follows PostgreSQL or another FlareDB through each feature of logical replication.

    ./dev compat subscription [--publisher postgresql|postgresql-18|flaredb]
        [--subscriber flaredb|postgresql-18] [--only CASE]

The cases run at once, each in a database of its own. `--subscriber postgresql-18` shows that they are fair, and leaves
out those in which PostgreSQL loses data silently or lends rights.
"""

import argparse
import concurrent.futures
import contextlib
import pathlib
import shutil
import subprocess
import sys
import tempfile
import traceback

import psycopg

from tests.harness.checks import Checks, wait_for
from tests.harness.servers import FlareDB, Postgres, reference_bin, system_bin

PATIENCE_SECONDS = 90
CASES = []
# A value that PostgreSQL stores outside of its row, and so leaves out of an update that keeps it.
LONG = "(SELECT string_agg(md5(i::text), '') FROM generate_series(1, 400) i)"


class LogicalPostgres(Postgres):
    """PostgreSQL that can publish and subscribe. `version` is postgresql, for the system's, or postgresql-18."""

    def __init__(self, folder, version):
        super().__init__(folder, standbys=0)
        self.is_reference = version == "postgresql-18"
        self.bin = reference_bin() if self.is_reference else system_bin()

    def __enter__(self):
        super().__enter__()
        self.serve_tls()
        self.sql("ALTER SYSTEM SET wal_level = logical")
        self.sql("ALTER SYSTEM SET wal_retrieve_retry_interval = 200")
        if self.is_reference:
            self.sql("ALTER SYSTEM SET max_active_replication_origins = 40")
        for limit in (
            "max_wal_senders",
            "max_replication_slots",
            "max_logical_replication_workers",
            "max_worker_processes",
        ):
            self.sql(f"ALTER SYSTEM SET {limit} = 40")
        self.crash()
        return self

    def serve_tls(self):
        """Makes a certificate for 127.0.0.1, which is its own authority. It takes effect at the next start."""
        key, self.certificate = self.folder / "primary" / "server.key", self.folder / "primary" / "server.crt"
        command = [
            "openssl",
            "req",
            "-x509",
            "-newkey",
            "rsa:2048",
            "-nodes",
            "-keyout",
            key,
            "-out",
            self.certificate,
            "-subj",
            "/CN=publisher",
        ]
        extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE"]
        subprocess.run(command + extensions, check=True, capture_output=True)
        shutil.chown(key, self.folder.stat().st_uid)
        self.sql("ALTER SYSTEM SET ssl = on")


def rows(session, query):
    return session.execute(query).fetchall()


class Pair:
    """A database on the publisher and one on the subscriber, with a publication and a subscription that have their
    name.
    """

    def __init__(self, name, publisher, subscriber):
        self.name, self.publisher, self.is_flaredb = name, publisher, isinstance(subscriber, FlareDB)
        sessions = []
        for server in (publisher, subscriber):
            with psycopg.connect(host="127.0.0.1", port=server.sql_port(), user="postgres", autocommit=True) as session:
                session.execute(f"CREATE DATABASE {name}")
            sessions.append(
                psycopg.connect(host="127.0.0.1", port=server.sql_port(), user="postgres", dbname=name, autocommit=True)
            )
        self.source, self.target = sessions
        # No server listens on the first port.
        self.conninfo = f"host=127.0.0.1,127.0.0.1 port=1,{publisher.sql_port()} user=postgres dbname={name}"

    def both(self, statements):
        self.source.execute(statements)
        self.target.execute(statements)

    def subscribe(self, published="ALL TABLES", options=""):
        self.source.execute(f"CREATE PUBLICATION {self.name} FOR {published}")
        self.target.execute(
            f"CREATE SUBSCRIPTION {self.name} CONNECTION '{self.conninfo}' PUBLICATION {self.name} {options}"
        )

    def alter(self, action):
        self.target.execute(f"ALTER SUBSCRIPTION {self.name} {action}")

    def expect(self, query, expected):
        """Waits until a query on the subscriber has these rows."""
        try:
            wait_for(query, PATIENCE_SECONDS, lambda: rows(self.target, query) == expected)
        except SystemExit:
            state = rows(self.target, "TABLE flaredb.subscriptions") if self.is_flaredb else ""
            raise AssertionError(
                f"{query}: {str(rows(self.target, query))[:500]} instead of {str(expected)[:500]} {state}"
            ) from None

    def ready(self):
        self.expect("SELECT count(*) FROM pg_subscription_rel WHERE srsubstate <> 'r'", [(0,)])

    def same(self, *tables):
        """Waits until the tables have the publisher's rows. They are compared as text, so that 1.0 is not 1.00."""
        for table in tables:
            query = f'SELECT r::text FROM {table} r ORDER BY r::text COLLATE "C"'
            self.expect(query, rows(self.source, query))

    def failure(self, sqlstate):
        """Waits for an error, and returns its detail, its context and its LSN."""
        self.expect("SELECT error_code FROM flaredb.subscriptions", [(sqlstate,)])
        return rows(self.target, "SELECT error_detail, error_context, error_lsn FROM flaredb.subscriptions")[0]


def case(function):
    CASES.append(function)
    return function


def flaredb_case(function):
    """A case that needs FlareDB as the subscriber."""
    function.needs_flaredb = True
    return case(function)


@case
def changes(pair):
    pair.both("""CREATE TYPE mood AS ENUM ('sad', 'fine'); CREATE DOMAIN positive AS int CHECK (VALUE > 0);
        CREATE TABLE t (id int PRIMARY KEY, u int UNIQUE, long text, m mood[], p positive, n numeric, j jsonb, at timestamptz, i interval, b bytea);
        CREATE TABLE by_index (a int NOT NULL, b text); CREATE UNIQUE INDEX a ON by_index (a); ALTER TABLE by_index REPLICA IDENTITY USING INDEX a""")
    values = f"{LONG}, '{{sad,NULL}}', 1, 1.50, '{{\"a\": [1]}}', now(), '1 mon -2 days', '\\x00ff'"
    pair.source.execute(
        f"INSERT INTO t SELECT i, i, {values} FROM generate_series(1, 5) i; INSERT INTO by_index VALUES (1, E'a\\tb\\n\\\\')"
    )
    pair.subscribe(options="WITH (binary, streaming)")
    pair.ready()
    pair.source.execute(f"""INSERT INTO t SELECT i, i, {values} FROM generate_series(6, 9) i; UPDATE t SET id = 20 WHERE id = 6;
        UPDATE t SET u = -1 WHERE id = 1; UPDATE t SET u = 1 WHERE id = 2; UPDATE t SET u = 2 WHERE id = 1; DELETE FROM t WHERE id IN (3, 7);
        INSERT INTO t (id, u) VALUES (3, 7); INSERT INTO by_index VALUES (2, 'x'), (3, 'y'); UPDATE by_index SET a = a + 10;
        UPDATE by_index SET b = NULL WHERE a = 12; DELETE FROM by_index WHERE a = 13""")
    pair.same("t", "by_index")
    pair.source.execute(
        "INSERT INTO by_index VALUES (4); TRUNCATE by_index; INSERT INTO by_index VALUES (4), (5); UPDATE by_index SET b = 'z'"
    )
    pair.source.execute(
        "TRUNCATE t; INSERT INTO t (id) VALUES (1), (2); UPDATE t SET u = id; DELETE FROM t WHERE id = 1"
    )
    pair.same("t", "by_index")
    pair.target.execute(f"DROP SUBSCRIPTION {pair.name}")
    assert not rows(pair.source, "SELECT slot_name FROM pg_replication_slots WHERE database = current_database()")


@case
def large(pair):
    """The copy is a bulk load, and the transaction is larger than the subscriber's memory for changes."""
    pair.both(
        "CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE t (id int PRIMARY KEY, p int REFERENCES parent, v text)"
    )
    pair.source.execute("INSERT INTO parent VALUES (1); INSERT INTO t SELECT i, 1 FROM generate_series(1, 11000) i")
    pair.subscribe("TABLE t")
    pair.ready()
    pair.source.execute(
        "UPDATE t SET v = repeat('x', 1900) WHERE id <= 3000; DELETE FROM t WHERE id BETWEEN 2990 AND 3010"
    )
    pair.expect("SELECT count(*), sum(length(v)) FROM t", rows(pair.source, "SELECT count(*), sum(length(v)) FROM t"))


@case
def filters_and_local_columns(pair):
    pair.source.execute(
        "CREATE TABLE t (id int PRIMARY KEY, v int, secret text); INSERT INTO t VALUES (1, 1, 's'), (20, 20, 's')"
    )
    pair.target.execute("""CREATE DOMAIN tag AS text DEFAULT 'new';
        CREATE TABLE t (n serial, v bigint, id int PRIMARY KEY, twice bigint GENERATED ALWAYS AS (2 * v) STORED, d text DEFAULT 'd', g tag)""")
    pair.subscribe("TABLE t (id, v) WHERE (id < 10)")
    pair.ready()
    pair.target.execute("UPDATE t SET d = 'mine'")
    pair.source.execute(
        "UPDATE t SET v = 5; UPDATE t SET id = 2 WHERE id = 20; INSERT INTO t VALUES (3, 3), (30, 30); UPDATE t SET id = 40 WHERE id = 3"
    )
    pair.expect("SELECT n, id, twice, d, g FROM t ORDER BY id", [(1, 1, 10, "mine", "new"), (2, 2, 10, "d", "new")])


@case
def partitions(pair):
    pair.source.execute("""CREATE TABLE t (id int PRIMARY KEY, v text) PARTITION BY HASH (id);
        CREATE TABLE even PARTITION OF t FOR VALUES WITH (MODULUS 2, REMAINDER 0);
        CREATE TABLE odd PARTITION OF t FOR VALUES WITH (MODULUS 2, REMAINDER 1); INSERT INTO t SELECT i, 'a' FROM generate_series(1, 20) i""")
    pair.target.execute("""CREATE TABLE t (id int PRIMARY KEY, v text) PARTITION BY RANGE (id); CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (10);
        CREATE TABLE high (v text, id int NOT NULL); ALTER TABLE t ATTACH PARTITION high DEFAULT""")
    pair.subscribe("TABLE t WITH (publish_via_partition_root)")
    pair.ready()
    pair.source.execute("""UPDATE t SET id = id + 100 WHERE id < 8; UPDATE t SET v = 'b' WHERE id % 3 = 0;
        DELETE FROM t WHERE id IN (9, 19); INSERT INTO t VALUES (1)""")
    pair.same("t")
    pair.source.execute("TRUNCATE t; INSERT INTO t VALUES (1), (11)")
    pair.same("t")


@case
def triggers(pair):
    pair.both("CREATE TABLE t (id int PRIMARY KEY, v text)")
    pair.target.execute("""CREATE TABLE log (n serial, entry text);
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
            $$BEGIN INSERT INTO public.log (entry) VALUES (concat_ws(' ', TG_NAME, TG_OP, OLD.v, NEW.v)); RETURN NULL; END$$;
        CREATE FUNCTION shout() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN NEW.v = upper(NEW.v); RETURN CASE WHEN NEW.id > 0 THEN NEW END; END$$;
        CREATE TRIGGER ordinary AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION note();
        CREATE TRIGGER of_statement AFTER UPDATE ON t EXECUTE FUNCTION note(); ALTER TABLE t ENABLE ALWAYS TRIGGER of_statement;
        CREATE TRIGGER early BEFORE INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION shout(); ALTER TABLE t ENABLE ALWAYS TRIGGER early;
        CREATE TRIGGER late AFTER INSERT OR UPDATE OR DELETE ON t FOR EACH ROW EXECUTE FUNCTION note(); ALTER TABLE t ENABLE REPLICA TRIGGER late""")
    pair.source.execute("INSERT INTO t VALUES (1, 'copied')")
    pair.subscribe()
    pair.ready()
    pair.source.execute(
        "INSERT INTO t VALUES (2, 'a'), (-1, 'skipped'); UPDATE t SET v = 'b' WHERE id = 2; DELETE FROM t WHERE id = 1"
    )
    entries = ["late INSERT COPIED", "late INSERT A", "late UPDATE A B", "late DELETE COPIED"]
    pair.expect("SELECT entry FROM log ORDER BY n", [(entry,) for entry in entries])


@case
def refresh(pair):
    pair.both("CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (id int PRIMARY KEY)")
    pair.source.execute("INSERT INTO a VALUES (1); INSERT INTO b VALUES (1)")
    pair.subscribe("TABLE a", "WITH (copy_data = false)")
    pair.alter("DISABLE")
    pair.source.execute(f"ALTER PUBLICATION {pair.name} ADD TABLE b")
    pair.source.execute("INSERT INTO a VALUES (2); INSERT INTO b VALUES (2)")
    pair.alter("ENABLE")
    pair.alter("REFRESH PUBLICATION")
    pair.source.execute("INSERT INTO b VALUES (3)")
    pair.same("b")
    pair.expect("TABLE a", [(2,)])
    pair.source.execute(f"ALTER PUBLICATION {pair.name} DROP TABLE a")
    pair.alter("REFRESH PUBLICATION")
    pair.expect("SELECT srrelid::regclass::text, srsubstate FROM pg_subscription_rel", [("b", "r")])


@case
def object_names(pair):
    pair.both("""CREATE DOMAIN relation AS regclass; CREATE TYPE owned AS (what regclass, who regrole);
        CREATE TABLE t (id int PRIMARY KEY, plain regclass, domain relation, nested owned[])""")
    values = "'t', 't', ARRAY['(t,postgres)'::owned]"
    pair.source.execute(f"INSERT INTO t VALUES (1, {values})")
    pair.subscribe()
    pair.ready()
    pair.source.execute(f"INSERT INTO t VALUES (2, {values})")
    pair.same("t")


@flaredb_case
def full_identity(pair):
    pair.both("CREATE TABLE t (n numeric, i interval, j json); ALTER TABLE t REPLICA IDENTITY FULL")
    pair.source.execute(
        "INSERT INTO t VALUES (1.0, '1 mon', '{}'), (1.00, '30 days', '{}'), (2, NULL, NULL), (2, NULL, NULL)"
    )
    pair.subscribe()
    pair.ready()
    pair.source.execute("""DELETE FROM t WHERE n::text = '1.00'; UPDATE t SET n = 3 WHERE n = 2;
        UPDATE t SET j = '[ ]' WHERE n = 3; INSERT INTO t VALUES (3, NULL, '[ ]')""")
    pair.same("t")


@flaredb_case
def conflict(pair):
    pair.both("CREATE TABLE t (id int PRIMARY KEY, u int UNIQUE)")
    pair.subscribe(options="WITH (enabled = false, copy_data = false, disable_on_error)")
    pair.target.execute("INSERT INTO t VALUES (100, 3)")
    for statements in [
        "INSERT INTO t VALUES (1, 1)",
        "INSERT INTO t VALUES (2, 2)",
        "INSERT INTO t VALUES (3, 3); UPDATE t SET u = 9 WHERE id = 3",
    ]:
        pair.source.execute(statements)
    pair.source.execute("INSERT INTO t VALUES (4, 4); DELETE FROM t WHERE id = 3")
    pair.alter("ENABLE")
    detail, context, lsn = pair.failure("23505")
    assert (
        "(u)=(3)" in detail
        and 'message type "INSERT" for replication target relation "public.t"' in context
        and lsn in context
    ), (detail, context)
    pair.expect(
        "SELECT state, (SELECT array_agg(id ORDER BY id) FROM t) FROM flaredb.subscriptions",
        [("disabled", [1, 2, 100])],
    )
    pair.alter(f"SKIP (lsn = '{lsn}')")
    pair.alter("ENABLE")
    pair.expect("SELECT id FROM t ORDER BY id", [(1,), (2,), (4,), (100,)])
    pair.expect("SELECT state, missing_rows, error FROM flaredb.subscriptions", [("streaming", 1, None)])
    own = f"FROM pg_subscription JOIN pg_stat_subscription_stats USING (subname) WHERE subname = '{pair.name}'"
    pair.expect(f"SELECT subskiplsn::text, apply_error_count > 0 {own}", [("0/0", True)])


@flaredb_case
def conflict_in_the_copy(pair):
    pair.both("CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (id int PRIMARY KEY); INSERT INTO a VALUES (1)")
    pair.subscribe()
    assert "(id)=(1)" in pair.failure("23505")[0]
    pair.source.execute("INSERT INTO a VALUES (2); INSERT INTO b VALUES (1)")
    pair.same("b")
    pair.target.execute("DELETE FROM a")
    pair.alter("SET (streaming)")
    pair.same("a")


@flaredb_case
def missing_long_value(pair):
    """A row filter turns an update into an insert.

    PostgreSQL does not send its unchanged long value, which must not become NULL.
    """
    pair.both("CREATE TABLE t (id int PRIMARY KEY, long text)")
    pair.source.execute(f"INSERT INTO t VALUES (20, {LONG})")
    pair.subscribe("TABLE t WHERE (id < 10)")
    pair.ready()
    pair.source.execute("UPDATE t SET id = 1")
    if isinstance(pair.publisher, FlareDB):
        pair.same("t")
    else:
        assert "(id)=(1)" in pair.failure("55000")[0] and not rows(pair.target, "TABLE t")


@flaredb_case
def owner(pair):
    pair.both("CREATE TABLE t (id int PRIMARY KEY)")
    pair.subscribe(options="WITH (copy_data = false)")
    pair.target.execute(
        f"CREATE ROLE keeper SUPERUSER; ALTER SUBSCRIPTION {pair.name} OWNER TO keeper; ALTER ROLE keeper NOSUPERUSER"
    )
    pair.expect(
        "SELECT usename, backend_type FROM pg_stat_activity JOIN flaredb.subscriptions USING (pid)",
        [("keeper", "logical replication worker")],
    )
    pair.source.execute("INSERT INTO t VALUES (1)")
    pair.expect("SELECT error FROM flaredb.subscriptions", [('role "keeper" cannot SET ROLE to "postgres"',)])
    pair.alter("SET (run_as_owner)")
    pair.expect("SELECT error FROM flaredb.subscriptions", [("permission denied for table t",)])
    pair.target.execute(f"GRANT INSERT ON t TO keeper; ALTER SUBSCRIPTION {pair.name} ENABLE")
    pair.same("t")


def add_log(pair, *roles):
    """Creates roles, and the trigger function `note`, which logs its table, its operation and its role."""
    for role in roles:
        pair.target.execute(f"CREATE ROLE {role}")
    pair.target.execute("""CREATE TABLE log (entry text); GRANT ALL ON log TO PUBLIC;
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
            INSERT INTO public.log VALUES (concat_ws(' ', TG_TABLE_NAME, TG_OP, current_user)); RETURN coalesce(NEW, OLD);
        END$$""")


def always(table, definition, name="g"):
    """Returns the statements that create a trigger which also fires on a replica."""
    return f"CREATE {definition.format(name=name, table=table)}; ALTER TABLE {table} ENABLE ALWAYS TRIGGER {name}"


ROW_TRIGGER = "TRIGGER {name} BEFORE INSERT OR UPDATE OR DELETE ON {table} FOR EACH ROW EXECUTE FUNCTION note()"


def expect_log(pair, *entries):
    pair.expect('SELECT DISTINCT entry COLLATE "C" FROM log ORDER BY 1', [(entry,) for entry in sorted(entries)])


@case
def table_owner(pair):
    """All code of a table runs as its owner, until `run_as_owner` is set."""
    pair.both(
        "CREATE SCHEMA closed; CREATE TABLE t (id int PRIMARY KEY, v int); CREATE TABLE closed.u (id int PRIMARY KEY)"
    )
    add_log(pair, "plain")
    if not pair.is_flaredb:
        # Only PostgreSQL demands this of the owner.
        pair.target.execute("GRANT USAGE ON SCHEMA closed TO plain")
    pair.target.execute(f"""CREATE FUNCTION safe(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$BEGIN
            IF current_user <> 'plain' OR current_setting('search_path') <> '' THEN RAISE 'runs as %', current_user; END IF;
            RETURN $1;
        END$$;
        CREATE DOMAIN checked AS int CHECK (safe(VALUE) > 0);
        ALTER TABLE t OWNER TO plain; ALTER TABLE closed.u OWNER TO plain;
        ALTER TABLE t ALTER v TYPE checked, ADD CHECK (safe(id) > 0), ADD d int, ADD who name,
            ADD g int GENERATED ALWAYS AS (safe(v)) STORED;
        ALTER TABLE t ALTER d SET DEFAULT safe(7), ALTER who SET DEFAULT current_user; CREATE INDEX ON t (safe(id));
        {always("t", ROW_TRIGGER)}; {always("closed.u", ROW_TRIGGER)};
        {always("t", "TRIGGER {name} AFTER TRUNCATE ON {table} EXECUTE FUNCTION note()", "emptied")}""")
    pair.source.execute("INSERT INTO t VALUES (1, 1); INSERT INTO closed.u VALUES (1)")
    pair.subscribe()
    pair.ready()
    pair.source.execute("INSERT INTO t VALUES (2, 2), (3, 3); UPDATE t SET v = v + 1; DELETE FROM t WHERE id = 3")
    pair.expect("SELECT id, g, d, who FROM t ORDER BY id", [(1, 2, 7, "plain"), (2, 3, 7, "plain")])
    pair.source.execute("TRUNCATE t; UPDATE closed.u SET id = 2")
    entries = [f"t {operation} plain" for operation in ("INSERT", "UPDATE", "DELETE", "TRUNCATE")]
    entries += ["u INSERT plain", "u UPDATE plain"]
    expect_log(pair, *entries)

    own = f"FROM pg_subscription WHERE subname = '{pair.name}'"
    assert rows(pair.target, f"SELECT subrunasowner {own}") == [(False,)]
    pair.alter("SET (run_as_owner = true)")
    assert rows(pair.target, f"SELECT subrunasowner {own}") == [(True,)]
    pair.source.execute("DELETE FROM closed.u")
    expect_log(pair, *entries, "u DELETE postgres")


@case
def restricted_owner(pair):
    """A trigger runs the command in each new row. None raises its role, or reaches the trigger of another table."""
    pair.both("CREATE TABLE t (command text); CREATE TABLE other (id int)")
    add_log(pair, "climber")
    pair.target.execute(f"""CREATE FUNCTION obey() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
            EXECUTE NEW.command; RETURN NULL;
        EXCEPTION WHEN insufficient_privilege THEN RETURN NEW;
        END$$;
        ALTER TABLE t OWNER TO climber;
        {always("t", "TRIGGER {name} BEFORE INSERT ON {table} FOR EACH ROW EXECUTE FUNCTION obey()")};
        ALTER TABLE other ADD path text DEFAULT current_setting('search_path')""")
    refused = [
        "ALTER ROLE climber SUPERUSER",
        "CREATE TEMP TABLE log ()",
        "CREATE TEMP VIEW log AS SELECT",
        "DECLARE c CURSOR WITH HOLD FOR SELECT",
        "PREPARE p AS SELECT",
        "RESET ROLE",
        "RESET SESSION AUTHORIZATION",
        "SELECT set_config('role', 'postgres', false)",
    ]
    pair.subscribe(options="WITH (copy_data = false)")
    pair.source.execute("INSERT INTO t SELECT unnest(%s::text[])", [refused])
    for command in ("SET search_path = public", "RESET ALL"):
        pair.source.execute(f"INSERT INTO t VALUES ('{command}'); INSERT INTO other VALUES (1)")
        pair.source.execute("INSERT INTO other VALUES (2)")
    pair.expect("SELECT path, count(*) FROM other GROUP BY 1", [("", 4)])
    pair.expect('SELECT command FROM t ORDER BY command COLLATE "C"', [(command,) for command in refused])


@flaredb_case
def deferred_code(pair):
    """Deferred triggers and exclusion constraints run at the commit, and still as the table's owner."""
    pair.both("CREATE TABLE t (id int)")
    add_log(pair, "late")
    deferred = "CONSTRAINT TRIGGER {name} AFTER INSERT ON {table} INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION "
    pair.target.execute(f"""CREATE FUNCTION safe(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS
            $$BEGIN IF current_user <> 'late' THEN RAISE 'runs as %', current_user; END IF; RETURN $1; END$$;
        CREATE FUNCTION plant() RETURNS trigger LANGUAGE plpgsql AS
            $$BEGIN CREATE TEMP TABLE planted (); RAISE 'it is planted';
            EXCEPTION WHEN insufficient_privilege THEN RETURN NULL; END$$;
        ALTER TABLE t OWNER TO late, ADD EXCLUDE USING btree (safe(id) WITH =) INITIALLY DEFERRED;
        {always("t", deferred + "note()")}; {always("t", deferred + "plant()", "planting")}""")
    pair.source.execute("INSERT INTO t VALUES (1)")
    pair.subscribe()
    pair.ready()
    pair.source.execute("INSERT INTO t VALUES (2)")
    pair.expect("TABLE log", [("t INSERT late",)] * 2)


@case
def truncate_after_deferred_trigger(pair):
    """Only the subscriber has the trigger, so the publisher's transaction may truncate the table."""
    pair.both("CREATE TABLE t (id int PRIMARY KEY)")
    add_log(pair, "emptier")
    deferred = "CONSTRAINT TRIGGER {name} AFTER INSERT ON {table} INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION "
    pair.target.execute(f"ALTER TABLE t OWNER TO emptier; {always('t', deferred + 'note()')}")
    # PostgreSQL fires a deferred trigger only for an owner who may become the subscription's.
    pair.subscribe(options="WITH (copy_data = false)" if pair.is_flaredb else "WITH (copy_data = false, run_as_owner)")
    pair.source.execute("INSERT INTO t VALUES (1); TRUNCATE t; INSERT INTO t VALUES (2)")
    pair.expect("TABLE t", [(2,)])
    pair.expect("TABLE log", [("t INSERT emptier" if pair.is_flaredb else "t INSERT postgres",)] * 2)


@flaredb_case
def partition_owners(pair):
    """PostgreSQL would run the triggers of all partitions as the owner of the partitioned table."""
    pair.source.execute(r"""CREATE TABLE t (id int PRIMARY KEY, v text); CREATE TABLE leaf (id int PRIMARY KEY);
        INSERT INTO t VALUES (1, E'a\tb\n\\'), (11, NULL), (21, ''); INSERT INTO leaf VALUES (1)""")
    add_log(pair, "alice", "bob")
    pair.target.execute(f"""CREATE TABLE t (id int PRIMARY KEY, v text) PARTITION BY RANGE (id);
        CREATE TABLE a PARTITION OF t FOR VALUES FROM (0) TO (10); ALTER TABLE a OWNER TO alice;
        CREATE TABLE b (v text, id int NOT NULL); ALTER TABLE t ATTACH PARTITION b FOR VALUES FROM (10) TO (20);
        ALTER TABLE b OWNER TO bob; CREATE TABLE c PARTITION OF t DEFAULT;
        CREATE TABLE parent (id int PRIMARY KEY) PARTITION BY RANGE (id); ALTER TABLE parent OWNER TO alice;
        CREATE TABLE leaf PARTITION OF parent DEFAULT;
        {"; ".join(always(table, ROW_TRIGGER) for table in ("a", "b", "c", "leaf"))}""")
    pair.subscribe()
    pair.ready()
    pair.same("t")
    pair.source.execute(
        "UPDATE t SET v = 'x' WHERE id = 11; UPDATE t SET id = 12 WHERE id = 1; DELETE FROM t WHERE id = 21"
    )
    pair.same("t")
    of_partitions = ["a INSERT alice", "a DELETE alice", "b INSERT bob", "b UPDATE bob"]
    expect_log(pair, *of_partitions, "c INSERT postgres", "c DELETE postgres", "leaf INSERT alice")


@flaredb_case
def forced_row_security(pair):
    pair.both("CREATE TABLE t (id int PRIMARY KEY)")
    pair.target.execute("CREATE ROLE bound_owner; ALTER TABLE t OWNER TO bound_owner, ENABLE ROW LEVEL SECURITY")
    pair.source.execute("INSERT INTO t VALUES (1)")
    pair.subscribe()
    pair.same("t")
    pair.target.execute("ALTER TABLE t FORCE ROW LEVEL SECURITY")
    pair.source.execute("DELETE FROM t")
    pair.failure("0A000")
    pair.target.execute(f"ALTER ROLE bound_owner BYPASSRLS; ALTER SUBSCRIPTION {pair.name} ENABLE")
    pair.same("t")


@case
def equal_values(pair):
    """Without a key, a row is found by equal values if none has identical ones."""
    pair.both("""CREATE EXTENSION citext; CREATE TYPE mood AS ENUM ('sad'); CREATE DOMAIN feeling AS mood;
        CREATE TABLE t (n numeric, c citext, f feeling, a int[]); ALTER TABLE t REPLICA IDENTITY FULL""")
    pair.source.execute("INSERT INTO t VALUES (1.0, 'a', 'sad', NULL), (2.0, NULL, NULL, '{}')")
    pair.target.execute("INSERT INTO t VALUES (1.00, 'A', 'sad', NULL), (2.00, NULL, NULL, '{}')")
    pair.subscribe(options="WITH (copy_data = false)")
    pair.source.execute("DELETE FROM t WHERE n = 1; UPDATE t SET n = 3")
    pair.same("t")


@case
def duplicates_and_missing_rows(pair):
    """Identical rows, a hot row and a missing one in a table without a key, and unique values that change hands."""
    pair.both("""CREATE TABLE t (n int); ALTER TABLE t REPLICA IDENTITY FULL;
        INSERT INTO t SELECT i % 3 FROM generate_series(1, 900) i UNION ALL VALUES (100);
        CREATE TABLE seats (name text PRIMARY KEY, seat int UNIQUE); INSERT INTO seats VALUES ('a', 1), ('b', 2)""")
    pair.source.execute("INSERT INTO t VALUES (3)")
    pair.subscribe(options="WITH (copy_data = false)")
    pair.source.execute("""DO $$BEGIN FOR i IN 100..149 LOOP UPDATE t SET n = n + 1 WHERE n = i; END LOOP; END$$;
        UPDATE t SET n = 2 WHERE n = 1; DELETE FROM t WHERE n IN (0, 3); UPDATE seats SET seat = 0 WHERE name = 'a';
        UPDATE seats SET seat = 1 WHERE name = 'b'; UPDATE seats SET seat = 2 WHERE name = 'a';""")
    pair.same("t", "seats")


@case
def unusual_tables(pair):
    """Rules do not apply, identities are assigned, a domain may read a table, and only partitions may have a key."""
    pair.both("""CREATE EXTENSION citext; CREATE TABLE remote (id int PRIMARY KEY GENERATED ALWAYS AS IDENTITY, v int);
        CREATE TABLE nothing (); CREATE TABLE words (word citext PRIMARY KEY, v varchar(3))""")
    pair.source.execute("CREATE TABLE split (id int PRIMARY KEY, v int)")
    pair.target.execute("""CREATE RULE r AS ON INSERT TO remote DO INSTEAD NOTHING; ALTER TABLE remote ENABLE ALWAYS RULE r;
        CREATE TABLE allowed AS SELECT 1 AS v;
        CREATE FUNCTION is_allowed(int) RETURNS bool LANGUAGE sql AS 'SELECT $1 IN (TABLE public.allowed)';
        CREATE DOMAIN listed AS int CHECK (is_allowed(VALUE)); ALTER TABLE remote ALTER v TYPE listed;
        CREATE TABLE split (id int, v int) PARTITION BY RANGE (id); CREATE TABLE rest PARTITION OF split (PRIMARY KEY (id)) DEFAULT""")
    pair.subscribe(options="WITH (copy_data = false)")
    pair.source.execute("""INSERT INTO remote (v) VALUES (1), (1); UPDATE remote SET id = DEFAULT; INSERT INTO nothing DEFAULT VALUES;
        INSERT INTO words VALUES ('a', 'x'), ('b', 'y'); UPDATE words SET v = 'z';
        DELETE FROM words WHERE word = 'B'; INSERT INTO split VALUES (1), (2); UPDATE split SET v = id""")
    pair.same("remote", "nothing", "words", "split")


@case
def passwords(pair):
    """The publisher asks for SCRAM and for MD5."""
    pair.both("CREATE TABLE t (id int)")
    pair.source.execute(f"CREATE PUBLICATION {pair.name} FOR TABLE t")
    for method in ("scram-sha-256", "md5"):
        user = method[:3]
        pair.source.execute(
            f"SET password_encryption = '{method}'; CREATE ROLE {user} LOGIN REPLICATION PASSWORD 'right'"
        )
        create = f"CREATE SUBSCRIPTION {user} CONNECTION '{pair.conninfo} user={user} password=%s' PUBLICATION {pair.name} WITH (copy_data = false)"
        with contextlib.suppress(psycopg.errors.ConnectionFailure):
            pair.target.execute(create % "wrong")
            raise AssertionError("a wrong password was accepted")
        pair.target.execute(create % "right")
    pair.source.execute("INSERT INTO t VALUES (1)")
    pair.expect("TABLE t", [(1,), (1,)])


@case
def tls(pair):
    """A connection that cannot be verified is refused. FlareDB as the publisher has no certificate here."""
    pair.both("CREATE TABLE t (id int)")
    pair.source.execute(
        "SET password_encryption = 'scram-sha-256'; CREATE ROLE bound LOGIN SUPERUSER PASSWORD 'right'; INSERT INTO t VALUES (1)"
    )
    has_tls = isinstance(pair.publisher, LogicalPostgres)
    verified = (
        f"sslmode=verify-full sslrootcert={pair.publisher.certificate} channel_binding=require"
        if has_tls
        else "sslmode=require"
    )
    with contextlib.suppress(psycopg.errors.ConnectionFailure):
        pair.target.execute(
            f"CREATE SUBSCRIPTION s CONNECTION '{pair.conninfo} user=bound password=right {verified} host=localhost,localhost' PUBLICATION p"
        )
        raise AssertionError("an unverified server was accepted")
    if has_tls:
        pair.conninfo += f" user=bound password=right {verified}"
        pair.subscribe()
        pair.same("t")
        pair.source.execute("INSERT INTO t VALUES (2)")
        pair.same("t")


def ask_for_passwords(publisher):
    rules = "host all postgres all trust\nhost all all all md5\n"
    if isinstance(publisher, FlareDB):
        with psycopg.connect(host="127.0.0.1", port=publisher.sql_port(), user="postgres", autocommit=True) as session:
            session.execute(f"ALTER SYSTEM SET hba = '{rules}'")
    else:
        (publisher.folder / "primary" / "pg_hba.conf").write_text(rules)
        publisher.sql("SELECT pg_reload_conf()")


def server(kind, folder):
    return FlareDB(folder, pinned=False, count=1) if kind == "flaredb" else LogicalPostgres(folder, kind)


def run(function, publisher, subscriber):
    """Runs a case, and returns its failure as text."""
    try:
        pair = Pair(function.__name__, publisher, subscriber)
        with pair.source, pair.target:
            function(pair)
    except (AssertionError, psycopg.Error):
        return traceback.format_exc(limit=3)
    return ""


def main():
    parser = argparse.ArgumentParser(
        prog="./dev compat subscription", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--publisher", choices=("postgresql", "postgresql-18", "flaredb"), default="postgresql")
    parser.add_argument("--subscriber", choices=("flaredb", "postgresql-18"), default="flaredb")
    parser.add_argument(
        "--only", action="append", choices=[function.__name__ for function in CASES], help="may be repeated"
    )
    options, checks = parser.parse_args(), Checks()
    cases = [
        function for function in CASES if options.subscriber == "flaredb" or not hasattr(function, "needs_flaredb")
    ]
    cases = [function for function in cases if not options.only or function.__name__ in options.only]
    with tempfile.TemporaryDirectory(prefix="flaredb-subscription-") as name:
        folder = pathlib.Path(name)
        # PostgreSQL runs as another user than root.
        folder.chmod(0o755)
        with (
            server(options.publisher, folder / "publisher") as publisher,
            server(options.subscriber, folder / "subscriber") as subscriber,
        ):
            ask_for_passwords(publisher)
            with concurrent.futures.ThreadPoolExecutor(len(cases)) as pool:
                for function, failure in zip(
                    cases, pool.map(lambda function: run(function, publisher, subscriber), cases)
                ):
                    checks.holds(function.__name__, not failure, failure)
        for log in sorted(folder.glob("*/*.log")) if checks.missed else []:
            print(f"  {log.relative_to(folder)}: {log.read_text(errors='replace')[-3000:]}", file=sys.stderr)
    checks.end()


if __name__ == "__main__":
    main()
