"""Writes the messages of a slot to a file, and confirms each transaction once it is written.

follow_psycopg2.py CONNINFO SLOT PUBLICATION FILE
"""

import sys

import psycopg2.extras

conninfo, slot, publication, path = sys.argv[1:]
cursor = psycopg2.connect(conninfo, connection_factory=psycopg2.extras.LogicalReplicationConnection).cursor()
cursor.start_replication(slot, options={"proto_version": 1, "publication_names": publication}, status_interval=1)
with open(path, "wb") as file:

    def write(message):
        file.write(message.payload + b"\n")
        if message.payload.startswith(b"C"):
            file.flush()
            cursor.send_feedback(flush_lsn=message.data_start)

    cursor.consume_stream(write)
