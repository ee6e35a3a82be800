"""Python code shared by benchmarks, fault tests and compatibility suites. `./dev` runs those with `python3 -m`."""
