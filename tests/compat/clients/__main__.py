"""Smoke tests of public drivers and ORMs in pinned versions.

    ./dev compat clients [--only CLIENT,…] [--postgres | --tls postgres|direct] [--dir FOLDER]

pip, npm and cargo install the clients into a temporary folder, or into --dir for reuse; JDBC and psqlODBC come from
Debian. Each client runs its steps in a new database of a three-node cluster. --postgres runs them on PostgreSQL too,
which shows whether the client or FlareDB is at fault. Fails when a step fails. A client with a missing prerequisite is
reported as skipped.
"""

import argparse
import contextlib
import os
import pathlib
import re
import subprocess
import sys
import tempfile

from tests.compat.clients import dump, installs
from tests.harness.servers import FlareDB, Postgres, SecuredFlareDB

# The clients that read the password and the certificate from libpq's environment variables.
WITH_TLS = ["asyncpg", "sqlalchemy", "sequelize", "typeorm", "knex", "drizzle", "prisma"]
CLIENTS = [*WITH_TLS, "sqlx", "diesel", "jdbc", "odbc", "pgvector", "pg_dump"]
# The time limit of a client, many times what any of them needs.
CLIENT_SECONDS = 120


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev compat clients", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", default=",".join(CLIENTS), help="names, with commas between (%(default)s)")
    parser.add_argument("--postgres", action="store_true", help="run them on PostgreSQL too")
    parser.add_argument(
        "--tls",
        choices=["postgres", "direct"],
        help="log in by SCRAM, with sslmode=verify-full and this sslnegotiation",
    )
    parser.add_argument("--dir", type=pathlib.Path, help="where the clients are kept")
    options = parser.parse_args()
    options.only = options.only.split(",")
    if unknown := set(options.only) - set(CLIENTS):
        parser.error(f"unknown clients: {', '.join(sorted(unknown))}")
    if options.tls:
        # The PostgreSQL of this run has no certificate.
        options.postgres, options.only = False, [name for name in options.only if name in WITH_TLS]
    return options


def main():
    options = arguments()
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-clients-")))
        # PostgreSQL runs as another user, who must be able to enter the folder.
        folder.chmod(0o755)
        installed = (options.dir or folder / "installed").resolve()
        installed.mkdir(parents=True, exist_ok=True)
        servers = [(SecuredFlareDB if options.tls else FlareDB)(folder / "flaredb")]
        if options.postgres or "pg_dump" in options.only:
            servers.append(Postgres(folder / "postgres"))
        servers = [stack.enter_context(server) for server in servers]
        if options.tls:
            os.environ.update(servers[0].login, PGSSLNEGOTIATION=options.tls)
        tried = servers if options.postgres else servers[:1]
        ends = {
            f"{name} on {server.name}": run(name, server, servers, installed)
            for name in options.only
            for server in tried
        }
    failed, skipped = (", ".join(name for name in ends if ends[name] == end) for end in ("FAILED", "SKIPPED"))
    if failed:
        raise SystemExit(f"failed: {failed}")
    print(f"all that ran held; skipped: {skipped}" if skipped else "all held")


def steps(name, port, installed):
    """How many steps passed, of how many, and what went wrong.

    A program prints "STEPS count", then "PASSED name" or "FAILED name: why".
    """
    command = ["timeout", str(CLIENT_SECONDS), *installs.command(installed, name), port]
    dump.new(port, "client", "")
    environment = {**os.environ, "NODE_PATH": str(installed / "node_modules"), "RUST_BACKTRACE": "0"}
    # Code that a client generates in this folder finds node_modules in the parent folder.
    with tempfile.TemporaryDirectory(dir=installed) as scratch:
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        done = subprocess.run(command, cwd=scratch, env=environment, text=True, **streams)
    output, passed = re.subn(r"^PASSED .*\n", "", done.stdout, flags=re.MULTILINE)
    count = sum(map(int, re.findall(r"^STEPS (\d+)$", output, flags=re.MULTILINE)))
    held = done.returncode == 0 and 0 < passed == count
    return passed, count, "" if held else f"{output}exit status {done.returncode}"


def run(name, server, servers, installed):
    """Runs a client, and prints and returns its status."""
    port = str(server.sql_port())
    try:
        if (
            name == "pgvector"
            and "vector" not in dump.psql(port, "postgres", "SELECT name FROM pg_available_extensions").split()
        ):
            raise installs.Missing("the server has no pgvector")
        if name == "pg_dump":
            name = dump.version()
            passed, count, problem = dump.steps(port, str(servers[-1].sql_port()))
        else:
            passed, count, problem = steps(name, port, installed)
    except installs.Missing as missing:
        print(f"SKIPPED {name} on {server.name}: {missing}", flush=True)
        return "SKIPPED"
    end = "FAILED" if problem else "PASS"
    print(f"{end:<8}{name} on {server.name}: {passed} of {count} steps", flush=True)
    if problem:
        print(problem, file=sys.stderr, flush=True)
    return end


if __name__ == "__main__":
    main()
