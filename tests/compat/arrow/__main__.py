"""Parquet and Arrow Flight SQL, checked with pyarrow, DuckDB, polars and ADBC's driver.

    ./dev compat arrow [-k PATTERN] [-v]

Every type makes the round trip with its extreme values. The other tests cover damaged files, privileges, transactions,
TLS, and an export to a bucket by three nodes. That one needs rclone 1.65 or newer. The arguments are those of Python's
unittest.
"""

import sys
import unittest

from tests.harness.arrow_clients import restart_with_packages

MODULES = ["values", "parquet", "flight", "cluster"]

if "--help" in sys.argv:
    print(__doc__)
else:
    restart_with_packages()
    unittest.main(
        None,
        argv=["./dev compat arrow", *sys.argv[1:], *(f"tests.compat.arrow.{name}" for name in MODULES)],
        warnings="ignore",
    )
