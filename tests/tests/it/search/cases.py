"""The plan and the runner of the search, and the comparison of counts."""

import dataclasses
import json
import pathlib
import subprocess
import tempfile
import unittest

from bench import counts
from tests.harness.checks import Checks, wait_for
from tests.search import trials
from tests.search.plan import Part, Plan
from tests.search.runner import Runner

SCENARIOS = [f"scenario_{number}" for number in range(15)]


def planned(minutes, seed):
    """The parts and the commands of a search in which each trial takes its usual time."""
    by_part = trials.trials_by_part(["Bank", "Register"], SCENARIOS, minutes, None)
    plan = Plan([Part(name, share, by_part[name]) for name, share in trials.SHARES.items()], seed)
    commands = []
    while step := plan.next(60 * minutes - sum(part.seconds_used for part in plan.parts)):
        part, trial, trial_seed = step
        part.seconds_used += trial.seconds
        commands.append(" ".join(trial.arguments(trial_seed)))
    return plan.parts, commands


class Planning(unittest.TestCase):
    def test_each_part_gets_about_its_share(self):
        for seed in range(20):
            parts, _ = planned(45, seed)
            self.assertAlmostEqual(sum(part.seconds_used for part in parts), 45 * 60 - 5, delta=5)
            for part in parts:
                self.assertAlmostEqual(part.seconds_used / (45 * 60), part.share, delta=0.06, msg=part.name)

    def test_two_searches_share_no_seed(self):
        first, second = ({command for command in planned(45, seed)[1] if "--seed" in command} for seed in (1, 2))
        self.assertGreater(len(first), 100)
        self.assertFalse(first & second)

    def test_a_long_search_explores_each_scenario_once(self):
        explored = [command.split()[-1] for command in planned(240, 1)[1] if command.startswith("explore ")]
        self.assertCountEqual(explored, SCENARIOS)

    def test_each_fault_test_is_tried_or_left_out_for_a_reason(self):
        listing = subprocess.check_output(["./dev", "faults"], text=True).splitlines()[1:]
        tried = {command.split()[1] for command in planned(240, 1)[1] if command.startswith("faults ")}
        left_out = [name for names in trials.LEFT_OUT.values() for name in names]
        self.assertCountEqual([line.split()[0] for line in listing], [*tried, *left_out])


class Running(unittest.TestCase):
    def setUp(self):
        self.folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.runner = Runner(self.folder, "abc123")

    def test_a_failure_is_recorded_with_its_commit_its_command_and_its_output(self):
        self.runner.run(["true"], 60)
        self.runner.run(["sh", "-c", "echo lost a row; exit 3"], 60)

        passed, failed = map(json.loads, self.runner.record.read_text().splitlines())
        self.assertEqual((passed["failure"], passed["log"]), (None, None))
        self.assertEqual((failed["commit"], failed["failure"]), ("abc123", "exit code 3"))
        self.assertEqual(failed["replay"], "sh -c 'echo lost a row; exit 3'")
        self.assertEqual([log.read_text() for log in self.folder.glob("*.log")], ["lost a row\n"])

    def test_a_trial_that_hangs_fails(self):
        self.assertIn("no end within", self.runner.run(["sleep", "600"], 0.1).failure)

    def test_no_server_outlives_its_trial(self):
        outcome = self.runner.run(["sh", "-c", "sleep 600 & echo $!; exit 1"], 60)
        pid = pathlib.Path(outcome.log).read_text().strip()
        # A process that has ended has no program, also before it is reaped.
        wait_for("its end", 30, lambda: not pathlib.Path("/proc", pid, "exe").exists())


class History(unittest.TestCase):
    def missed(self, line, factor, history):
        checks = Checks()
        counts.compare(dataclasses.replace(line, value=line.value * factor), history, checks)
        return checks.missed

    def test_it_begins_with_the_release(self):
        first = counts.read_history(counts.HISTORY)[:7]
        self.assertEqual({line.commit for line in first}, {"8248104e6"})
        self.assertEqual({line.name.split(" of ")[0] for line in first}, {"instructions", "round trips"})

    def test_five_percent_more_are_reported(self):
        history = counts.read_history(counts.HISTORY)
        for line in {(line.name, line.build): line for line in history}.values():
            self.assertEqual(self.missed(line, 1, history), [])
            self.assertEqual(self.missed(line, 1.05, history), [line.name])

    def test_instructions_of_another_compiler_are_not_compared(self):
        line = counts.Count("2027-01-05", "abc123", "light x86_64 rustc-1.95.0", "instructions of a read", 1000)
        self.assertEqual(self.missed(dataclasses.replace(line, build="light x86_64 rustc-1.96.0"), 2, [line]), [])

    def test_a_count_that_idle_work_would_distort_is_refused(self):
        self.assertEqual(counts.without_idle([(1200, 0.01), (1010, 0.01)], 1000), 1000)
        self.assertRaises(SystemExit, counts.without_idle, [(1010, 0.5)], 1000)

    def test_round_trips_are_those_by_the_clock(self):
        table = (
            "node 3 leads tables    node 1   node 2\n  INSERT of 50 rows    4 (5)    2.5 (3)\n  block   10 (10)   9 (9)"
        )
        self.assertEqual(counts.sum_of_round_trips(table), 25.5)
