"""Lists what a build offers, and compares that with the lists of this program.

    python3 -m tests.faults.together.inventory

Commands come from the binary's help. Settings, functions, views and standing tasks come from a running node. A node
cannot list its grammar, nor the settings that `pg_settings` hides, so those come from the reference of our own SQL.
"""

import os
import pathlib
import re
import subprocess
import sys
import tempfile

from tests.faults.together import standing_tasks
from tests.faults.together.cluster import Cluster
from tests.faults.together.patience import insist
from tests.faults.together.program import Program
from tests.faults.together.services import OF_CLUSTER, OF_DATABASE
from tests.faults.together.session import Session
from tests.faults.together.steps import STEPS

MANUAL = pathlib.Path(__file__).parents[3] / "docs/reference/flaredb-sql.md"
# The settings that `pg_settings` leaves out.
UNLISTED_SETTINGS = {
    "flaredb.columnar",
    "flaredb.distribute",
    "flaredb.planner_runs",
    "flaredb.read_from",
    "flaredb.trace_sample_rate",
}
SQL_OF_NODE = """
SELECT name FROM pg_settings WHERE starts_with(name, 'flaredb.')
UNION SELECT 'flaredb.' || proname || '()' FROM pg_proc WHERE pronamespace = 'flaredb'::regnamespace
UNION SELECT 'view ' || relname FROM pg_class WHERE relnamespace = 'flaredb'::regnamespace
"""


def commands(binary, words=()):
    """The commands below `words` that can be run, such as `ctl store list`."""
    text = subprocess.run([binary, *words, "-h"], capture_output=True, text=True, check=True).stdout
    listing = re.search(r"^Commands:\n((?:  .*\n)+)", text, re.MULTILINE)
    children = set(re.findall(r"^  (\S+)", listing[1], re.MULTILINE)) - {"help"} if listing else set()
    found = {command for child in children for command in commands(binary, (*words, child))}

    # A command such as `backup` has subcommands, and also a form without one.
    usages = re.search(r"^Usage: ((?:.+\n)+)", text, re.MULTILINE)[1].splitlines()
    if any("<COMMAND>" not in usage for usage in usages):
        found.add(" ".join(words))
    return found


def manual_entries(heading):
    """The code in the first column of the table below a heading."""
    section = MANUAL.read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    cells = re.findall(r"^\| (.*?) \|", section, re.MULTILINE)
    return {code for cell in cells for code in re.findall(r"`(.*?)`", cell)}


def own_sql(session):
    """FlareDB's own statements, clauses, functions, settings and views."""

    def ask_node():
        session.run("SET flaredb.list_schema = on")
        return {name for (name,) in session.run(SQL_OF_NODE)}

    functions = {re.sub(r"\(.*\)", "()", function) for function in manual_entries("Functions")}
    outside_of_schema = {name for name in functions if not name.startswith("flaredb.")}
    unlisted = manual_entries("Statements and clauses") | outside_of_schema | UNLISTED_SETTINGS
    return insist("the node lists its SQL", ask_node) | unlisted


def findings(offered, tasks):
    covered = {name for step in STEPS.values() for name in step.covers}
    found = [f"no step in tests/faults/together/steps covers `{name}`" for name in sorted(offered - covered)]
    found += [f"a step covers `{name}`, which does not exist" for name in sorted(covered - offered)]

    # A node lists some tasks only from their first use on, so the list may have more than the node.
    unlisted = tasks - standing_tasks.LISTED
    found += [f"tests/faults/together/standing_tasks.py lacks the task `{name}`" for name in sorted(unlisted)]

    unknown = set(standing_tasks.NEEDED_BY.values()).difference(STEPS, OF_DATABASE, OF_CLUSTER)
    return found + [f"a task is said to be needed by `{name}`, which is no service or step" for name in sorted(unknown)]


def main():
    program = Program(os.environ["FLAREDB_BIN"])
    with (
        tempfile.TemporaryDirectory(prefix="flaredb-together-") as folder,
        Cluster(program, pathlib.Path(folder) / "cluster", 1) as cluster,
        Session(cluster, "postgres") as session,
    ):
        insist("the first password", lambda: cluster.set_password("postgres"))
        offered = commands(program.path) | own_sql(session) | manual_entries("Settings")
        tasks = set(session.insist("SELECT array_agg(name) FROM flaredb.tasks"))

    sys.exit("\n".join(findings(offered, tasks)) or None)


if __name__ == "__main__":
    main()
