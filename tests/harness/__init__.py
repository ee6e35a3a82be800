"""Python code shared by benchmarks, fault tests and compatibility suites. `./dev` runs each of them with `python3 -m`."""
