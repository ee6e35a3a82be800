"""Backup and restore, compared with pg_dump and pg_restore.

    ./dev bench backup [--scale 100] [--rounds 3] [--dir FOLDER]

Three nodes get pgbench's tables; scale 100 has 10 million rows. pgbench runs alternately with and without a backup. The
last backup is restored into five new nodes, and a node is killed during both the backup and the restore. Then a backup
and a restore without load are timed against one PostgreSQL without standbys. Fails when a limit is missed, a checksum
differs, or pgbench's sums disagree.
"""

import argparse
import contextlib
import hashlib
import pathlib
import shutil
import statistics
import subprocess
import sys
import tempfile
import time

from tests.harness import pgbench
from tests.harness.servers import FlareDB, Postgres, reference_bin

SLOWDOWN_AT_MOST = 0.15
TIME_AT_MOST = 2.0
QUIET_SECONDS = 15
# For each table: its sort order, and the column whose sum pgbench keeps equal across tables.
TABLES = {
    "accounts": ("aid", "abalance"),
    "branches": ("bid", "bbalance"),
    "tellers": ("tid", "tbalance"),
    "history": ("1, 2, 3, 4, 5", "delta"),
}


def where(system):
    return ["-h", "127.0.0.1", "-p", str(system.sql_port()), "-U", "postgres"]


def timed(command, meanwhile=None):
    """Seconds that a command takes. `meanwhile` is called two seconds after its start."""
    began, process = time.monotonic(), subprocess.Popen(command, stdout=subprocess.DEVNULL)
    if meanwhile:
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(2)
            sys.exit("the command has ended before its node could be killed: use a larger --scale")
        meanwhile()
    if process.wait() != 0:
        sys.exit(f"failed: {' '.join(map(str, command))}")
    return time.monotonic() - began


@contextlib.contextmanager
def load(system, log):
    command = [
        "pgbench",
        *where(system),
        "-n",
        "-M",
        "prepared",
        "-c",
        "8",
        "-T",
        "3600",
        "-P",
        "1",
        "--progress-timestamp",
        "--max-tries",
        "10",
        "postgres",
    ]
    with open(log, "w") as file, subprocess.Popen(command, stdout=file, stderr=file) as process:
        try:
            yield
        finally:
            process.terminate()


def slowdown(cluster, folder, rounds):
    """The share of pgbench's speed that a backup takes, each backup against the quiet times before and after it."""
    with load(cluster, folder / "pgbench.log"):
        time.sleep(QUIET_SECONDS)
        marks = [time.time()]
        for turn in range(2 * rounds + 1):
            if turn % 2:
                timed(cluster.command(0, "backup", "--to", folder / f"turn{turn}"))
            else:
                time.sleep(QUIET_SECONDS)
            marks.append(time.time())
    lines = [line.split() for line in (folder / "pgbench.log").read_text().splitlines() if line.startswith("progress:")]
    tps = [
        statistics.mean(float(line[3]) for line in lines if start + 1 <= float(line[1]) <= end)
        for start, end in zip(marks, marks[1:])
    ]
    print(
        "pgbench tps, quiet and under a backup in turns:",
        *(f"{rate:.0f}" for rate in tps),
        f"(the last backup: {marks[-2] - marks[-3]:.0f} s)",
    )
    return statistics.median(1 - 2 * tps[turn] / (tps[turn - 1] + tps[turn + 1]) for turn in range(1, len(tps), 2))


def checksums(system):
    found = {}
    for table, (order, _) in TABLES.items():
        command = ["psql", *where(system), "-Xc", f"COPY (SELECT * FROM pgbench_{table} ORDER BY {order}) TO STDOUT"]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as psql:
            found[table] = hashlib.file_digest(psql.stdout, "sha256").hexdigest()
        if psql.returncode != 0:
            sys.exit(f"pgbench_{table} cannot be read")
    return found


@contextlib.contextmanager
def five_new_nodes(folder):
    with FlareDB(folder / "target", pinned=False, count=5) as target:
        for n in range(5):
            target.ask(n, "cluster", "wait-ready")
        yield target
    shutil.rmtree(folder / "target")


def peer_seconds(folder, scale):
    with Postgres(folder / "postgres", standbys=0) as postgres:
        pgbench.initialise(postgres, scale)
        pgbench.execute(postgres, "CREATE DATABASE restored", "CHECKPOINT")
        # pg_dump runs in parallel only with the directory format, which compresses as -Fc does.
        dump = timed([reference_bin() / "pg_dump", *where(postgres), "-Fd", "-j2", "-f", folder / "dump", "postgres"])
        return dump, timed([reference_bin() / "pg_restore", *where(postgres), "-j2", "-d", "restored", folder / "dump"])


def measure(folder, options):
    """Yields (whether it passed, its figures) for each check."""
    with FlareDB(folder / "source", pinned=False) as source:
        print(f"pgbench -i -s {options.scale}: {pgbench.initialise(source, options.scale):.0f} s", flush=True)
        lost = slowdown(source, folder, options.rounds)
        yield lost <= SLOWDOWN_AT_MOST, f"a backup slows pgbench by {lost:.0%}"
        backup, wanted = timed(source.command(0, "backup", "--to", folder / "quiet")), checksums(source)
        with load(source, folder / "pgbench.log"):
            timed(source.command(1, "backup", "--full-speed", "--to", folder / "loaded"), lambda: source.kill(1))
    with five_new_nodes(folder) as target:
        timed(target.command(1, "restore", "--from", folder / "loaded"), lambda: target.kill(1))
        with pgbench.connect(target) as session:
            books = [
                session.execute(f"SELECT sum({column}), count(*) FROM pgbench_{table}").fetchone()
                for table, (_, column) in TABLES.items()
            ]
        right = len({total for total, _ in books}) == 1 and books[0][1] == options.scale * 100_000
        yield right, f"sums and counts after a backup under load, with a node killed in backup and in restore: {books}"
    with five_new_nodes(folder) as target:
        restore = timed(target.command(0, "restore", "--from", folder / "quiet"))
        yield checksums(target) == wanted, "the checksums of all tables are the same on five nodes"
    dump, load_back = peer_seconds(folder, options.scale)
    ratio = (backup + restore) / (dump + load_back)
    yield (
        ratio <= TIME_AT_MOST,
        f"backup {backup:.1f} s + restore {restore:.1f} s = {ratio:.2f} × (pg_dump {dump:.1f} s + pg_restore {load_back:.1f} s)",
    )


def main():
    parser = argparse.ArgumentParser(
        prog="./dev bench backup", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--scale", type=int, default=100)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options, missed = parser.parse_args(), False
    with tempfile.TemporaryDirectory(prefix="flaredb-backup-", dir=options.dir) as folder:
        pathlib.Path(folder).chmod(0o755)
        for holds, figures in measure(pathlib.Path(folder), options):
            print(f"{'PASS' if holds else 'MISSED':<8}{figures}", flush=True)
            missed |= not holds
    sys.exit(missed)


if __name__ == "__main__":
    main()
