"""Checks that the faults of other software, which FlareDB works around, still exist.

    ./dev compat upstream [FILTER]

Each script in tests/upstream shows one fault, and the code or test that it justifies names it. The scripts take crates
in the versions of Cargo.lock, the PostgreSQL of the other suites, and the latest pyarrow and rocksdict. Fails when a
fault no longer shows, so that its work-around and its script can go, or when a script is broken or named nowhere.
"""

import argparse
import pathlib
import subprocess

from tests.harness.checks import Checks

ROOT = pathlib.Path(__file__).resolve().parents[2]
# The exit status of `expect` in tests/upstream/common.bash.
OTHER_OUTCOME = 42


def files_that_name(script):
    search = ["git", "grep", "--untracked", "-lF", script.name, "--", ":!tests/upstream"]
    return subprocess.run(search, cwd=ROOT, capture_output=True, text=True).stdout.split()


def check(checks, script):
    users = ", ".join(files_that_name(script))
    if not users:
        checks.holds(f"{script.stem} is named where it matters", False)
        return

    done = subprocess.run([script], capture_output=True, text=True)
    if done.returncode == OTHER_OUTCOME:
        detail = f"it sees {done.stdout.strip()!r}. If the fault is mended, change {users}"
        checks.holds(f"{script.stem} still shows", False, detail)
    elif done.returncode != 0:
        checks.holds(f"{script.stem} runs", False, done.stderr.strip())
    else:
        checks.holds(f"{script.stem} still shows", True)


def main():
    parser = argparse.ArgumentParser(
        prog="./dev compat upstream", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("filter", nargs="?", default="", help="runs only the scripts whose names contain this")
    options, checks = parser.parse_args(), Checks()

    scripts = [script for script in sorted(ROOT.glob("tests/upstream/*.sh")) if options.filter in script.stem]
    if not scripts:
        parser.error(f"no script of tests/upstream has {options.filter!r} in its name")
    for script in scripts:
        check(checks, script)
    checks.end()


if __name__ == "__main__":
    main()
