"""A step for each of FlareDB's own settings, and for the settings of its services."""

from tests.faults.together.patience import require, until
from tests.faults.together.site import ARCHIVE_ROWS, DATABASES, SETTINGS
from tests.faults.together.step import step

# Settings for ALTER SYSTEM, each with a value, and the services that this value stops.
OF_CLUSTER = {
    "flaredb.disabled_shortcuts": ("'all'", ()),
    "flaredb.down_after": ("'20min'", ()),
    "flaredb.gc_retention": ("'1h'", {"garbage_collection"}),
    "flaredb.max_slot_keep_time": ("'2h'", ()),
    "flaredb.session_relay": ("off", {"relay"}),
    "flaredb.split_size": ("'1MB'", ()),
    "cron.launch_active_jobs": ("off", {"cron"}),
    "cron.timezone": ("'Asia/Kolkata'", ()),
    "max_prepared_transactions": ("500", ()),
    "pgaudit.log": ("'all'", ()),
    "replicas": ("3", ()),
}
# Settings for ALTER DATABASE. The tenant's own quotas take precedence.
OF_DATABASE = {
    "flaredb.cpu_weight": "20",
    "flaredb.max_database_size": "'10GB'",
    "flaredb.memory_limit": "'256MB'",
}
OF_SESSION = {
    "flaredb.columnar": "force",
    "flaredb.distribute": "force",
    "flaredb.list_schema": "on",
    "flaredb.read_from": "nearest",
    "flaredb.trace_sample_rate": "1",
}


def put_back(session, name):
    session.insist(
        f"ALTER SYSTEM SET {name} = '{SETTINGS[name]}'" if name in SETTINGS else f"ALTER SYSTEM RESET {name}"
    )


def add_cluster_step(name, value, resting):
    covers = [name] if name.startswith("flaredb.") else []

    @step(*covers, name=name)
    def change(turn):
        turn.sql.run(f"ALTER SYSTEM SET {name} = {value}")
        yield resting

        put_back(turn.sql, name)


def add_database_step(name, value):
    @step(name, name=name)
    def change(turn):
        turn.sql.run(f"ALTER DATABASE {turn.database} SET {name} = {value}")
        yield

        turn.sql.run(f"ALTER DATABASE {turn.database} RESET {name}")


for name, (value, resting) in OF_CLUSTER.items():
    add_cluster_step(name, value, resting)
for name, value in OF_DATABASE.items():
    add_database_step(name, value)


@step(*OF_SESSION, "flaredb.planner_runs")
def session_settings(turn):
    turn.sql.run("ANALYZE archive")
    for name in turn.rng.sample(sorted(OF_SESSION), len(OF_SESSION)):
        turn.sql.run(f"SET {name} = {OF_SESSION[name]}")
        turn.sql.expect("SELECT count(DISTINCT digest) FROM archive", ARCHIVE_ROWS)
    require(int(turn.sql.value("SHOW flaredb.planner_runs")) > 0, "the node has counted no plan")


@step("flaredb.verify_every", name="flaredb.verify_every")
def verify_in_background(turn):
    def comparisons():
        return turn.source.metric(turn.source.pd_leader(), 'flaredb_verify_regions_total{outcome="equal"}')

    turn.sql.run("ALTER SYSTEM SET flaredb.verify_every = '1s'")
    before = comparisons()
    # The count is another after a change of PD.
    until("PD compares the replicas of a region", lambda: comparisons() not in (0, before))
    yield

    put_back(turn.sql, "flaredb.verify_every")


@step("flaredb.branch_fill_delay")
def fill_branches(turn):
    turn.sql.run("ALTER SYSTEM SET flaredb.branch_fill_delay = 0")
    name = turn.site.fresh("filled")
    turn.sql.run(f"CREATE DATABASE {name} TEMPLATE {turn.database} AS OF SYSTEM TIME '-0s'")
    filled = "SELECT count(*) FROM flaredb.jobs WHERE branch = %s AND state = 'succeeded'"
    until("the branch is filled", lambda: turn.sql.value(filled, name))
    yield

    put_back(turn.sql, "flaredb.branch_fill_delay")
    turn.site.drop_database(name)
    for database in DATABASES:
        turn.site.drop_database(turn.site.replace_branch(database).name)


@step()
def reset_all_settings(turn):
    turn.sql.run("ALTER SYSTEM RESET ALL")
    yield {"audit", "relay"}

    for name in SETTINGS:
        put_back(turn.sql, name)
