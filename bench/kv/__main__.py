"""A strong namespace of the KV service beside etcd, each with three nodes.

    ./dev bench kv [--keys 20000] [--value-bytes 100,10000] [--clients 8]

The clients are threads of Python, which limit the rate of short calls. So the servers' CPU time is printed too.
Fails if a read gives a wrong answer. A write stores the value that its key has, so reads need no order among clients.
"""

from __future__ import annotations

import argparse
import concurrent.futures
import contextlib
import functools
import pathlib
import random
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from typing import TYPE_CHECKING

from bench.transactions import Figures, medians
from tests.harness.arguments import positive
from tests.harness.grpc_clients import restart_with_grpc
from tests.harness.report import Report
from tests.harness.servers import READY_SECONDS
from tests.harness.systems import logs_on_failure

if TYPE_CHECKING:
    from bench.kv.stores import Pairs, Store

# The keys of a call that has several.
BATCH = 100


class Calls:
    """Each method makes one call for the key with a number, and returns whether the answer is right."""

    def __init__(self, store: Store, value_bytes: int) -> None:
        self.store = store
        self.value_bytes = value_bytes
        self.noise = random.Random(1).randbytes(1 << 20)

    def key(self, number: int) -> bytes:
        return b"%d/item/%010d" % (self.value_bytes, number)

    def value(self, number: int) -> bytes:
        start = number * 7919 % (len(self.noise) - self.value_bytes)
        return self.noise[start : start + self.value_bytes]

    def pairs(self, first: int, count: int) -> Pairs:
        return {self.key(number): self.value(number) for number in range(first, first + count)}

    def read(self, number: int) -> bool:
        return self.store.read(self.key(number)) == self.value(number)

    def scan(self, number: int) -> bool:
        return self.store.scan(self.key(number), self.key(number + BATCH)) == self.pairs(number, BATCH)

    def write(self, number: int, count: int = 1) -> bool:
        self.store.write(self.pairs(number, count))
        return True

    def swap(self, number: int) -> bool:
        return self.store.swap(self.key(number), self.value(number), self.value(number))


KINDS: dict[str, Callable[[Calls, int], bool]] = {
    "read": Calls.read,
    f"list {BATCH}": Calls.scan,
    "write": Calls.write,
    "compare-and-swap": Calls.swap,
    f"write {BATCH}": functools.partial(Calls.write, count=BATCH),
}


def run(calls: Calls, kind: str, options: argparse.Namespace) -> Figures:
    end = time.monotonic() + options.seconds

    def client(seed: int) -> int:
        numbers = random.Random(seed)
        count = 0
        while time.monotonic() < end:
            if not KINDS[kind](calls, numbers.randrange(options.keys - BATCH)):
                raise SystemExit(f"{calls.store.name}: {kind} has a wrong answer")
            count += 1
        return count

    before = calls.store.cpu_seconds()
    clients = concurrent.futures.ThreadPoolExecutor(options.clients)
    try:
        count = sum(clients.map(client, range(options.clients), timeout=options.seconds + READY_SECONDS))
    finally:
        # A call that hangs ends when its server is stopped.
        clients.shutdown(wait=False)
    return Figures(count / options.seconds, (calls.store.cpu_seconds() - before) * 1e6 / count)


def compare(both: list[Calls], options: argparse.Namespace, report: Report) -> None:
    for calls in both:
        for first in range(0, options.keys, BATCH):
            calls.write(first, BATCH)

    for kind in KINDS:
        rounds: dict[Calls, list[Figures]] = {calls: [] for calls in both}
        for number in range(options.rounds):
            # The order alternates, because a store's deferred work falls into the next turn.
            for calls in reversed(both) if number % 2 else both:
                rounds[calls].append(run(calls, kind, options))

        ours, peer = map(medians, rounds.values())
        note = f"{ours.tps:,.0f} : {peer.tps:,.0f} a second; CPU {ours.cpu_us:,.0f} : {peer.cpu_us:,.0f} µs"
        report.line(kind, ours.tps / peer.tps, note)


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="./dev bench kv", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--keys", type=positive, default=20_000)
    parser.add_argument("--value-bytes", type=lambda text: list(map(positive, text.split(","))), default=[100, 10_000])
    parser.add_argument("--clients", type=positive, default=8)
    parser.add_argument("--seconds", type=positive, default=1, help="of each turn")
    parser.add_argument("--rounds", type=positive, default=4)
    parser.add_argument("--dir", help="where data goes; must be a disk, not memory")
    options = parser.parse_args()
    if options.keys <= BATCH:
        parser.error(f"--keys must be above {BATCH}")

    restart_with_grpc()
    from bench.kv import stores

    # SIGTERM unwinds the stack as Ctrl-C does, so that servers are stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    report = Report()
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(dir=options.dir)))
        stack.enter_context(logs_on_failure(folder))
        started = [stack.enter_context(start(folder / start.__name__)) for start in (stores.flaredb, stores.etcd)]
        for value_bytes in options.value_bytes:
            report.head(f"speed ÷ etcd's, values of {value_bytes:,} bytes")
            compare([Calls(store, value_bytes) for store in started], options, report)


if __name__ == "__main__":
    main()
