"""Creates tables that are split into a given number of regions."""

import time
from collections.abc import Iterable, Sequence

import psycopg

from tests.harness.servers import FlareDB, Json

# The number of split keys in one SPLIT statement.
REGIONS_A_STATEMENT = 400
STARTING_SECONDS = 30
# How often a temporarily refused SPLIT is retried.
RETRIES_MAX = 30


def connect(cluster: FlareDB, node: int) -> psycopg.Connection:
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


def create(session: psycopg.Connection, name: str, rows: int, regions: int = 1) -> None:
    """Creates a table with ids 1 to `rows` and n = 0, split into `regions` regions."""
    session.execute(f"CREATE TABLE {name} (id bigint PRIMARY KEY, n bigint) SPLIT INTO 1")
    cut(session, name, borders(rows, regions))
    fill(session, name, ((row, 0) for row in range(1, rows + 1)))


def fill(session: psycopg.Connection, name: str, rows: Iterable[Sequence[object]]) -> None:
    with session.cursor().copy(f"COPY {name} FROM STDIN") as copy:
        for row in rows:
            copy.write_row(row)


def borders(rows: int, regions: int) -> list[int]:
    return [1 + rows * n // regions for n in range(1, regions)]


def cut(session: psycopg.Connection, name: str, keys: Sequence[int]) -> int:
    """Splits the table at the ids in `keys`. Returns the number of retried statements."""
    retries = 0
    for begin in range(0, len(keys), REGIONS_A_STATEMENT):
        values = ", ".join(f"({key})" for key in keys[begin : begin + REGIONS_A_STATEMENT])
        while True:
            try:
                session.execute(f"ALTER TABLE {name} SPLIT AT VALUES {values}")
                break
            # The split is temporarily refused (57P03) or only partly done (55000).
            except (psycopg.errors.CannotConnectNow, psycopg.errors.ObjectNotInPrerequisiteState):
                retries += 1
                if retries > RETRIES_MAX:
                    raise
                time.sleep(1)
    return retries


def spread_leaders(cluster: FlareDB, session: psycopg.Connection, names: Iterable[str]) -> None:
    """Has the regions of these tables, in key order, led by their first, second and third replica in turn."""
    query = "SELECT region_id FROM flaredb.regions WHERE string_to_array(table_names, ',') && %s::text[]"
    region_ids = {region_id for (region_id,) in session.execute(query, [list(names)])}
    regions = [region for region in cluster.ctl("region", "list") if region["id"] in region_ids]

    for at, region in enumerate(regions):
        stores = sorted(int(peer.split("@s")[1]) for peer in region["peers"] if " " not in peer)
        cluster.lead(region["id"], stores[at % len(stores)])


def regions_of(cluster: FlareDB, table: str) -> list[Json]:
    return cluster.ctl("region", "list", "--table", table)
