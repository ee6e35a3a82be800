"""The fault test `maintenance`. `__main__` describes it."""

import os

# Debian's psycopg waits with select(2), which refuses the descriptors of a process with a thousand sessions.
os.environ.setdefault("PSYCOPG_WAIT_FUNC", "wait_selector")
