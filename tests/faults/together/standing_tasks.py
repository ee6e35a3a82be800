"""Each standing task of a node, and what notices if it stops working without failing.

A task that fails is noticed in any case: the service `standing_tasks` reads `flaredb.tasks` after each step.
"""

# The tasks that a service needs for its progress, or a step for its end.
NEEDED_BY = {
    "backup schedule": "change_log",
    "branch fills": "fill-branches",
    "catalog changes": "change-logins",
    "catalog lease": "readiness",
    "catalog versions": "shard-index",
    "console samples": "console_charts",
    "console snapshots": "console_heat_map",
    "dropped data": "purge",
    "eventual writes": "key_values",
    "Flight SQL port": "flight_sql",
    "GC safe point": "garbage_collection",
    "gRPC port": "transfers",
    "heartbeats": "readiness",
    "HTTP port": "readiness",
    "lock wait reports": "lock_waits",
    "log of lock waits": "lock_waits",
    "notifications": "notifications",
    "old versions": "read-views",
    "PD discovery": "kill-pd",
    "PD role": "move-pd",
    "pg_cron": "cron",
    "Raft streams": "transfers",
    "replica checks": "flaredb.verify_every",
    "replication slots": "garbage_collection",
    "resolved timestamps": "slot",
    "row-level TTL": "ttl",
    "scheduling steps": "move-leader",
    "SQL port": "readiness",
    "statement probe": "readiness",
    "statistics": "analyze-automatically",
    "store-apply": "transfers",
    "store-log": "transfers",
    "store-loop": "transfers",
    "store-pool": "transfers",
    "store-scrub": "scrubber",
    "store-snap-in": "replace-node",
    "store-snap-out": "replace-node",
    "store-verify": "verify-replicas",
    "subscriptions": "subscription",
    "table loads": "relay",
    "timestamp requests": "transfers",
}

# The others, by the reason why no probe waits for an effect of theirs.
EXEMPT = {
    "It acts only under more load, or on more data, than a light run has.": (
        "balance of sessions",
        "cache eviction",
        "CPU shares",
        "memory watch",
        "store-monitor",
    ),
    "It acts only after damage, a cut link or the start of a copy, which other fault tests cause.": (
        "admission",
        "data directory",
        "directory generations",
        "fencing of earlier processes",
        "files of damaged stores",
        "join list",
        "links",
        "quarantined ranges",
        "removal of replaced stores",
        "summary repair",
    ),
    "It acts only on long transactions and lost leases, which would hold the safe point and the probes back.": (
        "catalog lease expiry",
        "row lock heartbeats",
    ),
    "It frees what nothing uses any more, or works ahead, so no client can tell when it has run.": (
        "clean-up of query tasks",
        "garbage",
        "row cache",
        "sequences",
        "spare timestamps",
        "SQL maintenance",
        "store-upkeep",
        "temporary tables",
        "transaction id issuers",
    ),
    "A request for a chart does the same work, so no client can tell when it has run.": ("console collector",),
    "It only logs, and only when a certificate is near its end.": ("certificate expiry",),
    "It serves logins by token, which need an issuer that this program lacks.": ("keys of token issuers",),
    "It is no task, but the count of the failures of one-time work.": ("short tasks",),
}

LISTED = NEEDED_BY.keys() | {task for tasks in EXEMPT.values() for task in tasks}
