"""The consumer of a replication slot, which collects the numbers of a bank's transfers from pgoutput's messages."""

import struct

from tests.faults.together.patience import require

PEEK = """
SELECT (lsn - '0/0')::numeric, lsn::text, data
FROM pg_logical_slot_peek_binary_changes(%s, NULL, NULL, 'proto_version', '1', 'publication_names', 'bank')
"""
# An Insert message up to its first value: I, the table, N, the number of columns, t, and the value's length.
INSERT_HEAD = struct.Struct("!cIchcI")


class SlotReader:
    def __init__(self, name):
        self.name = name
        self.numbers = []
        # The end of the last transaction in `numbers`, and the last position whose confirmation has succeeded.
        self.read_position = 0
        self.confirmed_position = 0

    def read(self, session):
        inserted = []
        last_commit = None
        for position, lsn, message in session.run(PEEK, self.name):
            if message.startswith(b"I"):
                length = INSERT_HEAD.unpack_from(message)[-1]
                inserted.append(int(message[INSERT_HEAD.size :][:length]))
            elif message.startswith(b"C"):
                self.take(position, inserted)
                inserted = []
                last_commit = lsn

        if last_commit:
            session.run("SELECT pg_replication_slot_advance(%s, %s::pg_lsn)", self.name, last_commit)
            self.confirmed_position = self.read_position

    def take(self, position, numbers):
        require(position > self.confirmed_position, f"the slot repeats the confirmed transfers {numbers}")

        # After a confirmation that has failed, the slot rightly sends the same transactions again.
        if position > self.read_position:
            self.numbers += numbers
            self.read_position = position
