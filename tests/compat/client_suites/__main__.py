"""The test suites of public clients on PostgreSQL 18 and on FlareDB.

    ./dev compat client-suites [--only SUITE,…] [--apps APP,…] [--app-seconds N] [--differences FILE] [--dir FOLDER]
        [--mirror BASE]

Clients and suites, of pinned versions, are installed into a temporary folder (or into --dir, which is used again). Only
tests that pass on PostgreSQL count. Each test has a time limit; what a failed one leaves in the server is dropped. It
takes about half an hour without Django.
"""

import argparse
import collections
import contextlib
import json
import os
import pathlib
import re
import subprocess
import tempfile
import time

from tests.compat.client_suites import leftovers
from tests.compat.client_suites.clients import SUITES, Django
from tests.harness.servers import FlareDB, Postgres

HERE = pathlib.Path(__file__).parent.resolve()
# A time limit, many times what any test takes on PostgreSQL.
TEST_SECONDS = 30
# pytest's exit statuses of a run that came to its end: all passed, some failed, none was left to run.
ENDED = (0, 1, 5)


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev compat client-suites", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", default=",".join(SUITES), help="names, with commas between (%(default)s)")
    parser.add_argument(
        "--apps", default=",".join(Django.apps), help="Django's apps or dotted names of tests, with commas between"
    )
    parser.add_argument(
        "--app-seconds", type=int, default=Django.seconds, help="the time limit of each of them (%(default)s)"
    )
    parser.add_argument(
        "--differences", type=pathlib.Path, help="the tests that fail only on FlareDB go there, with their reasons"
    )
    parser.add_argument("--dir", type=pathlib.Path, help="where the clients and suites are kept")
    parser.add_argument(
        "--mirror", default="https://github.com", help="URL or folder with the repositories OWNER/NAME (%(default)s)"
    )
    options = parser.parse_args()
    options.only = options.only.split(",")
    Django.apps, Django.seconds = options.apps.split(","), options.app_seconds
    if unknown := set(options.only) - set(SUITES):
        parser.error(f"unknown suites: {', '.join(sorted(unknown))}")
    return options


def outcomes(suite, server, folder):
    """How each test ended on a server, and why."""
    file, log = (folder / f"{suite.name}-{server.name}.{kind}" for kind in ("outcomes", "log"))
    file.touch()
    port = server.sql_port()
    dsn = f"host=127.0.0.1 port={port} user=postgres dbname=postgres"
    environment = {
        "SUITES_OUTCOMES": str(file),
        "SUITES_SECONDS": str(TEST_SECONDS),
        "SUITES_DSN": dsn,
        "PYTHONPATH": str(HERE),
    }
    environment = {**os.environ, **environment, **suite.environment(port)}
    for command in suite.commands(port):
        lines, end = -1, time.monotonic() + suite.seconds
        # A test that kills its process is not retried; the run resumes with the next test.
        while time.monotonic() < end and lines < (lines := file.read_text().count("\n")):
            leftovers.drop(dsn)
            suite.prepare(dsn)
            with log.open("a") as output, contextlib.suppress(subprocess.TimeoutExpired):
                streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
                run = subprocess.run(
                    command, cwd=suite.tests, env=environment, timeout=end - time.monotonic(), **streams
                )
                if run.returncode in ENDED:
                    break
    if not file.stat().st_size:
        raise SystemExit(f"{suite.name}: no test ran on {server.name}:\n{log.read_text()[-3000:]}")
    return worst(json.loads(line) for line in file.read_text().splitlines())


def worst(lines):
    ranks = ["begun", "passed", "skipped", "failed"]
    found = {}
    for name, outcome, reason in lines:
        if name not in found or ranks.index(outcome) > ranks.index(found[name][0]):
            found[name] = outcome, reason
    return found


def compare(suite, servers, folder, differences):
    theirs, ours = (outcomes(suite, server, folder) for server in servers)
    counted = [name for name, (outcome, _) in theirs.items() if outcome == "passed"]
    reasons = collections.defaultdict(list)
    for name in counted:
        outcome, reason = ours.get(name, ("missing", ""))
        if outcome != "passed":
            reason = reason or "the process ended, or its time did"
            # Numbers and names are masked, so that similar failures are counted together.
            reasons[re.sub(r"\d+", "N", reason.split("\n")[0])].append((name, reason))
    for tests in sorted(reasons.values(), key=len, reverse=True):
        differences.write(
            f"==== {suite.name}, {len(tests)} times: {tests[0][1]}\n" + "".join(f"  {name}\n" for name, _ in tests)
        )
    lost = collections.Counter(suite.part(name) for tests in reasons.values() for name, _ in tests)
    for part, count in collections.Counter(filter(None, map(suite.part, counted))).items():
        print(f"  {part}: {count - lost[part]} of {count}")
    failed = sum(map(len, reasons.values()))
    print(
        f"{suite.name} {suite.version}: {len(counted) - failed} of {len(counted)} tests that PostgreSQL passes",
        flush=True,
    )


def main():
    options = arguments()
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-suites-")))
        # PostgreSQL runs as another user, who must be able to enter the folder.
        folder.chmod(0o755)
        installed = (options.dir or folder / "installed").resolve()
        suites = [SUITES[name](installed, options.mirror) for name in options.only]
        servers = [Postgres(folder / "postgres", standbys=0), FlareDB(folder / "flaredb", pinned=False, count=1)]
        servers = [stack.enter_context(server) for server in servers]
        differences = stack.enter_context(open(options.differences or os.devnull, "w"))
        for suite in suites:
            compare(suite, servers, folder, differences)
            differences.flush()


if __name__ == "__main__":
    main()
