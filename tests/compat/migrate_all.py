"""`flaredb migrate --all` moves a FlareDB cluster with each kind of object in use, under a writer.

    ./dev compat migrate-all [--old BINARY] [--founded-at VERSION]

The source runs on `--old`, by default on this build. Both clusters have TLS and passwords. pg_dump must give the same
text for each database on both sides, and what no dump has is compared by queries and by calls of the KV service.
"""

import argparse
import pathlib
import re
import subprocess
import tempfile

from tests.faults.together import grpc
from tests.harness.checks import Checks, in_background, wait_for
from tests.harness.servers import SecuredFlareDB, reference_bin

PATIENCE_SECONDS = 900
DATABASES = ["postgres", "shop", "Other one"]

CLUSTER = """
CREATE ROLE staff; CREATE ROLE app LOGIN PASSWORD 'pencil' CONNECTION LIMIT 50 IN ROLE staff; CREATE ROLE banned LOGIN PASSWORD 'pencil';
COMMENT ON ROLE app IS 'the shop'; ALTER ROLE app SET lock_timeout = '5s'; ALTER ROLE ALL SET app.region = north;
CREATE DATABASE shop OWNER app; CREATE DATABASE "Other one" TEMPLATE template0 LOCALE 'en_US.UTF-8';
ALTER DATABASE shop SET search_path = sales, public; ALTER ROLE app IN DATABASE shop SET DateStyle = German;
REVOKE TEMPORARY ON DATABASE shop FROM PUBLIC;
ALTER SYSTEM SET TimeZone = 'Asia/Tokyo'; ALTER SYSTEM SET log_min_duration_statement = '9s'; ALTER SYSTEM SET cron.timezone = 'Europe/Vienna';
ALTER SYSTEM SET flaredb.max_slot_keep_time = '2d'; ALTER SYSTEM SET constraints = 'region=eu'; ALTER SYSTEM SET leader_preference = 'zone=z0';
GRANT SELECT, UPDATE ON NAMESPACE strong TO app; GRANT SELECT ON NAMESPACE eventual TO PUBLIC; GRANT UPDATE ON NAMESPACE "not.yet" TO staff;
ALTER SYSTEM SET hba = '
  host all banned all reject
  hostssl shop,"Other one" +staff 127.0.0.0/8 scram-sha-256
  hostssl all nobody 10.0.0.0/8 scram-sha-256 clientcert=verify-ca
  hostssl all postgres all scram-sha-256';
CREATE EXTENSION pg_cron; SELECT cron.schedule('yearly', '0 0 29 2 *', 'SELECT 1');
"""
SHOP = """
CREATE SCHEMA sales AUTHORIZATION app;
CREATE EXTENSION citext SCHEMA public; CREATE EXTENSION hstore SCHEMA public; CREATE EXTENSION ltree SCHEMA public; CREATE EXTENSION pg_trgm SCHEMA public;
CREATE EXTENSION vector SCHEMA public; CREATE EXTENSION postgis SCHEMA public; CREATE EXTENSION btree_gist SCHEMA public; CREATE EXTENSION cube SCHEMA public;
CREATE TYPE mood AS ENUM ('sad', 'glad'); CREATE TYPE pair AS (a int, b text); CREATE DOMAIN positive AS int CHECK (VALUE > 0);
CREATE TYPE span AS RANGE (subtype = float8); CREATE COLLATION blind (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
CREATE SEQUENCE ticket START 100; SELECT nextval('ticket');
CREATE TABLE customer (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, mail citext UNIQUE, name text COLLATE blind, mood mood, pair pair, n positive,
    span span, tags hstore, path ltree, doc jsonb, words tsvector, embedding vector(3), place geometry, box cube, price money, photo bytea,
    twice int GENERATED ALWAYS AS (2 * n) STORED) WITH (replicas = 3, leader_preference = 'zone=z1');
INSERT INTO customer (mail, name, mood, pair, n, span, tags, path, doc, words, embedding, place, box, price, photo)
    SELECT 'A' || i, 'Zoë ' || i, 'glad', (i, 'x')::pair, i, span(0, i), hstore('k', i::text), 'a.b', jsonb_build_object('i', i), to_tsvector('added cats'),
           ARRAY[i, 1, 2]::vector, ST_MakePoint(i, 2), cube(i), i, convert_to(repeat('p', 200 * i), 'UTF8') FROM generate_series(1, 100) i;
CREATE INDEX ON customer USING gin (doc); CREATE INDEX ON customer USING hnsw (embedding vector_l2_ops); CREATE INDEX ON customer USING gist (place);
CREATE INDEX ON customer (lower(mail::text)) WHERE n > 5; CREATE STATISTICS related ON n, mood FROM customer; COMMENT ON TABLE customer IS 'people';
CREATE TABLE sale (id serial PRIMARY KEY, customer int REFERENCES customer, at timestamptz DEFAULT now());
CREATE INDEX ON sale (at) WITH (hash_shards = 4); ALTER TABLE sale SPLIT AT VALUES (50);
CREATE TABLE trail (sale int); CREATE UNLOGGED TABLE cache (k int PRIMARY KEY); INSERT INTO cache VALUES (1);
CREATE FUNCTION noted() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO sales.trail VALUES (NEW.id); RETURN NULL; END';
CREATE TRIGGER noted AFTER INSERT ON sale FOR EACH ROW EXECUTE FUNCTION noted();
CREATE TABLE event (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE early PARTITION OF event FOR VALUES FROM (0) TO (9);
CREATE TABLE late PARTITION OF event DEFAULT; INSERT INTO event VALUES (1), (20);
CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE child (n int) INHERITS (parent); INSERT INTO child VALUES (1, -1);
ALTER TABLE child ADD CHECK (n > 0) NOT VALID;
CREATE TABLE booking (room int, during int4range, EXCLUDE USING gist (room WITH =, during WITH &&)); INSERT INTO booking VALUES (1, '[1,3)');
CREATE TABLE visit (id int PRIMARY KEY, expires timestamptz) WITH (ttl_expiration_expression = 'expires', ttl_job_interval = '1s');
INSERT INTO visit VALUES (1, '2999-01-01');
CREATE TABLE secret (owner name PRIMARY KEY); INSERT INTO secret VALUES ('app'), ('other'); GRANT SELECT (owner) ON secret TO staff;
ALTER TABLE secret ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; CREATE POLICY own ON secret USING (owner = current_user);
CREATE VIEW glad AS SELECT id FROM customer WHERE mood = 'glad'; CREATE RULE never AS ON DELETE TO glad DO INSTEAD NOTHING;
CREATE MATERIALIZED VIEW total AS SELECT sum(n) FROM customer; CREATE PROCEDURE nothing() BEGIN ATOMIC SELECT 1; END;
CREATE AGGREGATE product(int) (sfunc = int4mul, stype = int); CREATE OPERATOR === (leftarg = int, rightarg = int, function = int4eq);
CREATE FUNCTION score(mood) RETURNS int IMMUTABLE RETURN 1; CREATE CAST (mood AS int) WITH FUNCTION score(mood);
CREATE TEXT SEARCH CONFIGURATION plain (COPY = simple); ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO staff;
CREATE FUNCTION ignored() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'; CREATE EVENT TRIGGER ignored ON sql_drop EXECUTE FUNCTION ignored();
SELECT lo_from_bytea(4711, 'photo'); GRANT SELECT ON LARGE OBJECT 4711 TO app; CREATE PUBLICATION feed FOR TABLE sale;
CREATE SUBSCRIPTION partner CONNECTION 'host=127.0.0.1 port=1' PUBLICATION goods WITH (connect = false, slot_name = NONE);
"""
OTHER = "CREATE TABLE person (name text PRIMARY KEY); INSERT INTO person VALUES ('Zoe'), ('adam')"

CLUSTER_QUERIES = [
    "SELECT rolname, rolcanlogin, rolconnlimit, rolpassword, shobj_description(oid, 'pg_authid') FROM pg_authid WHERE rolname !~ '^p'",
    "SELECT roleid::regrole, member::regrole FROM pg_auth_members WHERE member::regrole::text !~ '^pg_'",
    "SELECT datname, datdba::regrole, datcollate, (SELECT array_agg(a::text ORDER BY a::text) FROM unnest(datacl) a) FROM pg_database",
    "SELECT datname, setrole::regrole, setting FROM pg_db_role_setting LEFT JOIN pg_database d ON d.oid = setdatabase,"
    " unnest(setconfig) setting WHERE setting !~ '^flaredb_migrate'",
    "SELECT name, current_setting(name, true) FROM pg_file_settings",
    "SELECT type, database, user_name, address, netmask, auth_method, options FROM pg_hba_file_rules",
    "TABLE flaredb.namespace_grants",
    "SELECT replicas, constraints, leader_preference FROM flaredb.placement WHERE scope = 'cluster'",
    "SELECT jobname, schedule, command, database, active FROM cron.job",
]
# What PostGIS itself adds to a dump, except in the builds in which `spatial_ref_sys` is a view.
EMPTY_REFERENCE_SYSTEMS = (
    r"COPY public\.spatial_ref_sys .*\n\\\.\n|GRANT SELECT ON TABLE public\.spatial_ref_sys TO PUBLIC;\n"
)
# Enough for several pages of a listing, and for several requests that write.
PAIRS = {b"\0\xff": b"", b"plain": b"value", **{b"large%d" % n: bytes([n]) * (1 << 20) for n in range(9)}}


class Cluster(SecuredFlareDB):
    def node_flags(self, n):
        return ["--labels", f"region=eu,zone=z{n}"]

    def conninfo(self, database="postgres"):
        login = f"password={self.login['PGPASSWORD']} sslmode=verify-full sslrootcert={self.certs / 'ca.crt'}"
        return f"host=127.0.0.1 port={self.sql_port()} user=postgres {login} dbname='{database}'"

    def attempt(self, database, sql, login=""):
        command = [reference_bin() / "psql", "-XAtq", "-v", "ON_ERROR_STOP=1", f"{self.conninfo(database)} {login}"]
        return subprocess.run(command, input=sql, capture_output=True, text=True)

    def query(self, database, sql, login=""):
        done = self.attempt(database, sql, login)
        if done.returncode != 0:
            raise SystemExit(f"{self.name}: {done.stderr[-2000:]}")
        return done.stdout.strip()

    def dump(self, database):
        """The lines of a dump, sorted because the order of rows and of some objects is not fixed."""
        command = [reference_bin() / "pg_dump", "--restrict-key=same", self.conninfo(database)]
        text = re.sub(EMPTY_REFERENCE_SYSTEMS, "", subprocess.check_output(command, text=True))
        return sorted(line for line in text.splitlines() if line and line[:2] != "--")

    def kv(self, method, request):
        identity = ["--cert", self.certs / "node.crt", "--key", self.certs / "node.key"]
        return grpc.call(self, self.grpc[0], f"flaredb.v1.PublicKv/{method}", request, *identity)[1]


def migrate(checks, name, source, target, flag, succeeds, words):
    command = [
        target.binary,
        "migrate",
        "--all",
        flag,
        "--pg-dump",
        reference_bin() / "pg_dump",
        "--from",
        source.conninfo(),
    ]
    command += ["--to", re.sub(r" dbname=.*", "", target.conninfo())]
    command += ["--from-certs-dir", source.certs, "--to-certs-dir", target.certs]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=PATIENCE_SECONDS)

    output = done.stdout + done.stderr
    held = (done.returncode == 0) == succeeds and words in output
    checks.holds(name, held, "" if held else output[-5000:])
    if not held:
        checks.end()


def upgrade(checks, source, target):
    """Takes a source that was founded at an earlier cluster version to the newest of its build."""
    source.query(
        "postgres", "CREATE TABLE ancient (id int PRIMARY KEY, system_user text); INSERT INTO ancient VALUES (1, 'a')"
    )
    source.flags = []
    source.kill(*range(source.count))
    source.restart(*range(source.count))
    source.wait_for_all_nodes()

    migrate(
        checks, "a source before version 4 is told to finalize", source, target, "--check", False, "finalize-upgrade"
    )
    wait_for("the upgrade", PATIENCE_SECONDS, lambda: source.ask(0, "cluster", "finalize-upgrade")[0] is not None)
    wait_for("the dialect", PATIENCE_SECONDS, lambda: source.query("postgres", "SHOW server_version").startswith("18"))


def fill(source):
    for database, script in zip(DATABASES, [CLUSTER, SHOP, OTHER], strict=True):
        source.query(database, script)
    for namespace, mode in grpc.MODES.items():
        source.kv("CreateNamespace", {1: {1: namespace, 2: mode}})
        for key, value in PAIRS.items():
            source.kv("Write", {1: namespace, 2: {1: key, 2: value}})


def compare(checks, source, target):
    for database in DATABASES:
        dumps = [cluster.dump(database) for cluster in (source, target)]
        different = sorted(set(dumps[0]) ^ set(dumps[1]))
        checks.holds(f"the dumps of {database} are equal", dumps[0] == dumps[1], "\n".join(different)[:3000])

    for query in CLUSTER_QUERIES:
        rows = [sorted(cluster.query("postgres", query).splitlines()) for cluster in (source, target)]
        is_equal = rows[0] == rows[1] != []
        checks.holds(query.split(" FROM ")[-1][:60], is_equal, "" if is_equal else rows)

    checks.holds("the namespaces have their modes", source.kv("ListNamespaces", {}) == target.kv("ListNamespaces", {}))
    reads = [(target.kv("Read", {1: name, 2: key}), key, value) for name in grpc.MODES for key, value in PAIRS.items()]
    checks.holds(
        "all keys have their values", all(key in answer and answer.endswith(value) for answer, key, value in reads)
    )


def use(checks, target):
    seen = target.query("shop", "SELECT owner, timestamptz '2026-03-04 20:00Z' FROM secret", "user=app password=pencil")
    checks.holds(
        "the application logs in, and has its settings and policies", seen == "app|05.03.2026 05:00:00 JST", seen
    )
    refusal = target.attempt("shop", "SELECT", "user=banned password=pencil").stderr
    checks.holds("the login rules apply", "rejects connection" in refusal)
    checks.holds("text keeps its order", target.query("Other one", "TABLE person ORDER BY 1") == "adam\nZoe")

    target.query("shop", "INSERT INTO visit VALUES (2, '2000-01-01')")
    wait_for("TTL deletes a row", PATIENCE_SECONDS, lambda: target.query("shop", "SELECT count(*) FROM visit") == "1")


def main():
    parser = argparse.ArgumentParser(
        prog="./dev compat migrate-all", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--old", help="the binary of the source (this build)")
    parser.add_argument(
        "--founded-at", type=int, help="a cluster version from 1 to 3, at which --old founds the source"
    )
    options, checks = parser.parse_args(), Checks()
    if options.founded_at and not options.old:
        parser.error("--founded-at needs --old, with a build from before release 0.2")

    flags = ["--cluster-versions", f"1-{options.founded_at}"] if options.founded_at else []
    with (
        tempfile.TemporaryDirectory(prefix="flaredb-migrate-all-") as folder,
        Cluster(pathlib.Path(folder, "old"), flags, pinned=False, name="source", binary=options.old) as source,
        Cluster(pathlib.Path(folder, "new"), pinned=False, name="target") as target,
    ):
        if options.founded_at:
            upgrade(checks, source, target)
        fill(source)
        migrate(checks, "the report accepts the cluster", source, target, "--check", True, "accepts the whole schema")

        sale = "INSERT INTO sale (customer) VALUES (1)"
        with in_background(lambda: source.query("shop", sale), every=0.2):
            migrate(checks, "the cluster catches up", source, target, "--quiet-period=1s", True, "has caught up")
        migrate(checks, "the cut-over completes", source, target, "--cut-over", True, "is complete")
        refusal = source.attempt("shop", f"BEGIN READ WRITE; {sale}").stderr
        checks.holds("the source is read-only", "has made this database read-only" in refusal)

        migrate(checks, "--abort makes the source writable", source, target, "--abort", True, "takes writes again")
        compare(checks, source, target)
        use(checks, target)

        target.kv("Write", {1: "strong", 2: {1: "plain", 2: "newer"}})
        migrate(checks, "another run is refused", source, target, "--cut-over", False, "writable since its cut-over")
        checks.holds("and overwrites nothing", target.kv("Read", {1: "strong", 2: "plain"}).endswith(b"newer"))
    checks.end()


if __name__ == "__main__":
    main()
