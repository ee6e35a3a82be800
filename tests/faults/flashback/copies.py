"""The standby and a restore must equal the cluster, also when all that was dropped has been deleted."""

import concurrent.futures
import time
from collections.abc import Sequence

import psycopg

from tests.faults.flashback.database import PATIENCE_SECONDS, Database, Fault
from tests.faults.flashback.rights import RELATIONS
from tests.faults.flashback.site import Site, damage
from tests.faults.flashback.state import Entries, differences, dump
from tests.harness.checks import Checks, wait_for
from tests.harness.servers import FlareDB

# So many databases are compared by their dumps. The others are compared by the checksums of their rows.
DUMPED = 7
RETENTION_SECONDS = 2
# The bits of a timestamp below its milliseconds.
LOGICAL_BITS = 18
SWEEPS = "SELECT 1 FROM flaredb.jobs WHERE kind = 'space reclamation' AND finished IS NULL"
STORED = f"SELECT oid::regclass::text FROM pg_class WHERE {RELATIONS} AND relkind IN ('r', 'm')"
OBJECTS = "SELECT 'large objects', count(*), sum(hashtext(lo_get(oid)::text)) FROM pg_largeobject_metadata"


def checksums(database: Database) -> Entries:
    with database.session() as session:
        tables = [name for (name,) in session.execute(STORED)]
        sums = [f"SELECT '{name}', count(*), sum(hashtext(r::text)) FROM {name} r" for name in tables]
        rows = session.execute(" UNION ALL ".join([OBJECTS, *sums]))
        return {("rows of", name): [f"{count} rows, checksum {total}"] for name, count, total in rows}


def contents(cluster: FlareDB, names: Sequence[str]) -> Entries:
    def read(name: str) -> Entries:
        try:
            entries = (dump if name in names[-DUMPED:] else checksums)(Database(cluster, name))
        except (Fault, psycopg.Error) as error:
            raise SystemExit(f"{cluster.folder.name}, {name}: {error}") from error
        return {(f"{name}: {kind}", entry): lines for (kind, entry), lines in entries.items()}

    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        return {key: lines for entries in pool.map(read, names) for key, lines in entries.items()}


def let_the_retention_pass(site: Site, names: Sequence[str]) -> None:
    """Returns when the source and the standby have both swept what was dropped."""
    source = Database(site.source, "postgres")
    source.run("SELECT flaredb.cancel_job(job_id) FROM flaredb.jobs WHERE kind = 'flashback'")
    source.run(f"ALTER SYSTEM SET flaredb.gc_retention = '{RETENTION_SECONDS}s'")
    site.wait_for_the_standby()

    now = time.time()
    for cluster in (site.source, site.standby):
        wait_for(
            f"the safe point of the {cluster.folder.name} passes",
            PATIENCE_SECONDS,
            lambda: safe_point(cluster) > now,
            1,
        )

    for name in ("postgres", *names):
        is_swept = lambda: not source.beside(name).run("SELECT 1 FROM flaredb.dropped")
        wait_for(f"the dropped data of {name} is swept", PATIENCE_SECONDS, is_swept, every=1)

    # A standby does not list what was dropped, so only its jobs show the sweep.
    time.sleep(5 * RETENTION_SECONDS)
    wait_for("the standby has swept", PATIENCE_SECONDS, lambda: not Database(site.standby, "postgres").run(SWEEPS), 1)


def safe_point(cluster: FlareDB) -> float:
    """In seconds since 1970."""
    return (int(cluster.ctl("cluster", "status")["gc_safe_point"]) >> LOGICAL_BITS) / 1000


def check_copies(site: Site, names: Sequence[str], checks: Checks) -> None:
    wanted = contents(site.source, names)

    def compare(what: str, cluster: FlareDB) -> None:
        faults = differences("differs", wanted, contents(cluster, names)) + damage(cluster)
        checks.holds(what, not faults, "".join(f"\n         {fault}" for fault in faults))

    def compare_copies(when: str) -> None:
        site.wait_for_the_standby()
        compare(f"the standby equals the cluster {when} the sweep", site.standby)
        with site.restored(f"restored-{when}") as restored:
            compare(f"a restore equals the cluster {when} the sweep", restored)

    compare_copies("before")
    let_the_retention_pass(site, names)
    compare("the sweep has not changed the cluster", site.source)
    compare_copies("after")
