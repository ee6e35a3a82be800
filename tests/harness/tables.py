"""Creates tables that are split into a given number of regions."""

import time

import psycopg

# The number of split keys in one SPLIT statement.
REGIONS_A_STATEMENT = 400
STARTING_SECONDS = 30
# How often a temporarily refused SPLIT is retried.
AGAIN_MAX = 30


def connect(cluster, node):
    """Opens a session. Retries while the node is starting up."""
    end = time.monotonic() + STARTING_SECONDS
    while True:
        try:
            return psycopg.connect(
                host="127.0.0.1", port=cluster.sql[node], user="postgres", dbname="postgres", autocommit=True
            )
        except psycopg.OperationalError as error:
            if "starting up" not in str(error) or time.monotonic() > end:
                raise
            time.sleep(0.02)


def create(session, name, rows, regions=1):
    """Creates a table with ids 1 to `rows` and n = 0, split into `regions` regions."""
    session.execute(f"CREATE TABLE {name} (id bigint PRIMARY KEY, n bigint) SPLIT INTO 1")
    cut(session, name, borders(rows, regions))
    fill(session, name, ((row, 0) for row in range(1, rows + 1)))


def fill(session, name, rows):
    with session.cursor().copy(f"COPY {name} FROM STDIN") as copy:
        for row in rows:
            copy.write_row(row)


def borders(rows, regions):
    return [1 + rows * n // regions for n in range(1, regions)]


def cut(session, name, keys):
    """Splits the table at the ids in `keys`. Returns the number of retried statements."""
    again = 0
    for begin in range(0, len(keys), REGIONS_A_STATEMENT):
        values = ", ".join(f"({key})" for key in keys[begin : begin + REGIONS_A_STATEMENT])
        while True:
            try:
                session.execute(f"ALTER TABLE {name} SPLIT AT VALUES {values}")
                break
            # The split is temporarily refused (57P03) or only partly done (55000).
            except (psycopg.errors.CannotConnectNow, psycopg.errors.ObjectNotInPrerequisiteState):
                again += 1
                if again > AGAIN_MAX:
                    raise
                time.sleep(1)
    return again


def spread_leaders(cluster, session, names):
    """Has the regions of these tables, in the order of their keys, led by their first, second and third replica in turn."""
    wanted = session.execute(
        "SELECT region_id FROM flaredb.regions WHERE string_to_array(table_names, ',') && %s::text[]", [list(names)]
    ).fetchall()
    for at, region in enumerate(region for region in cluster.ctl("region", "list") if (region["id"],) in wanted):
        stores = sorted(int(peer.split("@s")[1]) for peer in region["peers"] if " " not in peer)
        cluster.lead(region["id"], stores[at % len(stores)])


def regions_of(cluster, table):
    return cluster.ctl("region", "list", "--table", table)
