"""A subscription in FlareDB follows PostgreSQL or another FlareDB through each feature of logical replication.

    ./dev compat subscription [--publisher postgresql|postgresql-18|flaredb] [--subscriber flaredb|postgresql]
        [--only CASE]

The cases run at once, each in a database of its own. `--subscriber postgresql` shows that they are fair, and leaves out
those in which PostgreSQL loses data silently.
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
        self.bin = system_bin() if version == "postgresql" else reference_bin()

    def __enter__(self):
        super().__enter__()
        self.serve_tls()
        self.sql("ALTER SYSTEM SET wal_level = logical")
        self.sql("ALTER SYSTEM SET wal_retrieve_retry_interval = 200")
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
    pair.failure("42501")
    pair.target.execute(f"GRANT INSERT ON t TO keeper; ALTER SUBSCRIPTION {pair.name} ENABLE")
    pair.same("t")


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
    parser.add_argument("--subscriber", choices=("flaredb", "postgresql"), default="flaredb")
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
