"""Random requests to the admin API, valid and not, beside a bank workload on five nodes.

    ./dev faults admin-api [--minutes 10] [--seed N] [--kills] [--dir DIR]

The calls and their fields come from reflection, so a new one is tried at once. Each field gets a sensible value, an odd
one, or none; some requests are random bytes. Fails when the bank's total or its number of rows changes, a node ends, a
log has a panic, a status is INTERNAL or UNKNOWN, an operation does not end, or the replicas or indexes differ.
"""

import argparse
import collections
import pathlib
import random
import sys
import tempfile
import threading
import time

from tests.faults import churn
from tests.harness import tables
from tests.harness.checks import Checks, wait_for
from tests.harness.grpc_clients import restart_with_grpc
from tests.harness.servers import FlareDB

SERVICES = ["flaredb.admin.v1.Admin", "flaredb.admin.v1.Encryption"]
CALLERS = 3
CALL_SECONDS = 8
KILL_EVERY_SECONDS = 45
MOST_REGIONS = 80
# A cluster keeps four of its five stores, so that its replicas can still move.
LEAST_STORES = 4
WEIGHTS = {"SplitRegion": 8, "MergeRegion": 10, "MoveReplica": 10, "TransferLeader": 8, "UndrainStore": 3}
ODD_NUMBERS = [0, 1, 2, 999, 2**31 - 1, 2**32 - 1, 2**63, 2**64 - 1]
ODD_TEXTS = ["", " ", "\0", "é", "'", '"', "a.b.c.d", "..", "%s", "x" * 5000, "-1", "1e999", "NULL", "now", "\n"]
OTHER_TABLES = """
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE TABLE odd (name text, mood mood, n numeric, doc jsonb, PRIMARY KEY (name, mood));
CREATE INDEX odd_n ON odd (n DESC, lower(name)); CREATE INDEX odd_doc ON odd USING gin (doc);
INSERT INTO odd SELECT n, 'glad', n, jsonb_build_object('n', n) FROM generate_series(1, 500) n;
CREATE TABLE keyless AS SELECT generate_series(1, 500) n; CREATE VIEW seen AS TABLE odd;
CREATE TABLE sharded (id int PRIMARY KEY WITH (hash_shards = 4)); INSERT INTO sharded TABLE keyless;
CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY HASH (id);
CREATE TABLE part PARTITION OF parted FOR VALUES WITH (MODULUS 1, REMAINDER 0); INSERT INTO parted TABLE keyless
"""
FILLED_TABLES = ["odd", "keyless", "sharded", "parted"]


class Requests:
    """Makes random requests. Those that name a place or a file name only ones in `folder`."""

    def __init__(self, chance, folder):
        self.chance = chance
        self.folder = folder
        self.regions = []
        self.stores = []
        self.region = None

    def fill(self, message, odd_share):
        for field in message.DESCRIPTOR.fields:
            if self.chance.random() < self.presence(message, field, odd_share):
                is_odd = self.chance.random() < odd_share
                for _ in range(self.chance.choice([1, 1, 1, 2, 5]) if field.is_repeated else 1):
                    self.set(message, field, is_odd, odd_share)
        return message

    @staticmethod
    def presence(message, field, odd_share):
        rare = {"key", "hex", "epoch", "pin", "index", "database", "start_key", "end_key", "page_token", "until"}
        rare |= {"key_file", "key_from_nodes", "trusted_store_id", "nanos", "log_every", "catch_up", "keep"}
        if field.name in rare or (field.name == "region_id" and getattr(message, "keys", None)):
            return 0.03 + odd_share
        return 0.6 if field.name in ("request_id", "wait", "hold", "keys") else 1 - odd_share

    def set(self, message, field, is_odd, odd_share):
        if field.message_type:
            part = getattr(message, field.name)
            self.fill(part.add() if field.is_repeated else part, odd_share)
            return

        value = self.value(field, is_odd)
        try:
            if field.is_repeated:
                getattr(message, field.name).append(value)
            else:
                setattr(message, field.name, value)
        except ValueError:
            # The number does not fit into the field.
            pass

    def value(self, field, is_odd):
        choice = self.chance.choice
        if field.name in ("location", "key_file"):
            return choice(["", "relative", f"{self.folder}/a\0b"] if is_odd else [f"{self.folder}/{field.name}"])
        if field.type == field.TYPE_BOOL:
            return choice([True, False])
        if field.type == field.TYPE_STRING:
            return choice(ODD_TEXTS) if is_odd else self.text(field.name)
        return choice([*ODD_NUMBERS, -1]) if is_odd else self.number(field.name)

    def text(self, name):
        choice = self.chance.choice
        if name in ("hex", "start_key", "end_key", "page_token"):
            key = choice(self.regions).start_key
            near = key + self.chance.randbytes(self.chance.randrange(10)).hex()
            return choice([key, near, key[:-2], key[:-2] + "7f", key + "00", key + "01", key + "ff" * 9])
        return {
            "table": choice([churn.TABLE] * 6 + [*FILLED_TABLES, "part", "seen", "pg_class", "postgres.public.odd"]),
            "database": choice(["postgres", "template1"]),
            "index": choice(["odd_n", "odd_doc", "odd_pkey", "bank_pkey"]),
            "values": choice([str(self.chance.randrange(churn.ACCOUNTS))] * 5 + ["glad"]),
            "request_id": f"r{self.chance.randrange(3000)}",
            "id": f"r{self.chance.randrange(3000)}",
            "name": choice(["balance-region", "balance-leader", "colocate-leader", "hot-region"]),
        }.get(name, "postgres")

    def number(self, name):
        choice = self.chance.choice
        at = self.regions.index(self.region)
        return {
            "region_id": self.region.id,
            "into_region_id": self.regions[(at + choice([-1, 1])) % len(self.regions)].id,
            "from_store_id": choice(self.region.replicas).store_id,
            "to_store_id": choice(self.stores).id,
            "store_id": choice(self.stores).id,
            "trusted_store_id": choice(self.stores).id,
        }.get(name, self.chance.randrange(4))


class Api:
    """Calls the methods of a cluster's nodes, which reflection has listed."""

    def __init__(self, cluster):
        import grpc
        from google.protobuf import descriptor_pool, message_factory
        from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase

        self.error = grpc.RpcError
        self.message_class = message_factory.GetMessageClass
        self.channels = [grpc.insecure_channel(f"127.0.0.1:{port}") for port in cluster.grpc]
        self.pool = descriptor_pool.DescriptorPool(ProtoReflectionDescriptorDatabase(self.channels[0]))
        services = [self.pool.FindServiceByName(name) for name in SERVICES]
        self.methods = {method.name: method for service in services for method in service.methods}

    def request(self, name, **fields):
        return self.message_class(self.methods[name].input_type)(**fields)

    def call(self, node, name, encoded):
        """Returns the name of the status code, and the answer or the error's text."""
        method = self.methods[name]
        send = self.channels[node].unary_unary(f"/{method.containing_service.full_name}/{name}")
        try:
            return "OK", self.message_class(method.output_type).FromString(send(encoded, timeout=CALL_SECONDS))
        except self.error as error:
            return error.code().name, error.details()

    def ask(self, name, also="OK", **fields):
        """Returns the answer of the first node that has one, or has the status `also`."""

        def attempt():
            calls = (
                self.call(n, name, self.request(name, **fields).SerializeToString()) for n in range(len(self.channels))
            )
            return next(([answer] for code, answer in calls if code in ("OK", also)), None)

        return wait_for(name, 120, attempt)[0][0]


class Callers:
    """Threads that send random requests."""

    def __init__(self, api, folder, seed):
        self.api = api
        self.stop = threading.Event()
        self.codes = collections.Counter()
        self.successes = collections.Counter()
        self.faults = []
        self.removed_store = None
        requests = [Requests(random.Random(seed + n), folder) for n in range(CALLERS)]
        self.threads = [threading.Thread(target=self.run, args=(one,)) for one in requests]

    def run(self, requests):
        try:
            while not self.stop.is_set():
                requests.regions = list(self.api.ask("ListRegions").regions)
                requests.stores = list(self.api.ask("ListStores").stores)
                for _ in range(10):
                    self.send(requests)
        except BaseException as error:
            self.faults.append(repr(error))

    def send(self, requests):
        chance = requests.chance
        names = list(self.api.methods)
        (name,) = chance.choices(names, [WEIGHTS.get(name, 1) for name in names])
        if name == "SplitRegion" and len(requests.regions) > MOST_REGIONS:
            name = "MergeRegion"

        requests.region = chance.choice(requests.regions)
        request = requests.fill(self.api.request(name), chance.choice([0, 0, 0.1, 0.4]))
        if name == "RemoveStore" and request.store_id in [store.id for store in requests.stores]:
            request.store_id = self.removed_store
        is_garbage = chance.random() < 0.03 and "Backup" not in name and name != "RemoveStore"
        encoded = chance.randbytes(chance.randrange(40)) if is_garbage else request.SerializeToString()

        code, answer = self.api.call(chance.randrange(len(self.api.channels)), name, encoded)
        self.codes[code] += 1
        self.successes[name] += code == "OK"
        # tonic answers INTERNAL to bytes that are no message, as gRPC prescribes.
        if code in ("INTERNAL", "UNKNOWN", "DATA_LOSS") and not is_garbage and "this node stops" not in answer:
            self.faults.append(f"{name} {str(request)[:300]!r}: {code} {answer[:300]}")


def kill_pd(cluster, chance):
    node = cluster.pd_leader()
    cluster.kill(node)
    time.sleep(chance.uniform(0, 3))
    cluster.restart(node)


def settle(api):
    """Ends what the requests have left behind that would never end by itself."""
    api.ask("DeleteBackupSchedule")
    for store in api.ask("ListStores").stores:
        if store.draining:
            # A removal may have ended meanwhile.
            api.ask("UndrainStore", also="FAILED_PRECONDITION", store_id=store.id)
    wait_for("all operations to end", 180, lambda: not api.ask("ListOperations", running_only=True).operations, every=1)


def report(cluster, checks, bank, callers):
    checks.say(f"       statuses: {dict(callers.codes.most_common())}")
    checks.say(f"       successes: {dict(callers.successes.most_common())}")
    checks.holds("regions are split, merged and moved", all(callers.successes[name] for name in WEIGHTS))
    checks.holds("no status tells of a fault", not callers.faults, "; ".join(callers.faults[:5]))

    # The node of a removed store ends, as it should.
    removed = {store["address"] for store in cluster.ctl("store", "list", "--all") if store["state"] == "removed"}
    ended = [n for n, process in enumerate(cluster.processes) if process.poll() is not None]
    checks.holds("no node ends", all(n == len(cluster.grpc) - 1 and removed for n in ended), ended or "")
    logs = "".join(log.read_text(errors="replace") for log in cluster.folder.glob("*.log"))
    checks.holds("no log has a panic", "panicked" not in logs)

    text = f"{bank.transfers} transfers, {bank.audits} sums {bank.wrong[:3] or ''}; errors: {dict(bank.errors)}"
    checks.holds("the bank's sum and its rows stay", bank.audits > 0 and not bank.wrong, text)
    for node in range(LEAST_STORES):
        session = tables.connect(cluster, node)
        counts = [session.execute(f"SELECT count(*) FROM {name}").fetchone()[0] for name in FILLED_TABLES]
        checks.holds(f"node {node + 1} reads all rows of the other tables", set(counts) == {500}, counts)
    for verb in (["region", "verify", "--all"], ["check"]):
        answer, reason = cluster.ask(0, *verb)
        checks.holds(
            f"ctl {' '.join(verb)} finds nothing", answer is not None, "" if answer is not None else reason[-500:]
        )


def run(cluster, checks, options):
    session = tables.connect(cluster, 0)
    churn.create_bank(session)
    session.execute(OTHER_TABLES)
    cluster.store(cluster.join())
    last_store = cluster.store(cluster.join())

    api = Api(cluster)
    callers = Callers(api, cluster.folder, options.seed)
    callers.removed_store = last_store
    chance = random.Random(options.seed)
    end = time.monotonic() + options.minutes * 60
    with churn.Bank(cluster) as bank:
        for thread in callers.threads:
            thread.start()
        try:
            while (left := end - time.monotonic()) > 0:
                time.sleep(min(left, KILL_EVERY_SECONDS))
                if options.kills and left > KILL_EVERY_SECONDS:
                    kill_pd(cluster, chance)
        finally:
            callers.stop.set()
            for thread in callers.threads:
                thread.join()
        settle(api)
    report(cluster, checks, bank, callers)


def main():
    parser = argparse.ArgumentParser(
        prog="./dev faults admin-api", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--minutes", type=float, default=10, help="the duration")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--kills", action="store_true", help=f"kills PD's node every {KILL_EVERY_SECONDS} s")
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()
    restart_with_grpc()

    checks = Checks()
    checks.say(f"seed {options.seed}")
    with (
        tempfile.TemporaryDirectory(prefix="flaredb-admin-api-", dir=options.dir) as folder,
        FlareDB(pathlib.Path(folder) / "flaredb", ["--verify-every", "0"], pinned=False) as cluster,
    ):
        try:
            run(cluster, checks, options)
        except BaseException:
            for log in sorted(cluster.folder.glob("*.log")):
                print(f"  {log.name}: {log.read_text()[-1500:]}", file=sys.stderr)
            raise
    checks.end()


if __name__ == "__main__":
    main()
