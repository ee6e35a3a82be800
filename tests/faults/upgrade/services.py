"""The features that run in the background, or keep their state outside of a database's tables.

Each has the methods of a `Feature`. `verify` checks the work of all uses so far, and changes nothing that a use needs.
"""

import secrets
import subprocess

import psycopg

from tests.faults.together.grpc import MODES, encode, field
from tests.faults.together.patience import Fault, Setback, insist, require, until
from tests.faults.together.slot import INSERT_HEAD
from tests.faults.upgrade.cluster import NODES
from tests.faults.upgrade.stage import DATABASE


class Service:
    def set_up(self, stage):
        pass

    def use(self, stage):
        pass

    def finish(self, stage):
        """Ends, in the finalized cluster, what the old build has left open."""


class Logins(Service):
    def set_up(self, stage):
        stage.write("SET password_encryption = md5; CREATE ROLE legacy LOGIN PASSWORD 'old'")
        stage.write("ALTER ROLE alice SET app.tenant = 'seven'")
        stage.write("ALTER SYSTEM SET ident = 'people /^(.*)@example\\.com$ \\1'")

    def use(self, stage):
        stage.write(f"CREATE ROLE clerk_{stage.uses} LOGIN PASSWORD 'secret' IN ROLE staff")

    def verify(self, stage):
        stage.expect("SHOW app.tenant", "seven", user="alice", password="wonderland")
        stage.expect("SELECT current_user", "legacy", user="legacy", password="old")
        stage.expect("SELECT pg_has_role('staff', 'USAGE')", True, user=f"clerk_{stage.uses}", password="secret")
        stage.expect("SELECT map_name FROM pg_ident_file_mappings", "people")

        self.expect_refusal(stage, DATABASE, "wrong", "password authentication failed")
        self.expect_refusal(stage, "postgres", "wonderland", "reject")

    def expect_refusal(self, stage, database, password, reason):
        try:
            stage.cluster.connect(stage.reader, database, "alice", password=password).close()
        except psycopg.OperationalError as error:
            require(reason in str(error), f"the login is refused with {error}")
        else:
            raise Fault(f"alice logs in to {database} with the password {password}")


class Settings(Service):
    def set_up(self, stage):
        stage.write("ALTER SYSTEM SET flaredb.gc_retention = '2h'")
        stage.write("ALTER SYSTEM SET flaredb.max_slot_keep_time = '3d'")

    def use(self, stage):
        stage.write(f"ALTER SYSTEM SET lock_timeout = '{100 + stage.uses}s'")

    def verify(self, stage):
        stage.expect("SHOW lock_timeout", f"{100 + stage.uses}s")
        stage.expect("SHOW flaredb.gc_retention", "2h")
        stage.expect("SHOW flaredb.max_slot_keep_time", "3d")


class Databases(Service):
    """Databases with a locale, one of which relays its sessions."""

    LOCALES = {"english": "LOCALE 'en_US.UTF-8'", "turkish": "LOCALE_PROVIDER icu ICU_LOCALE 'tr'"}

    def set_up(self, stage):
        for database, locale in self.LOCALES.items():
            stage.write(f"CREATE DATABASE {database} TEMPLATE template0 {locale}")
            stage.write("CREATE TABLE word (use int, word text, PRIMARY KEY (word, use))", database)
            stage.write("CREATE INDEX ON word USING gin (to_tsvector('simple', word))", database)
        stage.write("ALTER DATABASE english SET flaredb.session_relay = on")

    def use(self, stage):
        for database in self.LOCALES:
            stage.write(f"INSERT INTO word VALUES ({stage.uses}, 'apple'), ({stage.uses}, 'ISPARTA')", database)

    def verify(self, stage):
        search = "to_tsvector('simple', word) @@ to_tsquery('simple', 'ISPARTA')"
        for database in self.LOCALES:
            stage.expect("SELECT count(*) FROM word WHERE word < 'B'", stage.uses, database)
            stage.expect(f"SET enable_seqscan = off; SELECT count(*) FROM word WHERE {search}", stage.uses, database)


class Quotas(Service):
    def set_up(self, stage):
        stage.write("CREATE DATABASE trial")
        stage.write("CREATE TABLE filler AS SELECT md5(i::text) FROM generate_series(1, 2000) AS i", "trial")
        stage.write("ALTER DATABASE trial SET flaredb.cpu_weight = 300")
        stage.write("ALTER DATABASE trial SET flaredb.memory_limit = '256MB'")
        stage.write("ALTER DATABASE trial SET flaredb.max_database_size = '1kB'")

    def verify(self, stage):
        def is_full():
            try:
                stage.read("BEGIN; INSERT INTO filler VALUES ('more'); ROLLBACK", "trial")
            except psycopg.errors.DiskFull:
                return True

        # A node that has just started measures the database first.
        until("the full database refuses a row", is_full)
        limits = "SELECT DISTINCT cpu_weight || ' ' || memory_limit FROM flaredb.usage WHERE database_name = 'trial'"
        stage.await_value(limits, f"300 {256 << 20}", "trial")


class Placement(Service):
    def set_up(self, stage):
        policy = "replicas = 3, constraints = 'zone=a,zone=b,zone=c', leader_preference = 'zone=b'"
        stage.write(f"CREATE TABLE live.placed (id int PRIMARY KEY) WITH ({policy})")
        stage.write("ALTER TABLE live.placed SPLIT AT VALUES (100)")

    def use(self, stage):
        stage.write(f"INSERT INTO live.placed VALUES ({stage.uses}), ({stage.uses + 100})")

    def verify(self, stage):
        stage.expect("SELECT count(*) FROM live.placed", 2 * stage.uses)
        leaders = """
            SELECT string_agg(DISTINCT address, ',') FROM flaredb.regions JOIN flaredb.stores ON store_id = leader_store
            WHERE leader_preference = 'zone=b'"""
        stage.await_value(leaders, f"127.0.0.1:{stage.cluster.grpc[1]}")


class Advice(Service):
    QUERY = "SELECT zip FROM measured WHERE id = 7"

    def set_up(self, stage):
        stage.write("CREATE EXTENSION pg_stash_advice; CREATE EXTENSION pg_stat_statements")
        require("Seq Scan" not in self.plan(stage), "the statement needs no advice")

        query_id = self.plan(stage).split("Query Identifier: ")[1].split()[0]
        stage.write("SELECT pg_create_advice_stash('fixes')")
        stage.write(f"SELECT pg_set_stashed_advice('fixes', {query_id}, 'SEQ_SCAN(measured)')")
        stage.write("ALTER SYSTEM SET pg_stash_advice.stash_name = 'fixes'")

    def plan(self, stage):
        lines = stage.rows(stage.reader, f"SET compute_query_id = on; EXPLAIN (VERBOSE) {self.QUERY}")
        return "\n".join(line for (line,) in lines)

    def verify(self, stage):
        plan = self.plan(stage)
        require("Seq Scan" in plan, f"the plan ignores the advice: {plan}")

        stage.expect(self.QUERY, 7)
        stage.await_value("SELECT count(*) > 0 FROM pg_stat_statements WHERE query LIKE 'SELECT zip FROM%'", True)


class Audit(Service):
    def set_up(self, stage):
        stage.write("ALTER SYSTEM SET pgaudit.log = 'role'")

    def verify(self, stage):
        marker = f"audited_{secrets.token_hex(4)}"
        stage.read(f"CREATE ROLE {marker}; DROP ROLE {marker}")
        until("the audit log has the statement", lambda: marker in stage.cluster.audit_log(stage.reader).read_text())


class Expiry(Service):
    def set_up(self, stage):
        parameters = "ttl_expiration_expression = 'expires', ttl_job_interval = '2s'"
        stage.write(f"CREATE TABLE live.visit (id int PRIMARY KEY, expires timestamptz) WITH ({parameters})")

    def use(self, stage):
        stage.write(
            f"INSERT INTO live.visit VALUES ({stage.uses}, now() + '1 day'), (-{stage.uses}, now() - interval '1 day')"
        )

    def verify(self, stage):
        stage.await_value("SELECT count(*) FROM live.visit WHERE id < 0", 0)
        stage.expect("SELECT count(*) FROM live.visit", stage.uses)


class Cron(Service):
    def set_up(self, stage):
        stage.write("ALTER SYSTEM SET cron.log_statement = off")
        stage.write(f"ALTER SYSTEM SET cron.database_name = '{DATABASE}'")
        stage.write("CREATE EXTENSION pg_cron; CREATE TABLE live.chore (id int PRIMARY KEY, runs int DEFAULT 0)")
        stage.write("SELECT cron.schedule('chores', '3 seconds', 'UPDATE live.chore SET runs = 1 WHERE runs = 0')")

    def use(self, stage):
        stage.write(f"INSERT INTO live.chore VALUES ({stage.uses})")

    def verify(self, stage):
        stage.await_value("SELECT sum(runs) FROM live.chore", stage.uses)


class Replication(Service):
    """Another database subscribes to the rows of the uses and to the writer's. A second slot is never advanced."""

    TABLE = "CREATE TABLE live.news (id int PRIMARY KEY, body text)"

    def set_up(self, stage):
        stage.write(f"{self.TABLE}; CREATE PUBLICATION news FOR TABLE live.news WHERE (id > 0)")
        stage.write("CREATE PUBLICATION writes FOR TABLE live.writes")
        for slot in ["mirror", "unread"]:
            stage.write(f"SELECT pg_create_logical_replication_slot('{slot}', 'pgoutput')")

        ports = ",".join(map(str, stage.cluster.sql))
        source = f"host={','.join(['127.0.0.1'] * NODES)} port={ports} dbname={DATABASE} user=postgres"
        source += " sslmode=require" if stage.cluster.certs else " sslmode=disable"
        stage.write("CREATE DATABASE mirror")
        stage.write(f"CREATE SCHEMA live; {self.TABLE}; CREATE TABLE live.writes (id bigint PRIMARY KEY)", "mirror")
        subscribe = (
            f"CREATE SUBSCRIPTION mirror CONNECTION '{source}' PUBLICATION news, writes WITH (create_slot = false)"
        )
        stage.write(subscribe, "mirror")
        # The first copy makes slots, which would wait for the prepared transactions.
        stage.await_value("SELECT count(*) FROM pg_subscription_rel WHERE srsubstate = 'r'", 2, "mirror")
        stage.write("SELECT pg_replication_origin_create('tool')")

    def use(self, stage):
        stage.write(f"INSERT INTO live.news VALUES ({stage.uses}, noise({stage.uses})), (-{stage.uses}, 'filtered')")
        stage.write(f"SELECT pg_replication_origin_advance('tool', '0/{stage.uses}')")

    def verify(self, stage):
        digest = "SELECT md5(string_agg(id || body, '' ORDER BY id)) FROM live.news"
        stage.await_value(digest, stage.read(f"{digest} WHERE id > 0"), "mirror")
        written = stage.read("SELECT count(*) FROM live.writes")
        stage.await_value(f"SELECT count(*) FROM live.writes WHERE id < {written}", written, "mirror")
        stage.expect("SELECT pg_replication_origin_progress('tool', false)::text", f"0/{stage.uses}")

        peek = "pg_logical_slot_peek_binary_changes('unread', NULL, NULL, 'proto_version', '1', 'publication_names', 'news')"
        messages = [message for (message,) in stage.rows(stage.reader, f"SELECT data FROM {peek}")]
        inserts = [message for message in messages if message.startswith(b"I")]
        ids = [int(message[INSERT_HEAD.size :][: INSERT_HEAD.unpack_from(message)[-1]]) for message in inserts]
        require(ids == list(range(1, stage.uses + 1)), f"the slot has the rows {ids}")

    def finish(self, stage):
        stage.write("SELECT pg_drop_replication_slot('unread')")


class PreparedTransactions(Service):
    """Each use finishes the two transactions of the use before it. One more stays prepared from the start."""

    def set_up(self, stage):
        stage.write(
            "CREATE TABLE live.promise (id int PRIMARY KEY, is_kept bool); INSERT INTO live.promise VALUES (0, false)"
        )
        stage.write("BEGIN; UPDATE live.promise SET is_kept = true WHERE id = 0; PREPARE TRANSACTION 'lasting'")

    def use(self, stage):
        if stage.uses > 1:
            stage.write(f"COMMIT PREPARED 'kept {stage.uses - 1}'")
            stage.write(f"ROLLBACK PREPARED 'broken {stage.uses - 1}'")
        for name, row in [("kept", f"{stage.uses}, true"), ("broken", f"-{stage.uses}, false")]:
            stage.write(f"BEGIN; INSERT INTO live.promise VALUES ({row}); PREPARE TRANSACTION '{name} {stage.uses}'")

    def verify(self, stage):
        stage.expect("SELECT array_agg(id ORDER BY id) FROM live.promise", list(range(stage.uses)))
        names = [f"broken {stage.uses}", f"kept {stage.uses}", "lasting"]
        stage.expect("SELECT array_agg(gid ORDER BY gid) FROM pg_prepared_xacts", names)
        stage.expect_error("SELECT FROM live.promise WHERE id = 0 FOR UPDATE NOWAIT", "55P03")
        stage.expect_error("BEGIN; LOCK live.promise NOWAIT", "55P03")

    def finish(self, stage):
        stage.write("COMMIT PREPARED 'lasting'")
        stage.write(f"COMMIT PREPARED 'kept {stage.uses}'")
        stage.write(f"ROLLBACK PREPARED 'broken {stage.uses}'")
        stage.expect("SELECT array_agg(id ORDER BY id) FROM live.promise WHERE is_kept", list(range(stage.uses + 1)))


class Past(Service):
    """A dropped table, a truncated one, and a row that each use overwrites."""

    def set_up(self, stage):
        self.times = {}
        for table in ["dropped", "truncated", "overwritten"]:
            stage.write(f"CREATE TABLE live.{table} AS SELECT 42 AS value")
        stage.write("DROP TABLE live.dropped")
        stage.write("TRUNCATE live.truncated")

    def use(self, stage):
        stage.write(f"UPDATE live.overwritten SET value = {stage.uses}")
        self.times[stage.uses] = settled_time(stage)

    def verify(self, stage):
        for table in ["dropped", "truncated"]:
            time = stage.read(f"SELECT as_of FROM flaredb.dropped WHERE name = '{table}'")
            stage.expect(f"SELECT value FROM live.{table} AS OF SYSTEM TIME '{time}'", 42)
        for use, time in self.times.items():
            stage.expect(f"SELECT value FROM live.overwritten AS OF SYSTEM TIME '{time}'", use)

    def finish(self, stage):
        stage.write("FLASHBACK TABLE live.dropped TO BEFORE DROP")
        stage.expect("SELECT value FROM live.dropped", 42)

        # A flashback pauses a database with cron jobs.
        stage.expect(f"SELECT cause FROM flaredb.paused_jobs WHERE database = '{DATABASE}'", "flashback")
        stage.write(f"SELECT flaredb.resume_jobs('{DATABASE}')")


def settled_time(stage):
    """A time after all commits so far, and before all later ones."""
    stage.write("SELECT pg_sleep(0.5)")
    [(time, _)] = stage.write("SELECT now()::text, pg_sleep(0.5)")
    return time


class Maintenance(Service):
    """Statements that run outside of a transaction, and involve all nodes."""

    def set_up(self, stage):
        stage.cluster.call(stage.writer, "ctl", "scheduler", "disable", "colocate-leader")

    def use(self, stage):
        # The writer goes on inserting into this table.
        stage.write(f"CREATE INDEX CONCURRENTLY writes_{stage.uses} ON live.writes ((id + {stage.uses}))")
        stage.write(f"DROP INDEX IF EXISTS live.writes_{stage.uses - 1}")

    def verify(self, stage):
        stage.expect("SELECT count(*) FROM flaredb.check_table('live.writes')", 0)
        stage.expect("SELECT bool_and(indisvalid) FROM pg_index WHERE indrelid = 'live.writes'::regclass", True)

    def finish(self, stage):
        schedulers = stage.cluster.call(stage.reader, "ctl", "scheduler", "list")
        disabled = [scheduler["name"] for scheduler in schedulers if not scheduler["enabled"]]
        require(disabled == ["colocate-leader"], f"the disabled schedulers are {disabled}")


class Unaccent(Service):
    """An index on the rules of release 0.2, which leave `µ` alone. No later build can create these."""

    def set_up(self, stage):
        self.exists = not stage.cluster.builds[stage.writer].flags
        if self.exists:
            stage.write("CREATE EXTENSION unaccent")
            stage.write("CREATE FUNCTION live.bare(text) RETURNS text IMMUTABLE RETURN unaccent('unaccent', $1)")
            stage.write("CREATE TABLE live.unit (name text); CREATE INDEX ON live.unit (live.bare(name))")

    def use(self, stage):
        if self.exists:
            stage.write("INSERT INTO live.unit VALUES ('µªé')")

    def verify(self, stage):
        if self.exists:
            stage.expect(
                "SET enable_seqscan = off; SELECT count(*) FROM live.unit WHERE live.bare(name) = 'µªe'", stage.uses
            )


class Sessions(Service):
    """What the sessions of different nodes share."""

    def verify(self, stage):
        insist("two sessions meet", lambda: self.meet(stage))

    def meet(self, stage):
        with stage.cluster.connect(stage.writer, DATABASE) as session:
            payloads = []
            session.add_notify_handler(lambda notification: payloads.append(notification.payload))
            session.execute("LISTEN news; SELECT pg_advisory_lock(7)")
            stage.expect("SELECT pg_try_advisory_lock(7)", False)
            stage.expect(f"SELECT count(*) FROM pg_stat_activity WHERE pid = {session.info.backend_pid}", 1)

            stage.read("NOTIFY news, 'hello'")
            until("the notification arrives", lambda: session.execute("SELECT") and payloads)
            require(payloads == ["hello"], f"the listener gets {payloads}")

            session.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
            [snapshot] = session.execute("SELECT pg_export_snapshot()").fetchone()
            begin = f"BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '{snapshot}'"
            stage.expect(f"{begin}; SELECT count(*) FROM sale", stage.uses)


class Reports(Service):
    def verify(self, stage):
        engine = "SET flaredb.columnar = force; SET flaredb.distribute = force"
        stage.expect(
            f"{engine}; SELECT sum(zip) FROM measured JOIN live.placed ON city = placed.id % 100", self.total(stage)
        )

    def total(self, stage):
        return sum(2 * 20 * city for city in range(10) if 0 < city <= stage.uses)


class KeyValues(Service):
    def set_up(self, stage):
        for namespace, mode in MODES.items():
            self.call(stage, stage.writer, "CreateNamespace", {1: {1: namespace, 2: mode}})
        stage.write("GRANT SELECT ON NAMESPACE strong TO staff")

    def use(self, stage):
        for namespace in MODES:
            self.call(
                stage, stage.writer, "Write", {1: namespace, 2: {1: f"key {stage.uses}", 2: f"value {stage.uses}"}}
            )

    def verify(self, stage):
        pairs = sorted((f"key {use}", f"value {use}") for use in range(1, stage.uses + 1))
        page = b"".join(encode({1: {1: key, 2: value}}) for key, value in pairs)
        strong = self.call(stage, stage.reader, "List", {1: "strong"})
        require(strong == page, f"the strong namespace has {strong}")
        until("the eventual writes arrive", lambda: self.call(stage, stage.reader, "List", {1: "eventual"}) == page)

        first = self.call(stage, stage.reader, "Read", {1: "eventual", 2: "key 1"})
        require(field(field(first, 1), 2) == b"value 1", f"the first key has {first}")
        stage.expect("SELECT count(*) FROM flaredb.namespace_grants", 1)

    def call(self, stage, node, method, request):
        """Returns the encoded answer. curl carries the call, because Python has no HTTP/2."""
        command = ["curl", "--disable", "--silent", "--show-error", "--noproxy", "*", "--http2-prior-knowledge"]
        command += ["--max-time", "30", "--header", "content-type: application/grpc"]
        secret = stage.cluster.folder / f"node{node + 1}" / "SECRET"
        if certs := stage.cluster.certs:
            command += [
                "--cacert",
                certs / "ca.crt",
                "--cert",
                certs / "client.admin.crt",
                "--key",
                certs / "client.admin.key",
            ]
        elif secret.exists():
            command += ["--header", f"authorization: Bearer {secret.read_text().strip()}"]
        command += ["--data-binary", "@-", "--dump-header", "/dev/stderr"]
        command += [
            f"{'https' if certs else 'http'}://127.0.0.1:{stage.cluster.grpc[node]}/flaredb.v1.PublicKv/{method}"
        ]

        message = encode(request)
        frame = b"\0" + len(message).to_bytes(4, "big") + message

        def attempt():
            done = subprocess.run(command, input=frame, capture_output=True)
            if b"grpc-status: 0" not in done.stderr:
                raise Setback(done.stderr.decode(errors="replace"))
            return done.stdout[5:]

        return insist(method, attempt)


class Encryption(Service):
    """Each use gives the writer's store new keys, which the next build of that node must read."""

    def use(self, stage):
        cluster = stage.cluster
        store = stage.store(stage.writer)

        key = secrets.token_hex(32)
        cluster.write_keys(stage.writer, [key, *cluster.key_file(stage.writer).read_text().split()])
        for verb in ["rotate-master-key", "rotate-data-key"]:
            cluster.call(stage.writer, "ctl", "encryption", "--store", store, verb)
        cluster.write_keys(stage.writer, [key])

    def verify(self, stage):
        files = list(stage.cluster.folder.glob("node?/**/*"))
        require(files, "the nodes have no files")
        for file in files:
            try:
                is_plain = file.is_file() and "Running Häuser".encode() in file.read_bytes()
            except FileNotFoundError:
                continue  # A compaction has deleted it.
            require(not is_plain, f"{file} has a row in plain text")


class Branches(Service):
    """One branch is filled at once, and the other only after the upgrade is finalized."""

    # A smaller table would be copied at once.
    ROWS = 20_000

    def set_up(self, stage):
        self.names = ["filled"]
        self.has_unfilled = False
        stage.write("CREATE DATABASE origin")
        stage.write("CREATE TABLE stock (id int PRIMARY KEY, amount int)", "origin")
        stage.write(f"INSERT INTO stock SELECT i, 0 FROM generate_series(1, {self.ROWS}) AS i", "origin")

        stage.write("ALTER SYSTEM SET flaredb.branch_fill_delay = 0")
        stage.write("CREATE DATABASE filled TEMPLATE origin AS OF SYSTEM TIME '-0s'")
        stage.await_value("SELECT state FROM flaredb.jobs WHERE branch = 'filled'", "succeeded")

    def add_unfilled(self, stage):
        stage.write("ALTER SYSTEM SET flaredb.branch_fill_delay = -1")
        stage.write("CREATE DATABASE unfilled TEMPLATE origin AS OF SYSTEM TIME '-0s'")
        self.names.append("unfilled")
        self.has_unfilled = True
        self.branched_at = stage.uses

    def row(self, use):
        """The rows of the uses lie far apart, so that each is read from a part that the branch has not copied yet."""
        return use * self.ROWS // 16

    def use(self, stage):
        stage.write(f"UPDATE stock SET amount = amount + 1 WHERE id = {self.row(stage.uses)}", "origin")
        for name in self.names:
            stage.write(f"UPDATE stock SET amount = amount + 100 WHERE id = {self.row(stage.uses)}", name)

    def expect(self, stage, database, amounts):
        rows = ", ".join(str(self.row(use)) for use in range(1, stage.uses + 1))
        stage.expect(f"SELECT array_agg(amount ORDER BY id) FROM stock WHERE id IN ({rows})", amounts, database)

    def verify(self, stage, with_unfilled=True):
        self.expect(stage, "origin", [1] * stage.uses)
        self.expect(stage, "filled", [100] * stage.uses)
        if with_unfilled and "unfilled" in self.names:
            self.expect(stage, "unfilled", [1] * self.branched_at + [100] * (stage.uses - self.branched_at))

    def finish(self, stage):
        state = "SELECT state FROM flaredb.jobs WHERE branch = 'unfilled'"
        require(stage.read(state) != "succeeded", "the branch was filled before its time")

        stage.write("ALTER SYSTEM SET flaredb.branch_fill_delay = 0")
        stage.await_value(state, "succeeded")
        self.has_unfilled = False
        stage.expect("SELECT count(*) FROM stock", self.ROWS, "unfilled")
        self.verify(stage)


def all_services():
    """In the order of their creation, which follows that of the features."""
    return {
        "logins": Logins(),
        "settings": Settings(),
        "databases with a locale": Databases(),
        "quotas": Quotas(),
        "placement": Placement(),
        "stashed advice": Advice(),
        "the audit log": Audit(),
        "TTL": Expiry(),
        "cron": Cron(),
        "replication": Replication(),
        "prepared transactions": PreparedTransactions(),
        "the past": Past(),
        "maintenance": Maintenance(),
        "unaccent": Unaccent(),
        "sessions": Sessions(),
        "reports": Reports(),
        "the KV service": KeyValues(),
        "encryption": Encryption(),
        "branches": Branches(),
    }
