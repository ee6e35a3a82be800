"""Prints what the operator does and what goes wrong for clients, in the order of time."""

import collections
import datetime
import re
import threading
import time

import psycopg

# Further errors of one kind are only counted, until the next step.
PRINTED_ERRORS = 3


def describe(error):
    text = " ".join(str(error).split())
    return f"{error.sqlstate or 'connection:'} {text}" if isinstance(error, psycopg.Error) else text


class Journal:
    def __init__(self):
        self.lock = threading.Lock()
        self.started = time.monotonic()
        self.step = "the set-up"
        # For each account, the number of errors of each kind.
        self.errors = collections.defaultdict(collections.Counter)
        self.errors_of_step = collections.Counter()

    def say(self, text):
        """Prints a line with the time in UTC, by which the nodes' logs can be searched."""
        now = datetime.datetime.now(datetime.UTC).strftime("%H:%M:%S.%f")[:-3]
        print(f"  {now} {time.monotonic() - self.started:6.1f} s  {text}\n", end="", flush=True)

    def begin(self, step):
        with self.lock:
            self.step = step
            self.errors_of_step.clear()
            self.say(step)

    def fail(self, account, client, error):
        """Counts an error of a client. `account` is the line of the report on which it shows."""
        text = describe(error)
        kind = f"{client}: {text[:6]}{re.sub(r'[0-9]+', 'N', text[6:])}"
        with self.lock:
            self.errors[account][kind] += 1
            self.errors_of_step[account, kind] += 1
            if self.errors_of_step[account, kind] <= PRINTED_ERRORS:
                self.say(f"  ERROR at '{self.step}', {account}, {client}: {text[:400]}")
