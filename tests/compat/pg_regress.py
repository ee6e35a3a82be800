"""Runs PostgreSQL's regression files on FlareDB and on PostgreSQL 18, and compares the output of each statement.

    ./dev compat pg_regress [FILE … | all] [--sources FOLDER] [--differences FOLDER] [--reasons N]

The default is PostgreSQL's schedule without the files in pg_regress_omitted.txt; `all` runs those too. Each server runs
test_setup and then the files in one database, so a file that needs another's objects must be named after it. Prints how
many statements agree, and how the others differ. Row order is ignored without ORDER BY. EXPLAIN, C functions and psql's
own commands run but are not compared. Fails if a statement's rows differ and pg_regress_explained.txt does not say why,
or if less than 95 % of the default schedule agrees.

The files come from Debian's source package of PostgreSQL 18, or from --sources. The sources and PostgreSQL's answers
are cached.
"""

import argparse
import collections
import contextlib
import hashlib
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import time

from tests.compat.postgres_sources import fetch
from tests.compat.psql_script import Answer, Script, agrees, answers, reason
from tests.harness.servers import FlareDB, Postgres, reference_bin

REGRESS = "src/test/regress"
DATABASE = "regression"
LEAST_AGREEMENT = 0.95
USER_CACHE = pathlib.Path(os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache")
CACHE = pathlib.Path(os.environ.get("FLAREDB_CACHE_DIR") or USER_CACHE / "flaredb")
# A message below the level of an error, with the lines that continue it.
NOTICE = re.compile(
    r"^(?:NOTICE|WARNING|INFO):  .*\n(?:LINE \d+: .*\n *\^\n)?"
    r"(?:(?:DETAIL:  |HINT:  |QUERY:  |CONTEXT:  |drop cascades to ).*\n)*",
    re.MULTILINE,
)
# A function that the file defines to return a plan or a part of one. The group is its name.
PLAN_FUNCTION = re.compile(r"\bcreate\s+(?:or\s+replace\s+)?function\s+(\w+).*\bexplain\b", re.IGNORECASE | re.DOTALL)
# The name of an object that a statement creates.
CREATED = re.compile(
    r"\bcreate\s+(?:\w+\s+){0,3}?(?:table|view|index|sequence|function|type|domain|schema|role|user)\s+(?:\w+\.)?(\w+)"
)
KINDS = {
    "value": "both succeed, with other rows: a silent difference",
    "sequel": "the same, but after a statement that names the same object failed on one server only",
    "listed": "the same, for a reason in pg_regress_explained.txt",
    "order": "both succeed, with the same rows in another order",
    "accepted": "only PostgreSQL fails",
    "internal": "XX000, or no answer",
    "refused": "0A000",
    "error": "only FlareDB fails, with another code",
    "message": "both fail in other words, or other notices",
    "plan": "a function returns a plan or its estimates",
}


def arguments():
    parser = argparse.ArgumentParser(
        prog="./dev compat pg_regress", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("files", nargs="*", help="names without .sql")
    parser.add_argument("--sources", type=pathlib.Path, help="unpacked sources of PostgreSQL 18")
    parser.add_argument(
        "--differences", type=pathlib.Path, help="both answers of each statement that differs go there, as FILE.txt"
    )
    parser.add_argument("--reasons", type=int, default=40, help="how many of the most frequent errors are listed")
    return parser.parse_args()


def cached_sources(folder):
    """Returns the regression folder of Debian's sources, which the first call downloads into `folder`."""
    cached = CACHE / "pg_regress" / "sources-18"
    if not cached.exists():
        cached.parent.mkdir(parents=True, exist_ok=True)
        shutil.move(fetch(folder, REGRESS) / REGRESS, cached)
    return cached


def listed(name):
    """Returns the fields of each entry in the list `name` beside this program."""
    lines = pathlib.Path(__file__).with_name(name).read_text().splitlines()
    return [[field.strip() for field in line.split("|")] for line in lines if line and not line.startswith("#")]


def selected(tests, files):
    """Returns the names of the files to run, in their order."""
    if files not in ([], ["all"]):
        return ["test_setup", *files]
    schedule = [
        name
        for line in (tests / "parallel_schedule").read_text().splitlines()
        if line.startswith("test: ")
        for name in line[6:].split()
    ]
    omitted = {name for name, *_ in listed("pg_regress_omitted.txt")}
    return [name for name in schedule if files or name not in omitted]


def run(server, scripts, folder):
    """Yields the answers of each script, from a server that it starts."""
    with server:
        psql = ["psql", "-Xq", "-h", "127.0.0.1", "-p", str(server.sql_port()), "-U", "postgres"]
        # PostgreSQL runs with this login rule too.
        # Without it, the first password of a superuser would make FlareDB ask for passwords.
        trust = ["-c", "ALTER SYSTEM SET hba = 'host all all all trust'"] if isinstance(server, FlareDB) else []
        subprocess.run([*psql, *trust, "-c", f"CREATE DATABASE {DATABASE}"], check=True)
        for script in scripts:
            yield answers(script, server.sql_port(), folder, DATABASE)


def expected(scripts, folder):
    """Returns PostgreSQL's answers to each script.

    They depend on the earlier scripts, so the cache has one entry for the whole list.
    """
    digest = hashlib.sha256(
        subprocess.run([reference_bin() / "psql", "--version"], check=True, capture_output=True).stdout
    )
    for text in (os.environ.get("PGOPTIONS", ""), *("".join(script.out) for script in scripts)):
        digest.update(text.encode(errors="surrogateescape"))
    cached = CACHE / "pg_regress" / f"{digest.hexdigest()[:16]}.json"
    if not cached.exists():
        found = list(run(Postgres(folder / "postgres", standbys=0), scripts, folder))
        cached.parent.mkdir(parents=True, exist_ok=True)
        cached.write_text(json.dumps(found))
    return [{int(at): Answer(*answer) for at, answer in found.items()} for found in json.loads(cached.read_text())]


def kind(statement, ours, theirs):
    """Returns the key in `KINDS` for two answers that differ. `compare` tells sequels and plans from values."""
    if ours is None or (ours.failed() and ours.sqlstate == "XX000" != theirs.sqlstate):
        return "internal"
    if ours.failed():
        return "refused" if ours.sqlstate == "0A000" != theirs.sqlstate else "message" if theirs.failed() else "error"
    if theirs.failed():
        return "accepted"
    rows = [NOTICE.sub("", answer.text) for answer in (ours, theirs)]
    return "message" if agrees(statement, *rows) else "order" if agrees("", *rows) else "value"


def compare(script, ours, theirs, explained):
    """Returns how many statements were compared, and the number and kind of each one that differs.

    The rows of those in `explained` may.
    """
    counted = [
        (at, statement) for at, statement in enumerate(script.statements) if statement is not None and at in theirs
    ]
    text = re.sub(r"--.*", "", "".join(script.out).lower())
    plan_functions = {match.group(1) for match in map(PLAN_FUNCTION.search, text.split("\\echo ~~")) if match}
    created, diverged, differences = set(CREATED.findall(text)), set(), []
    for at, statement in counted:
        if at in ours and agrees(statement, ours[at].text, theirs[at].text):
            continue
        label, words = (
            kind(statement, ours.get(at), theirs[at]),
            re.findall(r"\w+", re.sub(r"--.*", "", statement.lower())),
        )
        if label == "value" and at in explained:
            label = "listed"
        elif label == "value":
            label = (
                "plan" if plan_functions.intersection(words) else "sequel" if diverged.intersection(words) else label
            )
        elif at in ours and ours[at].failed() != theirs[at].failed() and words[:1] != ["select"]:
            diverged.update(created.intersection(words))
        differences.append((at, label))
    return len(counted), differences


def describe(name, at, label, ours, theirs):
    ours = ours or Answer("", "no answer")
    return f"==== {name} {at}: {label} ({ours.sqlstate}, PostgreSQL {theirs.sqlstate})\n{ours.text}---- PostgreSQL\n{theirs.text}\n"


def line(name, total, kinds, seconds):
    agreed = total - kinds.total()
    counts = "".join(f"{kinds[label] or '':>9}" for label in KINDS)
    return f"{name:<22}{agreed:>6} of {total:<6}{100 * agreed / max(1, total):6.1f} %{counts}{seconds:9.1f}"


def report(names, scripts, results, options):
    """Prints a line for each file as its pair of answers arrives in `results`, and then the sums.

    Returns whether the run passes.
    """
    explained = collections.defaultdict(set)
    for name, numbers, *_ in listed("pg_regress_explained.txt"):
        explained[name].update(map(int, numbers.split()))
    print(f"{'':<46}{''.join(f'{label:>9}' for label in KINDS)}  seconds")
    reasons, kinds, total = collections.Counter(), collections.Counter(), 0
    start = last = time.monotonic()
    for name, script, (ours, theirs) in zip(names, scripts, results):
        count, differences = compare(script, ours, theirs, explained[name])
        found = collections.Counter(label for _, label in differences)
        reasons.update(
            reason(ours.get(at), theirs[at]) for at, label in differences if label in ("internal", "refused", "error")
        )
        kinds, total = kinds + found, total + count
        if options.differences:
            options.differences.mkdir(parents=True, exist_ok=True)
            texts = (describe(name, at, label, ours.get(at), theirs[at]) for at, label in differences)
            (options.differences / f"{name}.txt").write_text("".join(texts))
        print(line(name, count, found, time.monotonic() - last), flush=True)
        last = time.monotonic()
    print(line("all", total, kinds, last - start), end="\n\n")
    for label, meaning in KINDS.items():
        print(f"{kinds[label]:>6}  {label}: {meaning}")
    print()
    for why, count in reasons.most_common(options.reasons):
        print(f"{count:>6}  {why}")
    return not kinds["value"] and (bool(options.files) or 1 - kinds.total() / total >= LEAST_AGREEMENT)


def main():
    options = arguments()
    with tempfile.TemporaryDirectory(prefix="flaredb-regress-") as name:
        folder = pathlib.Path(name)
        # PostgreSQL runs as another user, who must be able to enter the folder and read the data files.
        folder.chmod(0o755)
        tests = options.sources / REGRESS if options.sources else cached_sources(folder)
        shutil.copytree(tests / "data", folder / "data")
        names = selected(tests, options.files)
        scripts = [Script(tests / "sql" / f"{name}.sql") for name in names]
        theirs = expected(scripts, folder)
        with contextlib.closing(run(FlareDB(folder / "flaredb", pinned=False, count=1), scripts, folder)) as ours:
            passed = report(names, scripts, zip(ours, theirs), options)
    sys.exit(not passed)


if __name__ == "__main__":
    main()
