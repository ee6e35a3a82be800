"""The CPU time of the busiest thread for a transaction of TPC-C, on three nodes that are configured for 16 cores.

    ./dev bench cores [--baseline BINARY]

However many cores a node has, it completes at most 1 ÷ that time transactions a second. The figure comes from a machine
of any size, so it cannot show how threads wait for each other's locks.
"""

import collections
import contextlib
import pathlib
import statistics
import tempfile
from typing import NamedTuple

from bench.transactions import WAREHOUSES, Load, argument_parser, tpcc_load
from tests.harness import tpcc
from tests.harness.report import Report
from tests.harness.servers import FlareDB

CORES = 16
# Threads that take less for a transaction are not printed.
LEAST_US = 5


class Thread(NamedTuple):
    name: str
    id: int


class ManyCores(FlareDB):
    def node_flags(self, n: int) -> list[str]:
        return ["--cpus", str(CORES)]

    def environment(self, n: int) -> dict[str, str]:
        return {"TOKIO_WORKER_THREADS": str(CORES)}

    def __exit__(self, *_: object) -> None:
        self.kill(*range(self.count))

    def thread_nanoseconds(self) -> collections.Counter[Thread]:
        """The CPU time of each live thread of all nodes. See sched-stats in Linux's documentation."""
        times: collections.Counter[Thread] = collections.Counter()
        for process in self.processes:
            for task in pathlib.Path(f"/proc/{process.pid}/task").iterdir():
                with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                    thread = Thread((task / "comm").read_text().strip(), int(task.name))
                    times[thread] = int((task / "schedstat").read_text().split()[0])
        return times


def busiest_by_name(cluster: ManyCores, load: Load, seconds: int) -> collections.Counter[str]:
    """Runs the load. Returns the microseconds for a transaction of the busiest thread of each name."""
    before = cluster.thread_nanoseconds()
    count = load(seconds)

    busiest: collections.Counter[str] = collections.Counter()
    for thread, nanoseconds in (cluster.thread_nanoseconds() - before).items():
        busiest[thread.name] = max(busiest[thread.name], round(nanoseconds / 1000 / count))
    return busiest


def main() -> None:
    options = argument_parser("cores", __doc__).parse_args()
    binaries = {"FlareDB": None} | {f"baseline {n}": binary for n, binary in enumerate(options.baseline, 1)}

    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(dir=options.dir)))
        loads = {}
        for name, binary in binaries.items():
            cluster = stack.enter_context(ManyCores(folder / name, pinned=False, name=name, binary=binary))
            tpcc.load(cluster, WAREHOUSES, options, is_split=False)
            loads[cluster] = tpcc_load(cluster)
            loads[cluster](options.warm_up)

        rounds = collections.defaultdict(list)
        for cluster, load in list(loads.items()) * options.rounds:
            rounds[cluster.name].append(busiest_by_name(cluster, load, options.seconds))

    report = Report()
    busiest = {name: statistics.median(max(one.values()) for one in own) for name, own in rounds.items()}
    for name, own in rounds.items():
        report.head(f"{name}: CPU of the busiest thread of each name for a transaction, µs")
        medians = {thread: round(statistics.median(one[thread] for one in own)) for thread in own[-1]}
        for thread, microseconds in collections.Counter(medians).most_common():
            if microseconds >= LEAST_US:
                report.line(thread, microseconds)
        if name != "FlareDB":
            report.line("FlareDB's busiest thread ÷ this one's", busiest["FlareDB"] / busiest[name])


if __name__ == "__main__":
    main()
