#!/usr/bin/env python3
"""Public clients, of pinned versions, that connect and run their first statements.

    ./dev clients [--only asyncpg,sqlalchemy,sequelize,typeorm,pg_dump] [--postgres | --tls postgres|direct] [--dir FOLDER]

pip and npm install them into a temporary folder (or into --dir, which is used again). Each runs on a fresh cluster of three processes;
with --postgres on a PostgreSQL as well, which shows whether the client or FlareDB is at fault. It fails when one of them does.
"""

import argparse
import contextlib
import os
import pathlib
import subprocess
import sys
import tempfile
import venv

HERE = pathlib.Path(__file__).parent
sys.path.insert(0, str(HERE.parent))
import dump  # noqa: E402
from servers import FlareDB, Postgres, SecuredFlareDB  # noqa: E402

PYTHON = ["asyncpg==0.32.0", "psycopg[binary]==3.3.10", "SQLAlchemy==2.1.10", "alembic==1.20.1"]
NODE = ["pg@8.23.1", "sequelize@6.37.8", "typeorm@1.1.4", "reflect-metadata@0.2.2"]
CLIENTS = ["asyncpg", "sqlalchemy", "sequelize", "typeorm", "pg_dump"]
# Many times what any of them takes.
CLIENT_SECONDS = 120


def arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", default=",".join(CLIENTS), help="names, with commas between")
    parser.add_argument("--postgres", action="store_true", help="run them on PostgreSQL too")
    parser.add_argument("--tls", choices=["postgres", "direct"], help="log in by SCRAM, with sslmode=verify-full and this sslnegotiation")
    parser.add_argument("--dir", type=pathlib.Path, help="where the clients are kept")
    options = parser.parse_args()
    options.only = options.only.split(",")
    if unknown := set(options.only) - set(CLIENTS):
        parser.error(f"unknown clients: {', '.join(sorted(unknown))}")
    if options.tls:
        # The PostgreSQL of this run has no certificate.
        options.postgres, options.only = False, [name for name in options.only if name != "pg_dump"]
    return options


def main():
    options = arguments()
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-clients-")))
        # PostgreSQL runs as a user of its own.
        folder.chmod(0o755)
        installed = (options.dir or folder / "installed").resolve()
        install(installed, options.only)
        servers = [(SecuredFlareDB if options.tls else FlareDB)(folder / "flaredb")]
        if options.postgres or "pg_dump" in options.only:
            servers.append(Postgres(folder / "postgres"))
        servers = [stack.enter_context(server) for server in servers]
        if options.tls:
            os.environ.update(servers[0].login, PGSSLNEGOTIATION=options.tls)
        tried = servers if options.postgres else servers[:1]
        failed = [f"{name} on {server.name}" for server in tried for name in options.only if not run(name, server, servers, installed)]
    if failed:
        raise SystemExit(f"failed: {', '.join(failed)}")
    print("all held")


def install(folder, names):
    """What is there stays: a folder holds one set of versions."""
    folder.mkdir(parents=True, exist_ok=True)
    if {"asyncpg", "sqlalchemy"} & set(names) and not (folder / "python").exists():
        venv.create(folder / "python", with_pip=True)
        subprocess.run([folder / "python/bin/pip", "install", "--quiet", *PYTHON], check=True)
    if {"sequelize", "typeorm"} & set(names) and not (folder / "node_modules").exists():
        subprocess.run(["npm", "install", "--silent", "--no-audit", "--no-fund", "--prefix", folder, *NODE], check=True)


def run(name, server, servers, installed):
    """Whether the client came to its end; what it said if it did not."""
    port = str(server.sql_port())
    if name == "pg_dump":
        problem = dump.problem(port, str(servers[-1].sql_port()))
    else:
        python = name in ("asyncpg", "sqlalchemy")
        program = [installed / "python/bin/python", HERE / f"first_{name}.py"] if python else ["node", HERE / f"first_{name}.js"]
        environment = {**os.environ, "NODE_PATH": str(installed / "node_modules")}
        done = subprocess.run([*program, port], env=environment, capture_output=True, text=True, timeout=CLIENT_SECONDS)
        problem = "" if done.returncode == 0 else done.stdout + done.stderr
    print(f"{'PASS' if not problem else 'FAILED':<8}{name} on {server.name}", flush=True)
    if problem:
        print(problem[-3000:], file=sys.stderr, flush=True)
    return not problem


main()
