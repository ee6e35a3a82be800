"""Runs public applications on FlareDB: each migrates an empty database, then performs a typical action.

    ./dev compat apps [--only NAME,…] [--postgres] [--dir FOLDER]

The packages are installed into a temporary folder, or into --dir for reuse. Each application gets its own server and
log. The last lines list the results. Fails when an application does not work. The map tools also run on Debian's
PostGIS, and must get the same answers there.
"""

import argparse
import contextlib
import difflib
import glob
import os
import pathlib
import re
import shutil
import signal
import subprocess
import tempfile

from tests.compat.apps.applications import APPLICATIONS
from tests.harness.servers import FlareDB, PostGIS, Postgres, free_ports

HERE = pathlib.Path(__file__).parent.resolve()
# A time limit, many times what any migration or action takes on PostgreSQL.
STEP_SECONDS = 900
# Matches the error line in the output of psql, Node and Python.
ERROR = re.compile(r"^(?:psql: )?(?:error|ERROR): .+|^.+(?=\n(?:DETAIL|HINT|CONTEXT): )|^ .*\n[\w.]+: .+", re.MULTILINE)


def arguments():
    names = [application.name for application in APPLICATIONS]
    parser = argparse.ArgumentParser(
        prog="./dev compat apps", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", default=",".join(names), help="names, with commas between (%(default)s)")
    parser.add_argument(
        "--postgres", action="store_true", help="on PostgreSQL instead, which shows whether a command is right"
    )
    parser.add_argument("--dir", type=pathlib.Path, help="where the applications are kept")
    options = parser.parse_args()
    options.only = options.only.split(",")
    if unknown := set(options.only) - set(names):
        parser.error(f"unknown applications: {', '.join(sorted(unknown))}")
    return options


def install(folder, application):
    """Installs an application, unless `folder` has it already. Returns its own folder."""
    target = folder / application.name
    done = target / "installed"
    if not done.exists():
        shutil.rmtree(target, ignore_errors=True)
        folder.mkdir(parents=True, exist_ok=True)
        application.packages.install(target)
        done.touch()
    return target


def environment(programs, home, server):
    """The environment variables for an application's commands."""
    port = server.sql_port()
    address = f"postgres:password@127.0.0.1:{port}/postgres"
    own = {
        "PATH": f"{programs}:{os.environ['PATH']}",
        "NODE_PATH": str(programs.parent),
        "HOME": str(home),
        "BASH_ENV": str(HERE / "checks.sh"),
        "PORT": str(free_ports(1)[0]),
        "PGHOST": "127.0.0.1",
        "PGPORT": str(port),
        "PGUSER": "postgres",
        "PGPASSWORD": "password",
        "PGDATABASE": "postgres",
        "URL": f"postgresql://{address}",
        "URL_PSYCOPG2": f"postgresql+psycopg2://{address}",
        "DAGSTER_HOME": str(home),
        "DBT_SEND_ANONYMOUS_USAGE_STATS": "false",
        "DJANGO_SUPERUSER_PASSWORD": "password",
        "KINTO_STORAGE_URL": f"postgresql://{address}",
        "KINTO_CACHE_URL": f"postgresql://{address}",
        "KINTO_PERMISSION_URL": f"postgresql://{address}",
        "PREFECT_API_DATABASE_CONNECTION_URL": f"postgresql+asyncpg://{address}",
        "PREFECT_SERVER_ANALYTICS_ENABLED": "false",
        "PREFECT_SERVER_EPHEMERAL_STARTUP_TIMEOUT_SECONDS": str(STEP_SECONDS),
    }
    return {**os.environ, **own}


def end(home):
    """Kills the processes that an application left behind. They are recognised by having its folder as HOME."""
    mark, found = f"HOME={home}\0".encode(), True
    while found:
        found = False
        for file in glob.glob("/proc/[0-9]*/environ"):
            with contextlib.suppress(OSError):
                if mark in pathlib.Path(file).read_bytes():
                    os.kill(int(file.split("/")[2]), signal.SIGKILL)
                    found = True


def reason(output):
    """The first line that names an error, and else the last one."""
    found = ERROR.search(output)
    return (found[0] if found else output.strip() or "no output").splitlines()[-1]


def problem(prefix, commands, home, variables, log):
    """Runs the commands. Returns the reason for their failure, or a false value if they succeed."""
    begin = log.stat().st_size
    with log.open("a") as output:
        streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
        try:
            done = subprocess.run(
                [*prefix, "bash", "-euxo", "pipefail", "-c", commands],
                cwd=home,
                env=variables,
                timeout=STEP_SECONDS,
                **streams,
            )
        except subprocess.TimeoutExpired:
            return f"no end within {STEP_SECONDS} s"
        finally:
            end(home)
    return reason(log.read_bytes()[begin:].decode(errors="replace")) if done.returncode else ""


def outcome(application, server, target, home, log):
    home.mkdir()
    (home / ".psqlrc").write_text("\\set QUIET on\n\\set ON_ERROR_STOP on\n")
    if (HERE / application.name).exists():
        shutil.copytree(HERE / application.name, home, dirs_exist_ok=True)
    variables = environment(target / application.packages.programs, home, server)
    prefix = application.packages.prefix(target, home)
    if why := problem(prefix, application.migrate, home, variables, log):
        return False, f"does not migrate: {why}"
    if why := problem(prefix, application.work, home, variables, log):
        return False, f"migrates, does not work: {why}"
    return True, "migrates, works"


def choose_server(application, options):
    """Returns the function that makes the application's server in a folder."""
    if not options.postgres:
        return lambda place: FlareDB(place, pinned=False, count=1)
    return lambda place: (PostGIS if application.is_compared else Postgres)(place, standbys=0)


def run(application, make_server, target, home, logs):
    """Runs an application in the new folder `home`, on a new server. Returns whether it works, and a summary."""
    log = logs / f"{home.name}.log"
    log.touch()
    place = home.with_name(f"server-{home.name}")
    with make_server(place) as server:
        result = outcome(application, server, target, home, log)
    shutil.rmtree(place)
    return result


def compare_with_postgis(application, target, home, logs):
    """Runs an application again on PostGIS, and compares its answers with those in `home`."""
    reference = home.with_name(f"{home.name}-postgis")
    works, summary = run(application, lambda place: PostGIS(place, standbys=0), target, reference, logs)
    if not works:
        return False, f"on PostGIS: {summary}"

    expected, actual = ((folder / "answers").read_text().splitlines(keepends=True) for folder in (reference, home))
    if actual == expected:
        return True, f"migrates, works, and has PostGIS's {len(expected)} lines of answers"
    differences = logs / f"{home.name}.diff"
    differences.write_text("".join(difflib.unified_diff(expected, actual, "PostGIS", "FlareDB", n=1)))
    return False, f"has other answers than on PostGIS: {differences}"


def main():
    options = arguments()
    logs = pathlib.Path(tempfile.mkdtemp(prefix="flaredb-apps-logs-"))
    print(f"logs: {logs}", flush=True)
    applications = [application for application in APPLICATIONS if application.name in options.only]
    good = True
    with tempfile.TemporaryDirectory(prefix="flaredb-apps-") as folder:
        folder = pathlib.Path(folder)
        # PostgreSQL runs as another user, who must be able to enter the folder.
        folder.chmod(0o755)
        targets = [
            install((options.dir or folder / "installed").resolve(), application) for application in applications
        ]
        for application, target in zip(applications, targets):
            name = application.name
            works, summary = run(application, choose_server(application, options), target, folder / name, logs)
            if works and application.is_compared and not options.postgres:
                works, summary = compare_with_postgis(application, target, folder / name, logs)
            good &= works
            print(f"{name} {application.packages.version(target)}: {summary}", flush=True)
    if not good:
        raise SystemExit(1)


if __name__ == "__main__":
    main()
