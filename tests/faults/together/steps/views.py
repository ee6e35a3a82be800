"""Steps that read each view of the schema `flaredb`."""

from tests.faults.together.patience import PATIENCE_SECONDS, until
from tests.faults.together.services import BACKUP_HOLD_SECONDS
from tests.faults.together.step import step

# Each view, and what an aggregate over it must come to show. Other steps fill the views that are empty here.
VIEWS = {
    "dropped": "count(*) = count(dropped_at)",
    "jobs": "bool_or(kind = 'old versions' AND state = 'succeeded')",
    "locks": "count(*) = count(mode)",
    "namespace_grants": "count(*) = 0",
    "operators": "count(*) = count(region_id)",
    "placement": "bool_or(replicas = 3)",
    "region_peers": "count(DISTINCT store_id) = 3",
    "regions": "count(*) = count(leader_store)",
    "sessions": "count(*) = count(DISTINCT pid) AND bool_or(pid = pg_backend_pid())",
    "shortcuts": "count(DISTINCT store_id) = 3 AND sum(tries) > 0",
    "standby": "count(*) = 0",
    "stashed_advice": "count(*) = count(stash_name)",
    "statement_plans": "sum(calls) > 0",
    "statements": "sum(calls) > 0",
    "stores": "count(*) FILTER (WHERE state = 'up') = 3",
    "subscriptions": "bool_and(state = 'streaming')",
    "transactions": "count(*) = count(store_id)",
    "usage": "bool_or(role_name = 'tenant')",
}


@step(*(f"view {view}" for view in VIEWS))
def read_views(turn):
    for view, condition in VIEWS.items():
        turn.sql.run(f"TABLE flaredb.{view}")
        query = f"SELECT {condition} FROM flaredb.{view}"
        until(query, lambda: turn.sql.value(query), PATIENCE_SECONDS + BACKUP_HOLD_SECONDS)


@step("view backups")
def read_backups(turn):
    proved = "SELECT restorable_from <= restorable_to AND verified_at IS NOT NULL FROM flaredb.backups"
    until("flaredb.backups shows proved times", lambda: turn.sql.value(proved))


@step("view tasks")
def read_tasks(turn):
    running = "SELECT count(*) = 3 FROM flaredb.tasks WHERE name = 'heartbeats' AND state = 'running'"
    until("flaredb.tasks shows the heartbeats of all nodes", lambda: turn.sql.value(running))


@step("view wait_history", "view findings", since=9)
def read_waits(turn):
    started = turn.sql.value("SELECT now()::text FROM pg_sleep(2)")
    sampled = (
        f"SELECT count(*) > 0 FROM flaredb.wait_history WHERE wait_event = 'PgSleep' AND sample_time >= '{started}'"
    )
    until("flaredb.wait_history shows a sleep", lambda: turn.sql.value(sampled))
    complete = "SELECT count(*) = count(remedy) FROM flaredb.findings"
    until("each finding has a remedy", lambda: turn.sql.value(complete))
