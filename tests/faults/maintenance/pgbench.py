"""pgbench's `tpcb-like` with prepared statements, for as long as the work takes."""

import re
import signal
import subprocess
import threading

CLIENTS = 4
A_DAY = 86_400
ENDING_SECONDS = 60
SUMS = """
SELECT (SELECT count(*) FROM pgbench_history), (SELECT sum(delta) FROM pgbench_history),
    (SELECT sum(abalance) FROM pgbench_accounts), (SELECT sum(tbalance) FROM pgbench_tellers),
    (SELECT sum(bbalance) FROM pgbench_branches)"""


class Pgbench:
    """Runs during a `with` block. pgbench tries each transaction once, and prints each error as it comes."""

    def __init__(self, journal, route, rate):
        self.journal = journal
        self.route = route
        self.rate = rate
        self.transactions = None

    def __enter__(self):
        command = ["pgbench", "-h", "127.0.0.1", "-p", self.route.port, "-U", "postgres", "-n", "-M", "prepared"]
        command += ["-c", CLIENTS, "-R", self.rate, "-T", A_DAY, "--verbose-errors", "postgres"]
        self.process = subprocess.Popen([*map(str, command)], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        self.reader = threading.Thread(target=self.read_errors, daemon=True)
        self.reader.start()
        return self

    def __exit__(self, *_):
        # pgbench takes this signal for the end of its time: it finishes its transactions, and prints its summary.
        self.process.send_signal(signal.SIGALRM)
        try:
            self.process.wait(ENDING_SECONDS)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
        self.reader.join()

        if processed := re.search(r"actually processed: (\d+)", self.process.stdout.read()):
            self.transactions = int(processed[1])
        if self.process.returncode != 0:
            self.fail(f"it has ended with {self.process.returncode}")

    def fail(self, error):
        self.journal.fail(self.route.name, "pgbench", error)

    def read_errors(self):
        for line in self.process.stderr:
            if line.startswith("pgbench: "):
                self.fail(line.removeprefix("pgbench: "))

    def check(self, session, report):
        rows, *sums = session.execute(SUMS).fetchone()
        is_right = rows and rows == self.transactions and len(set(sums)) == 1
        report.holds("pgbench's sums agree", is_right, f"{rows} rows of {self.transactions} transactions, sums {sums}")
