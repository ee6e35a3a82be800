"""Steps for FlareDB's own statements, clauses and functions, and for the statements that steer its services."""

from tests.faults.together.bank import ACCOUNTS
from tests.faults.together.patience import require, until
from tests.faults.together.services import wait_for_expiry
from tests.faults.together.session import Session
from tests.faults.together.site import ARCHIVE_ROWS
from tests.faults.together.step import step

EXTENSION_FILES = {
    "greeting.control": "default_version = '1'",
    "greeting--1.sql": "CREATE FUNCTION greeting() RETURNS text RETURN 'hello';",
}


def create_sample(turn):
    turn.sql.run_each(
        "DROP TABLE IF EXISTS sample",
        "CREATE TABLE sample (id int PRIMARY KEY, digest text)",
        "INSERT INTO sample SELECT * FROM archive WHERE id <= 100",
    )


@step("ALTER TABLE t SPLIT AT VALUES (…)", "SPLIT INTO n")
def split_tables(turn):
    by_value = f"ALTER TABLE accounts_{turn.database} SPLIT AT VALUES ({turn.rng.randrange(1, ACCOUNTS)})"
    for split in (by_value, f"ALTER TABLE ledger_{turn.database} SPLIT INTO 2"):
        # PD may refuse while it changes the region itself.
        until(split, lambda: not turn.sql.is_refused(split, "55000"))


@step("WITH (hash_shards = n)")
def shard_index(turn):
    turn.sql.run("DROP INDEX IF EXISTS sharded")
    turn.sql.run(f"CREATE INDEX sharded ON ledger_{turn.database} (number) WITH (hash_shards = 4)")
    yield

    turn.sql.run("DROP INDEX sharded")


@step("WITH (replicas = …, constraints = …, leader_preference = …)")
def place_table(turn):
    table = f"accounts_{turn.database}"
    policy = f"replicas = 3, constraints = 'region=here', leader_preference = 'zone={turn.rng.randrange(3)}'"
    turn.sql.run(f"ALTER TABLE {table} SET ({policy})")
    yield

    turn.sql.run(f"ALTER TABLE {table} RESET (replicas, constraints, leader_preference)")


@step("SELECT … AS OF SYSTEM TIME t", "BEGIN AS OF SYSTEM TIME t", "follower_read_timestamp()")
def read_the_past(turn):
    bank = turn.site.banks[turn.database]
    turn.sql.expect(f"SELECT sum(balance) FROM accounts_{bank.name} AS OF SYSTEM TIME follower_read_timestamp()", 0)

    mark = bank.mark()
    turn.sql.run("BEGIN AS OF SYSTEM TIME '-0s'")
    bank.check(turn.sql, mark)
    turn.sql.run("COMMIT")


@step(
    "FROM a AS OF SYSTEM TIME t JOIN b ON …",
    "INSERT INTO … SELECT … AS OF SYSTEM TIME t",
    "CREATE TABLE … AS SELECT … AS OF SYSTEM TIME t",
    since=9,
)
def undo_mistakes(turn):
    create_sample(turn)
    past = f"sample AS OF SYSTEM TIME '{turn.sql.value('SELECT now()::text')}'"
    turn.sql.run("DELETE FROM sample WHERE id > 40")
    turn.sql.expect(f"SELECT count(*) FROM {past} JOIN archive USING (id)", 100)

    turn.sql.run(f"INSERT INTO sample SELECT * FROM {past} WHERE id > 40")
    turn.sql.expect("SELECT count(*) FROM sample", 100)

    turn.sql.run_each("DROP TABLE sample", f"CREATE TABLE sample AS SELECT * FROM {past}")
    turn.sql.expect("SELECT count(*) FROM sample", 100)


@step()
def replace_branch(turn):
    old_branch = turn.site.replace_branch(turn.database)
    yield

    turn.site.drop_database(old_branch.name)


@step("CREATE DATABASE b TEMPLATE a [REWIND true] AS OF SYSTEM TIME t", since=9)
def rewind_database(turn):
    name = turn.site.fresh("rewound")
    mark = turn.site.banks[turn.database].mark()
    now = turn.sql.value("SELECT now()::text")
    turn.sql.run(f"CREATE DATABASE {name} TEMPLATE {turn.database} REWIND true AS OF SYSTEM TIME '{now}'")
    turn.sql.run(f"ALTER DATABASE {name} RENAME TO {name}_renamed")
    with Session(turn.source, f"{name}_renamed") as session:
        turn.site.banks[turn.database].check(session, mark)
        session.expect("SELECT count(*) FROM archive", ARCHIVE_ROWS)
    yield

    turn.site.drop_database(f"{name}_renamed")


@step("flaredb.resume_jobs()", "view paused_jobs", since=9)
def resume_branch(turn):
    name = turn.site.fresh("resumed")
    cause = f"SELECT cause FROM flaredb.paused_jobs WHERE database = '{name}'"
    turn.sql.run(f"CREATE DATABASE {name} TEMPLATE {turn.database} AS OF SYSTEM TIME '-0s'")
    turn.sql.expect(cause, "branch")
    yield

    turn.sql.run("SELECT flaredb.resume_jobs(%s)", name)
    turn.sql.expect(cause, None)
    with Session(turn.source, name) as session:
        wait_for_expiry(session)
    turn.site.drop_database(name)


@step("FLASHBACK", "flaredb.cancel_job()", since=9)
def flash_back(turn):
    name = turn.site.fresh("undone")
    turn.sql.run(f"CREATE TABLE {name} AS SELECT generate_series(1, 10) AS k")
    turn.sql.run(f"DROP TABLE {name}")
    turn.sql.run(f"FLASHBACK TABLE {name} TO BEFORE DROP")
    turn.sql.run("SELECT flaredb.resume_jobs(current_database())")
    # Otherwise the job would hold the safe point back for a day.
    turn.sql.run("SELECT flaredb.cancel_job(job_id) FROM flaredb.jobs WHERE undo_as_of IS NOT NULL")
    turn.sql.expect(f"SELECT count(*) FROM {name}", 10)
    yield

    turn.sql.run(f"DROP TABLE {name}")


@step(
    "ctl job list",
    "ctl job pause",
    "ctl job resume",
    "ctl job cancel",
    "flaredb.pause_job()",
    "flaredb.resume_job()",
    since=9,
)
def steer_job(turn):
    name = turn.site.fresh("slow")
    options = "ttl_expiration_expression = 'e', ttl_job_interval = '1s', ttl_delete_rate_limit = 1"
    turn.sql.run(f"CREATE TABLE {name} WITH ({options}) AS SELECT now() AS e FROM generate_series(1, 1000)")
    jobs = f"FROM flaredb.jobs WHERE table_name = '{name}' AND kind = 'expired rows'"
    job = until("a job deletes", lambda: turn.sql.value(f"SELECT max(job_id) {jobs} AND finished IS NULL"))

    turn.sql.run("SELECT flaredb.pause_job(%s)", job)
    turn.source.call("ctl job resume", job)
    turn.source.call("ctl job pause", job)
    states = {listed["id"]: listed["state"] for listed in turn.source.ctl("job list")}
    require(states.get(job) == "paused", f"the job {job} is not paused: {states}")
    yield

    turn.sql.run("SELECT flaredb.resume_job(%s)", job)
    turn.source.call("ctl job cancel", job)
    turn.sql.run(f"DROP TABLE {name}")


@step("flaredb.check_table()")
def check_table(turn):
    faults = turn.sql.run(f"SELECT * FROM flaredb.check_table('ledger_{turn.database}')")
    require(not faults, f"the ledger has faults: {faults}")


@step("flaredb.install_extension_file()")
def install_extension(turn):
    for name, contents in EXTENSION_FILES.items():
        turn.sql.run("SELECT flaredb.install_extension_file(%s, %s)", name, contents)
    yield

    turn.sql.run("CREATE EXTENSION IF NOT EXISTS greeting")
    turn.sql.expect("SELECT greeting()", "hello")
    turn.sql.run("DROP EXTENSION greeting")
    for name in EXTENSION_FILES:
        turn.sql.run("SELECT flaredb.install_extension_file(%s, NULL)", name)


@step()
def stash_advice(turn):
    stash = turn.site.fresh("stash")
    turn.sql.run_each(
        "CREATE EXTENSION IF NOT EXISTS pg_stash_advice",
        f"SELECT pg_create_advice_stash('{stash}')",
        f"SELECT pg_set_stashed_advice('{stash}', 1, 'SEQ_SCAN(archive)')",
    )
    turn.sql.expect(f"SELECT query_id FROM flaredb.stashed_advice WHERE stash_name = '{stash}'", 1)
    yield

    turn.sql.run(f"SELECT pg_drop_advice_stash('{stash}')")


@step()
def pause_ttl(turn):
    turn.sql.run("ALTER TABLE expiring SET (ttl_pause = true)")
    yield {f"ttl in {turn.database}"}

    turn.sql.run("ALTER TABLE expiring RESET (ttl_pause)")


@step()
def pause_subscription(turn):
    turn.sql.run("ALTER SUBSCRIPTION feed DISABLE")
    # Its slot holds the safe point back.
    yield {f"subscription in {turn.database}", "garbage_collection"}

    turn.sql.run_each("ALTER SUBSCRIPTION feed ENABLE", "ALTER SUBSCRIPTION feed REFRESH PUBLICATION")


@step()
def change_cron_jobs(turn):
    with Session(turn.source, "postgres") as session:
        session.run("SELECT cron.schedule_in_database('failing', '1 seconds', 'SELECT 1 / 0', %s)", turn.database)
        yield

        session.run_each("SELECT cron.unschedule('failing')", "DELETE FROM cron.job_run_details")


@step()
def change_roles(turn):
    turn.sql.run_each("DROP ROLE IF EXISTS passing", "CREATE ROLE passing IN ROLE pg_monitor")
    yield

    turn.sql.run("DROP ROLE passing")


@step()
def reset_statistics(turn):
    turn.sql.run_each("SELECT pg_stat_statements_reset()", "SELECT pg_stat_reset()")


@step()
def analyze_automatically(turn):
    create_sample(turn)
    turn.sql.run("INSERT INTO sample SELECT * FROM archive WHERE id > 100")
    analyzed = "SELECT count(*) FROM pg_stats WHERE tablename = 'sample'"
    until("the new table gets statistics", lambda: turn.sql.value(analyzed))
