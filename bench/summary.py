"""The benchmarks behind a release's table of speeds, one after another, with one binary and beside PostgreSQL 18.

    ./dev bench summary [--only NAME,…]

Takes about 15 minutes on two cores. Fails at the end if one of the benchmarks has failed or missed a limit.
"""

import argparse
import os
import pathlib
import shlex
import subprocess

DEV = pathlib.Path(__file__).parent.parent / "dev"

# The arguments of `./dev bench`, by the name that --only takes.
BENCHMARKS = {
    "pgbench": "pgbench --only tpcb-like,update-one,select-only,large --rounds 3 --seconds 2",
    "gateways": "gateways --kinds tpcb-like --rounds 3 --seconds 3",
    "tpcc": "tpcc --rounds 3 --seconds 8",
    "shop": "application short --workload shop --clients 1 --modes prepared --rounds 1 --seconds 1",
    "tracker": "application short --workload tracker --clients 1 --modes prepared --rounds 1 --seconds 1",
    "functions": "functions --rounds 3",
    "writes": "writes",
    "tpch": "tpch --scale 1 --rounds 1",
}


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="./dev bench summary", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", type=lambda text: text.split(","), default=BENCHMARKS, help=", ".join(BENCHMARKS))
    options = parser.parse_args()

    if unknown := set(options.only) - set(BENCHMARKS):
        parser.error(f"no such benchmark: {', '.join(sorted(unknown))}")
    return options


def main() -> None:
    options = arguments()
    for program in (os.environ["FLAREDB_BIN"], f"{os.environ['FLAREDB_POSTGRES_BIN']}/postgres"):
        subprocess.run([program, "--version"], check=True)

    failures = []
    for name in options.only:
        print(f"\n$ ./dev bench {BENCHMARKS[name]}", flush=True)
        if subprocess.run([DEV, "bench", *shlex.split(BENCHMARKS[name])]).returncode != 0:
            failures.append(name)

    if failures:
        raise SystemExit("\nfailed or missed a limit: " + ", ".join(failures))


if __name__ == "__main__":
    main()
