"""Runs PostgreSQL's regression files on FlareDB and on PostgreSQL 15, and compares the output of each statement.

    ./dev compat pg_regress [FILE …] [--sources FOLDER] [--differences FILE] [--reasons N]

The files come from Debian's source package of PostgreSQL 15, or from the unpacked sources in --sources. Each server runs them in the
same order in one database. The default is the files about types, functions and queries; `ddl` selects those about schemas, and `all`
PostgreSQL's whole schedule. Prints how many statements agree, and why the others differ. Row order is ignored without ORDER BY.
EXPLAIN, C functions and psql's own commands run but are not compared.
"""

import argparse
import collections
import contextlib
import os
import pathlib
import tempfile

from tests.compat.postgres_sources import fetch
from tests.compat.psql_script import Script, agrees, answers, reason
from tests.harness.servers import FlareDB, Postgres

FILES = """boolean char name varchar text int2 int4 int8 oid float4 float8 bit numeric uuid money strings numerology date time timetz timestamp
timestamptz interval inet macaddr macaddr8 rangetypes multirangetypes expressions unicode regex copy copyselect copydml insert insert_conflict
select select_into select_distinct select_distinct_on select_implicit select_having subselect union case join aggregates arrays groupingsets
update delete returning window with json jsonb jsonpath jsonb_jsonpath json_encoding prepare limit tsearch""".split()
DDL_FILES = """create_table create_index create_view foreign_key triggers plpgsql domain enum privileges rowsecurity partition_join generated
identity matview temp alter_table""".split()


def arguments():
    parser = argparse.ArgumentParser(prog="./dev compat pg_regress", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("files", nargs="*", help="names without .sql")
    parser.add_argument("--sources", type=pathlib.Path, help="unpacked sources of PostgreSQL 15")
    parser.add_argument("--differences", type=pathlib.Path, help="both answers of each statement that differs go there")
    parser.add_argument("--reasons", type=int, default=40, help="how many kinds of differences are listed")
    return parser.parse_args()


def schedule(tests):
    lines = (tests / "parallel_schedule").read_text().splitlines()
    return [name for line in lines if line.startswith("test: ") for name in line[6:].split() if name != "test_setup"]


def main():
    options = arguments()
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-regress-")))
        # PostgreSQL runs as another user, who must be able to enter the folder.
        folder.chmod(0o755)
        tests = (options.sources or fetch(folder, "src/test/regress")) / "src/test/regress"
        names = {"": FILES, "ddl": DDL_FILES, "all": schedule(tests)}.get(" ".join(options.files), options.files)
        servers = [FlareDB(folder / "flaredb", pinned=False, count=1), Postgres(folder / "postgres", standbys=0)]
        servers = [stack.enter_context(server) for server in servers]
        differences = stack.enter_context(open(options.differences or os.devnull, "w"))
        compare(tests, names, servers, differences, options.reasons)


def compare(tests, names, servers, differences, most):
    reasons, total, agreed = collections.Counter(), 0, 0
    for name in ["test_setup", *names]:
        script = Script(tests / "sql" / f"{name}.sql")
        ours, theirs = (answers(script, server.sql_port(), tests) for server in servers)
        counted = [(at, statement) for at, statement in enumerate(script.statements) if statement is not None and at in theirs]
        same = 0
        for at, statement in counted:
            if agrees(statement, ours.get(at), theirs[at]):
                same += 1
                continue
            why = reason(ours.get(at), theirs[at])
            reasons[why] += 1
            differences.write(f"==== {name} {at}: {why}\n{ours.get(at)}---- PostgreSQL\n{theirs[at]}\n")
        total, agreed = total + len(counted), agreed + same
        print(f"{name:<20}{same:>6} of {len(counted):<6}{100 * same / max(1, len(counted)):6.1f} %", flush=True)
    print(f"{'all':<20}{agreed:>6} of {total:<6}{100 * agreed / max(1, total):6.1f} %\n")
    for why, count in reasons.most_common(most):
        print(f"{count:>6}  {why}")


if __name__ == "__main__":
    main()
