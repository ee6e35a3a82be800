"""Makes the Python code of tests/harness, tests/faults and tests/compat importable from the repository's root."""
