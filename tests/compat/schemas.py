"""The schemas of public applications on FlareDB, statement by statement beside PostgreSQL 18.

    ./dev compat schemas [NAME …] [--dir FOLDER] [--differences FILE]

apt downloads the applications' packages of Debian 12 into a temporary folder, or into --dir. Nothing is installed.
Each schema runs in a new database. Then pg_dump dumps that schema from both servers, and the lines that differ are
counted. Fails when FlareDB takes less than 99 % of the statements that PostgreSQL takes, in any schema.
"""

import argparse
import collections
import contextlib
import gzip
import os
import pathlib
import subprocess
import sys
import tempfile
import time

from tests.compat.psql_script import Script, answers, reason
from tests.harness import pgbench
from tests.harness.servers import FlareDB, Postgres, reference_bin

LIMIT_RATIO = 0.99
# The packages of each application, and patterns of its files below usr/share, in their order.
SCHEMAS = {
    "bacula": ("bacula-director-pgsql", "dbconfig-common/data/bacula-director-pgsql/install/pgsql"),
    "davical": (
        "davical libawl-php",
        "awl/dba/awl-tables.sql awl/dba/schema-management.sql davical/dba/davical.sql davical/dba/rrule_functions.sql"
        " davical/dba/caldav_functions.sql davical/dba/views/*.sql davical/dba/base-data.sql",
    ),
    "ejabberd": ("ejabberd", "ejabberd/sql/pg.new.sql"),
    "freeradius": (
        "freeradius-config",
        "../../etc/freeradius/*/mods-config/sql/*/postgresql/schema.sql ../../etc/freeradius/*/mods-config/sql/*/postgresql/pro*.sql",
    ),
    "gammu": ("gammu-smsd", "doc/gammu-smsd/examples/pgsql.sql"),
    "icinga_db": ("icingadb", "icingadb/schema/pgsql/schema.sql"),
    "icinga_director": ("icingaweb2-module-director", "icingaweb2/modules/director/schema/pgsql.sql"),
    "icinga_ido": ("icinga2-ido-pgsql", "icinga2-ido-pgsql/schema/pgsql.sql"),
    "kamailio": ("kamailio-postgres-modules", "kamailio/postgres/standard-create.sql kamailio/postgres/*-create.sql"),
    "kea": ("kea-admin", "kea/scripts/pgsql/dhcpdb_create.pgsql"),
    "ledgersmb": ("ledgersmb", "ledgersmb/sql/Pg-database.sql"),
    "mediawiki": (
        "mediawiki",
        "mediawiki/maintenance/postgres/tables-generated.sql mediawiki/maintenance/postgres/tables.sql",
    ),
    "powerdns": ("pdns-backend-pgsql", "pdns-backend-pgsql/schema/schema.pgsql.sql"),
    "request_tracker": ("request-tracker5", "request-tracker5/etc/schema.Pg"),
    "roundcube": ("roundcube-core", "roundcube/SQL/postgres.initial.sql"),
    "sql_ledger": (
        "sql-ledger",
        "sql-ledger/sql/Pg-tables.sql sql-ledger/sql/Pg-functions.sql sql-ledger/sql/Pg-indices.sql",
    ),
    "tiny_tiny_rss": ("tt-rss", "tt-rss/schema/ttrss_schema_pgsql.sql"),
    "zabbix": ("zabbix-server-pgsql", "zabbix-server-pgsql/schema.sql.gz"),
    "chado": ("libchado-perl", "gmod/chado/modules/complete.sql"),
}


def fetched(name, folder):
    """Downloads an application's schema files, and joins them into one script."""
    packages, patterns = SCHEMAS[name]
    whole = folder / f"{name}.sql"
    if not whole.exists():
        with tempfile.TemporaryDirectory(dir=folder) as unpacked:
            root = pathlib.Path(unpacked)
            subprocess.run(["apt-get", "-qq", "download", *packages.split()], cwd=root, check=True, capture_output=True)
            for package in list(root.glob("*.deb")):
                subprocess.run(["dpkg-deb", "-x", package, root], check=True)
            found = [
                sorted((root / "usr/share").glob(pattern)) or sys.exit(f"{name}: no file {pattern}")
                for pattern in patterns.split()
            ]
            paths = dict.fromkeys(path for paths in found for path in paths)
            whole.write_bytes(
                b"\n".join(
                    gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes() for path in paths
                )
            )
    return Script(whole)


def run(name, script, server, folder):
    """The answers, the seconds that they took, and the lines of the dump."""
    pgbench.execute(server, f"CREATE DATABASE {name}")
    began = time.monotonic()
    results = answers(script, server.sql_port(), folder, name)
    took = time.monotonic() - began
    command = [
        reference_bin() / "pg_dump",
        "--schema-only",
        "-h",
        "127.0.0.1",
        "-p",
        str(server.sql_port()),
        "-U",
        "postgres",
        name,
    ]
    dump = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace").stdout
    pgbench.execute(server, f"DROP DATABASE {name}")
    return (
        results,
        took,
        collections.Counter(line for line in dump.splitlines() if line and not line.startswith(("--", "\\"))),
    )


def compare(name, servers, folder, differences):
    """Prints a line. Returns the share of PostgreSQL's statements that FlareDB takes."""
    script = fetched(name, folder)
    (ours, our_time, our_dump), (theirs, their_time, their_dump) = (
        run(name, script, server, folder) for server in servers
    )
    counted = [at for at, answer in theirs.items() if script.statements[at] and not answer.failed()]
    refused = [at for at in counted if at not in ours or ours[at].failed()]
    for at in refused:
        print(
            f"==== {name} {at}: {reason(ours.get(at), theirs[at])}\n{ours[at].text if at in ours else ''}",
            file=differences,
        )
    lines = [f"+{line}" for line in (our_dump - their_dump).elements()] + [
        f"-{line}" for line in (their_dump - our_dump).elements()
    ]
    print(f"==== {name}: the dump", *lines, sep="\n", file=differences, flush=True)
    share = 1 - len(refused) / len(counted)
    print(
        f"{name:<17}{len(counted) - len(refused):>5} of {len(counted):<5}{100 * share:6.1f} %{our_time:7.1f} s :{their_time:5.1f} s",
        f"  dump: {len(lines)} lines differ, of {their_dump.total()}",
        flush=True,
    )
    return share


def main():
    parser = argparse.ArgumentParser(
        prog="./dev compat schemas", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("names", nargs="*", help=", ".join(SCHEMAS))
    parser.add_argument("--dir", type=pathlib.Path, help="keeps the schemas for the next run")
    parser.add_argument(
        "--differences", type=pathlib.Path, help="refused statements and differing lines of the dumps go there"
    )
    options = parser.parse_args()
    if unknown := set(options.names) - set(SCHEMAS):
        parser.error(f"no such schema: {', '.join(unknown)}")
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-schemas-")))
        folder.chmod(0o755)
        kept = (options.dir or folder).resolve()
        kept.mkdir(exist_ok=True)
        servers = [FlareDB(folder / "flaredb", pinned=False, count=1), Postgres(folder / "postgres", standbys=0)]
        servers = [stack.enter_context(server) for server in servers]
        differences = stack.enter_context(open(options.differences or os.devnull, "w"))
        shares = [compare(name, servers, kept, differences) for name in options.names or SCHEMAS]
    sys.exit(min(shares) < LIMIT_RATIO)


if __name__ == "__main__":
    main()
