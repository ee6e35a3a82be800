"""What an open console costs pgbench on three nodes. The exit code is 1 above 5 %.

    ./dev bench console [--regions 10000] [--page overview]

Runs with and without the console take turns. The console is a client that sends the requests of a page at the page's
intervals. No browser runs, because an operator's browser does not use the cores of the database.
"""

import argparse
import contextlib
import http.client
import json
import pathlib
import statistics
import tempfile
import threading
import time

from tests.harness import pgbench, tables
from tests.harness.servers import FlareDB

COST_MAX = 0.05
ALL_CHARTS = "throughput,latency,errors,sessions,cpu,memory,disk_writes,disk_space"
# The requests of each page with their intervals in seconds, as in server/console/assets.
# All pages also poll the cluster and the session.
PAGES = {
    "overview": {"charts?names=throughput,latency&window_ms=300000&width=450": 5, "attention": 5},
    "heat": {"heat_map": 10},
    "metrics": {f"charts?names={ALL_CHARTS}&window_ms=3600000&width=700": 5},
    "statements": {"statements": 5},
    "sessions": {"sessions": 2},
    "usage": {"usage": 2},
    "jobs": {"jobs": 2},
}


class Console:
    """A login to the console of a node."""

    def __init__(self, port):
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
        self.headers = {"X-FlareDB-Token": "none"}
        response, body = self.request("login", json.dumps({"user": "postgres", "database": "postgres"}))
        self.headers = {
            "X-FlareDB-Token": json.loads(body)["token"],
            "Cookie": response.getheader("Set-Cookie").split(";")[0],
        }
        self.refresh_seconds = json.loads(self.request("cluster")[1])["refresh_ms"] / 1000

    def request(self, path, body=None):
        self.connection.request("POST" if body else "GET", f"/api/{path}", body, self.headers)
        response = self.connection.getresponse()
        body = response.read()
        if response.status != 200:
            raise RuntimeError(f"/api/{path}: {response.status} {body.decode()}")
        return response, body


@contextlib.contextmanager
def open_console(port, page):
    """Polls in the background while the block runs."""
    console, closed, errors = Console(port), threading.Event(), []
    intervals = {"cluster": console.refresh_seconds, "session": 5, **PAGES[page]}

    def poll():
        due = dict.fromkeys(intervals, 0.0)
        try:
            while not closed.wait(max(0.0, min(due.values()) - time.monotonic())):
                path = min(due, key=due.get)
                console.request(path)
                due[path] = time.monotonic() + intervals[path]
        except (OSError, RuntimeError, http.client.HTTPException) as error:
            errors.append(error)

    thread = threading.Thread(target=poll)
    thread.start()
    # Start the run halfway between two refreshes, so that it holds its share of them but not the login.
    time.sleep(console.refresh_seconds / 2)
    try:
        yield
    finally:
        closed.set()
        thread.join()
    if errors:
        raise SystemExit(f"the console failed: {errors[0]}")


def add_regions(cluster, count):
    """Cuts a table that pgbench does not use into so many regions."""
    with pgbench.connect(cluster) as session:
        session.execute("CREATE TABLE idle (id int PRIMARY KEY)")
        tables.cut(session, "idle", list(range(count)))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--page", choices=PAGES, default="overview")
    parser.add_argument("--regions", type=int, default=0, help="idle regions that are added first")
    parser.add_argument("--workload", default="tpcb-like", help="one of pgbench's scripts")
    parser.add_argument("--scale", type=int, default=10)
    parser.add_argument("--clients", type=int, default=8)
    parser.add_argument("--seconds", type=int, default=20)
    parser.add_argument("--rounds", type=int, default=6)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, FlareDB(pathlib.Path(folder, "cluster")) as cluster:
        pgbench.initialise(cluster, options.scale)
        add_regions(cluster, options.regions)

        def tps(is_open):
            with open_console(cluster.http[0], options.page) if is_open else contextlib.nullcontext():
                return pgbench.run(cluster, options.workload, "prepared", options.clients, options.seconds).tps

        tps(False)  # Fills the caches.
        costs = []
        for number in range(options.rounds):
            # The order alternates, so that a drift of the machine's speed cancels out.
            result = {is_open: tps(is_open) for is_open in ((False, True), (True, False))[number % 2]}
            costs.append(1 - result[True] / result[False])
            print(f"closed {result[False]:.0f} tps, open {result[True]:.0f} tps: {costs[-1]:+.1%}", flush=True)
    cost = statistics.median(costs)
    print(f"The page {options.page} costs {cost:.1%} (median of {options.rounds} rounds); the limit is {COST_MAX:.0%}.")
    raise SystemExit(cost > COST_MAX)


if __name__ == "__main__":
    main()
