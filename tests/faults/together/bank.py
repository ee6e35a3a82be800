"""The checked workload: numbered transfers between accounts, and the client's own record of their outcomes."""

import collections
import dataclasses
import threading

import psycopg

from tests.faults.together.patience import is_setback, require, until

ACCOUNTS = 20
# No key covers `number`, so that a transfer that is applied twice shows as two rows.
TABLES = [
    "CREATE TABLE accounts_{bank} (id int PRIMARY KEY, balance bigint NOT NULL)",
    """CREATE TABLE ledger_{bank} (
        number int NOT NULL, payer int, payee int, amount int, id uuid PRIMARY KEY DEFAULT gen_random_uuid())""",
    "CREATE INDEX ledger_{bank}_number ON ledger_{bank} (number)",
]
# In one snapshot: all transfers, and the accounts whose balance is what the ledger says.
STATE = """
SELECT ARRAY(SELECT number FROM ledger_{bank}), count(*)
FROM accounts_{bank} a
LEFT JOIN (SELECT payer AS id, sum(amount) AS paid FROM ledger_{bank} GROUP BY 1) p USING (id)
LEFT JOIN (SELECT payee AS id, sum(amount) AS received FROM ledger_{bank} GROUP BY 1) r USING (id)
WHERE balance = coalesce(received, 0) - coalesce(paid, 0)
"""


@dataclasses.dataclass(frozen=True)
class Mark:
    """A moment of a bank. Whatever has a transfer from `next_number` on must have all the `acknowledged` ones."""

    acknowledged: frozenset
    next_number: int


class Bank:
    """The bank of one database, after which its tables are named."""

    def __init__(self, name):
        self.name = name
        self.lock = threading.Lock()
        self.next_number = 1
        self.acknowledged = set()
        self.rolled_back = set()

    def transfer(self, session, rng):
        with self.lock:
            number = self.next_number
            self.next_number += 1

        payer, payee = rng.sample(range(ACCOUNTS), 2)
        amount = rng.randrange(1, 100)
        is_committing = False
        try:
            session.run("BEGIN")
            for account, change in sorted([(payer, -amount), (payee, amount)]):
                session.run(f"UPDATE accounts_{self.name} SET balance = balance + %s WHERE id = %s", change, account)
            session.run(f"INSERT INTO ledger_{self.name} VALUES (%s, %s, %s, %s)", number, payer, payee, amount)
            is_committing = True
            session.run("COMMIT")
        except psycopg.Error as error:
            if not is_setback(error):
                raise
            if not is_committing or error.sqlstate in ("40001", "40P01"):
                with self.lock:
                    self.rolled_back.add(number)
            return

        with self.lock:
            self.acknowledged.add(number)

    def mark(self):
        with self.lock:
            return Mark(frozenset(self.acknowledged), self.next_number)

    def check_numbers(self, numbers, mark):
        """Checks the transfers that some copy of the ledger has."""
        counts = collections.Counter(numbers)
        with self.lock:
            revived = self.rolled_back & counts.keys()

        lost = mark.acknowledged - counts.keys()
        doubled = [number for number, count in counts.items() if count > 1]
        require(not lost, f"{len(lost)} acknowledged transfers of {self.name} are lost: {sorted(lost)[:10]}")
        require(not doubled, f"{len(doubled)} transfers of {self.name} are doubled: {sorted(doubled)[:10]}")
        require(not revived, f"transfers of {self.name} that were rolled back are there: {sorted(revived)[:10]}")

    def check(self, session, mark):
        """Checks the tables that `session` sees, which must have reached `mark`. Returns their transfers."""
        [(numbers, right_accounts)] = until("the bank is read", lambda: session.run(STATE.format(bank=self.name)))
        self.check_numbers(numbers, mark)
        require(right_accounts == ACCOUNTS, f"only {right_accounts} accounts of {self.name} agree with the ledger")
        return sorted(numbers)

    def follow(self, session):
        """Waits until a transfer that has not begun yet shows in `session`, and checks the tables there."""
        mark = self.mark()
        arrived = f"SELECT number FROM ledger_{self.name} WHERE number >= %s LIMIT 1"
        until("a new transfer arrives", lambda: session.value(arrived, mark.next_number))
        return self.check(session, mark)
