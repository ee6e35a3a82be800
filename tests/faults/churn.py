"""Random moves, leader transfers, splits and merges of regions under a bank workload.

    ./dev faults churn [--minutes 10] [--dir DIR]

Fails when the bank's total changes, a client sees an error, more than 1 % of the operators fail, or replicas differ at
the end.
"""

import argparse
import collections
import contextlib
import pathlib
import random
import sys
import tempfile
import threading
import time

import psycopg

from tests.harness import tables
from tests.harness.checks import Checks, wait_for
from tests.harness.servers import FlareDB

TABLE = "bank"
ACCOUNTS = 4_000
EACH = 100
REGIONS = 16
WRITERS = 4
# Approximate transfers per second of one writer.
PACE = 25
CHANGERS = 4
# Bounds on the number of regions, so that a split and a merge are always possible.
FEWEST, MOST = 12, 32
RETRIED = {"40001", "40P01"}


class Bank:
    """Threads that transfer money, and one that checks the total, for the duration of a `with` block."""

    def __init__(self, cluster):
        self.cluster, self.stop = cluster, threading.Event()
        self.transfers, self.audits, self.repeats, self.errors, self.wrong = 0, 0, 0, collections.Counter(), []
        self.threads = [threading.Thread(target=self.write, args=(n,)) for n in range(WRITERS)]
        self.threads.append(threading.Thread(target=self.audit))

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stop.set()
        for thread in self.threads:
            thread.join()

    def sessions(self, node, work):
        while not self.stop.is_set():
            with contextlib.suppress(psycopg.OperationalError):
                with tables.connect(self.cluster, node) as session:
                    while not self.stop.is_set():
                        try:
                            work(session)
                        except psycopg.Error as error:
                            if error.sqlstate in RETRIED:
                                self.repeats += 1
                            else:
                                self.errors[f"{error.sqlstate}: {str(error).splitlines()[0]}"] += 1
                            if session.closed:
                                break
            self.stop.wait(0.1)

    def write(self, seat):
        chance = random.Random(seat)

        def transfer(session):
            source, target = chance.sample(range(1, ACCOUNTS + 1), 2)
            with session.transaction():
                session.execute(f"UPDATE {TABLE} SET n = n - 1 WHERE id = %s", (source,), prepare=True)
                session.execute(f"UPDATE {TABLE} SET n = n + 1 WHERE id = %s", (target,), prepare=True)
            self.transfers += 1
            self.stop.wait(chance.expovariate(PACE))

        self.sessions(seat % 3, transfer)

    def audit(self):
        def look(session):
            found = session.execute(f"SELECT count(*), sum(n) FROM {TABLE}").fetchone()
            self.audits += 1
            if (found[0], int(found[1])) != (ACCOUNTS, ACCOUNTS * EACH):
                self.wrong.append(found)
            self.stop.wait(1)

        self.sessions(1, look)


class Changers:
    """Threads that change regions with `flaredb ctl`. No two of them change the same region at once."""

    def __init__(self, cluster, stores):
        self.cluster, self.stores, self.stop = cluster, stores, threading.Event()
        self.lock, self.busy = threading.Lock(), set()
        # `failed` holds operators that failed.
        # `refused` holds commands that PD rejected because it had just started its own operator.
        self.done, self.failed, self.refused = collections.Counter(), [], []
        # The table's key prefix, taken from a region boundary. The last 16 hex digits of a key are the row id.
        border = next(r["start"] for r in tables.regions_of(cluster, TABLE)[1:])
        self.prefix = border[:-16]
        self.threads = [threading.Thread(target=self.change, args=(random.Random(n),)) for n in range(CHANGERS)]

    def run(self, seconds):
        for thread in self.threads:
            thread.start()
        time.sleep(seconds)
        self.stop.set()
        for thread in self.threads:
            thread.join()

    def change(self, chance):
        while not self.stop.is_set():
            with self.lock:
                picked = self.pick(chance)
                self.busy |= picked[1] if picked else set()
            if picked is None:
                self.stop.wait(0.05)
                continue
            kind, regions, verb = picked
            reply, reason = self.cluster.ask(chance.randrange(3), "region", *verb)
            with self.lock:
                self.busy -= regions
                self.done[kind] += reply is not None
                if reply is None:
                    kept = self.refused if "PD refused" in reason else self.failed
                    kept.append(f"{kind}: region {' '.join(map(str, verb))}: {reason}")

    def pick(self, chance):
        """Picks a change of idle regions. Returns (kind, region ids, ctl arguments), or None."""
        regions, _ = self.cluster.ask(0, "region", "list", "--table", TABLE)
        free = [
            r
            for r in regions or []
            if r["id"] not in self.busy and r["leader_store"] and not any(" " in p for p in r["peers"])
        ]
        free = [r for r in free if len(r["peers"]) < len(self.stores)]
        if not free:
            return None
        kind = chance.choice(["move", "move", "transfer", "transfer", "border"])
        region = chance.choice(free)
        stores = {int(peer.split("@s")[1]) for peer in region["peers"]}
        if kind == "move":
            source, target = chance.choice(sorted(stores)), chance.choice(sorted(self.stores - stores))
            return kind, {region["id"]}, ["move", region["id"], "--from", source, "--to", target, "--hold=2s"]
        if kind == "transfer":
            target = chance.choice(sorted(stores - {region["leader_store"]}))
            return kind, {region["id"]}, ["transfer-leader", region["id"], target, "--hold=2s"]
        if len(regions) < FEWEST or (len(regions) < MOST and chance.random() < 0.5):
            return self.split(region)
        return self.merge(regions, region)

    def split(self, region):
        first, last = self.row(region["start"], 1), self.row(region["end"], ACCOUNTS)
        if last - first < 2:
            return None
        key = self.prefix + f"{(first + last) // 2 + 2**63:016x}"
        return "split", {region["id"]}, ["split", region["id"], "--key", key]

    def row(self, key, otherwise):
        return (
            int(key[-16:], 16) - 2**63
            if key.startswith(self.prefix) and len(key) == len(self.prefix) + 16
            else otherwise
        )

    def merge(self, regions, region):
        after = next((r for r in regions if r["start"] == region["end"] and r["id"] not in self.busy), None)
        if after is None:
            return None
        return "merge", {region["id"], after["id"]}, ["merge", after["id"], region["id"]]


def create_bank(session):
    session.execute(f"CREATE TABLE {TABLE} (id bigint PRIMARY KEY, n bigint) SPLIT INTO 1")
    tables.fill(session, TABLE, ((row, EACH) for row in range(1, ACCOUNTS + 1)))
    tables.cut(session, TABLE, tables.borders(ACCOUNTS, REGIONS))


def churn(cluster, checks, minutes):
    create_bank(tables.connect(cluster, 0))
    stores = {cluster.store(n) for n in range(3)} | {cluster.store(cluster.join())}
    with Bank(cluster) as bank:
        changers = Changers(cluster, stores)
        changers.run(minutes * 60)
    report(cluster, checks, bank, changers)


def report(cluster, checks, bank, changers):
    done, failed = sum(changers.done.values()), len(changers.failed)
    counts = ", ".join(f"{n} {kind}s" for kind, n in sorted(changers.done.items()))
    checks.holds(
        "99 of 100 operators succeed",
        done and done / (done + failed) >= 0.99,
        f"{counts}; {failed} failed, {len(changers.refused)} refused",
    )
    for what in changers.failed[:20] + changers.refused[:3]:
        checks.say(f"       {what}")
    text = f"{bank.transfers} transfers, {bank.repeats} repeated after a conflict, {bank.audits} sums"
    checks.holds("the bank's sum stays", bank.audits > 0 and not bank.wrong, f"{text} {bank.wrong[:3] or ''}")
    checks.holds("no client error", not bank.errors, str(dict(bank.errors)) if bank.errors else "")
    wait_for("PD to have nothing to do", 120, lambda: cluster.ctl("operator", "list") == [], every=1)
    ended = collections.Counter((op["rule"], op["state"]) for op in cluster.ctl("operator", "list", "--all"))
    checks.say(
        "       PD's last operators: " + ", ".join(f"{rule} {state} {n}" for (rule, state), n in sorted(ended.items()))
    )
    regions, reason = cluster.ask(0, "region", "verify", "--all")
    text = f"{len(regions)} of them" if regions else reason[-500:]
    checks.holds("all regions verify equal on all their stores", regions is not None, text)


def main():
    parser = argparse.ArgumentParser(
        prog="./dev faults churn", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--minutes", type=float, default=10, help="the duration")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options, checks = parser.parse_args(), Checks()
    with tempfile.TemporaryDirectory(prefix="flaredb-churn-", dir=options.dir) as folder:
        with FlareDB(pathlib.Path(folder) / "flaredb", ["--verify-every", "0"], pinned=False) as cluster:
            try:
                churn(cluster, checks, options.minutes)
            except BaseException:
                for log in sorted(cluster.folder.glob("*.log")):
                    print(f"  {log.name}: {log.read_text()[-1500:]}", file=sys.stderr)
                raise
    checks.end()


if __name__ == "__main__":
    main()
