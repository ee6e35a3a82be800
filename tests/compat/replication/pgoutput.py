"""Reads files of pgoutput messages as pg_recvlogical writes them: each message is followed by a newline."""

import contextlib
import struct

from tests.compat.replication.bank import ACCOUNTS_TABLE


class Reader:
    """Raises EOFError where the file ends."""

    def __init__(self, data):
        self.data, self.at = data, 0

    def take(self, length):
        if self.at + length > len(self.data):
            raise EOFError
        self.at += length
        return self.data[self.at - length : self.at]

    def numbers(self, layout):
        return struct.unpack(f">{layout}", self.take(struct.calcsize(f">{layout}")))

    def name(self):
        return b"".join(iter(lambda: self.take(1), b"\0")).decode()

    def row(self):
        return [self.take(*self.numbers("I")) if self.take(1) == b"t" else None for _ in range(*self.numbers("H"))]


def transactions(path):
    """Yields (commit LSN, changes) for each whole transaction in a file. A change is (table, id, balance)."""
    reader, tables, commit_lsn, changes = Reader(path.read_bytes()), {}, None, None
    with contextlib.suppress(EOFError):
        while True:
            match reader.take(1):
                case b"B":
                    commit_lsn, changes = reader.numbers("QQI")[0], []
                case b"R":
                    oid, _, name = *reader.numbers("I"), reader.name(), reader.name()
                    tables[oid] = name
                    for _ in range(reader.numbers("cH")[1]):
                        reader.take(1), reader.name(), reader.take(8)
                case b"I" | b"U":
                    table, row = tables[reader.numbers("Ic")[0]], reader.row()
                    changes.append((table, int(row[0]), int(row[1]) if table == ACCOUNTS_TABLE else None))
                case b"C":
                    _, lsn, end_lsn, _ = reader.numbers("BQQQ")
                    if not commit_lsn == lsn < end_lsn:
                        raise SystemExit(
                            f"{path}: Begin at {commit_lsn:X} has a Commit at {lsn:X} that ends at {end_lsn:X}"
                        )
                    yield commit_lsn, changes
                case other:
                    raise SystemExit(f"{path}: unexpected message {other} at byte {reader.at}")
            reader.take(1)
