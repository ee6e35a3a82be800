"""A fixed-rate pgbench load, with the latency of each transaction.

Latency counts from the time at which a transaction was due, so it includes waiting behind stalled transactions.
"""

import contextlib
import dataclasses
import pathlib
import re
import subprocess
import tempfile
import time

# pgbench flushes its log every 4 KiB, so the last lines of a slow client appear late.
FLUSH_SECONDS = 60

UPDATE = """\\set id random({first}, {last})
UPDATE {table} SET n = n + 1 WHERE id = :id;
"""


@dataclasses.dataclass
class Done:
    """The due time and the end time of one transaction, in seconds since the epoch."""

    due: float
    end: float

    @property
    def took_ms(self):
        return (self.end - self.due) * 1000


def options(port, script, clients):
    return [
        "pgbench",
        "-h",
        "127.0.0.1",
        "-p",
        str(port),
        "-U",
        "postgres",
        "-n",
        "-f",
        script,
        "-M",
        "prepared",
        "-c",
        str(clients),
    ]


class Load:
    """Updates random rows of `table` through `nodes`, at a total of `rate` per second, during a `with` block."""

    def __init__(self, cluster, nodes, table, rows, rate, clients=4):
        self.cluster, self.nodes, self.rate, self.clients = cluster, nodes, rate, clients
        self.text = UPDATE.format(table=table, first=rows[0], last=rows[1])

    def __enter__(self):
        self.stack = contextlib.ExitStack()
        self.folder = pathlib.Path(self.stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-load-")))
        script = self.folder / "script.sql"
        script.write_text(self.text)
        self.processes = []
        for node in self.nodes:
            command = options(self.cluster.sql[node], str(script), self.clients)
            command += [
                "-T",
                "100000",
                "-R",
                str(self.rate / len(self.nodes)),
                "-l",
                f"--log-prefix={self.folder}/log{node}",
            ]
            with open(self.folder / f"errors{node}", "w") as errors:
                self.processes.append(
                    subprocess.Popen([*command, "postgres"], stdout=subprocess.DEVNULL, stderr=errors)
                )
        return self

    def __exit__(self, *_):
        for process in self.processes:
            process.kill()
            process.wait()
        self.stack.close()

    def errors(self):
        """The errors that clients received, one line each."""
        problems = []
        for node in self.nodes:
            for line in (self.folder / f"errors{node}").read_text().splitlines():
                if "error" in line.lower():
                    problems.append(f"node {node + 1}: {line}")
        return problems + [f"{failed} transactions failed" for failed in [self._read()[1]] if failed]

    def done(self, until=None):
        """The finished transactions, ordered by end time. Waits until the log reaches the time `until`."""
        end = time.monotonic() + FLUSH_SECONDS
        while True:
            found, _, reached = self._read()
            if until is None or reached >= until or time.monotonic() > end:
                return sorted(found, key=lambda d: d.end)
            if all(p.poll() is not None for p in self.processes):
                return sorted(found, key=lambda d: d.end)
            time.sleep(0.2)

    def _read(self):
        found, failed, reached = [], 0, []
        for node in self.nodes:
            last = 0.0
            for log in self.folder.glob(f"log{node}.*"):
                # Fields: client, number, latency in µs, script, end (s), end (µs), lag in µs.
                # The last line may be incomplete.
                for line in log.read_text().splitlines()[:-1]:
                    fields = line.split()
                    last = int(fields[4]) + int(fields[5]) / 1e6
                    if fields[2].isdigit():
                        found.append(Done(last - int(fields[2]) / 1e6, last))
                    else:
                        failed += 1
            reached.append(last)
        return found, failed, min(reached)


def worst_ms(done, begin, end):
    """The longest latency of a transaction that overlaps the interval, or 0 if there is none."""
    return max((d.took_ms for d in done if d.due < end and d.end > begin), default=0.0)


def most(cluster, nodes, table, rows, clients, seconds=5):
    """The transactions per second that the same clients reach without a rate limit."""
    with tempfile.TemporaryDirectory(prefix="flaredb-load-") as folder:
        script = pathlib.Path(folder) / "script.sql"
        script.write_text(UPDATE.format(table=table, first=rows[0], last=rows[1]))
        commands = [[*options(cluster.sql[n], str(script), clients), "-T", str(seconds), "postgres"] for n in nodes]
        started = [subprocess.Popen(c, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) for c in commands]
        outputs = [process.communicate()[0] for process in started]
    found = [re.search(r"tps = ([\d.]+) \(without", text) for text in outputs]
    if None in found:
        raise SystemExit("pgbench: " + "\n".join(outputs)[-2000:])
    return sum(float(f.group(1)) for f in found)
