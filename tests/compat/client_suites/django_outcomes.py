"""A runner for Django's suite that writes the lines of outcomes.py.

Tests whose app or class can't be set up fail with that reason.
"""

import unittest

import outcomes
from django.contrib.postgres.operations import CreateExtension
from django.db import DatabaseError
from django.db.backends.signals import connection_created
from django.test.runner import DiscoverRunner
from django.test.utils import iter_test_cases


def noting(execute, statement, parameters, many, context):
    try:
        return execute(statement, parameters, many, context)
    except DatabaseError as error:
        error.statement = statement
        raise


def note_statements(connection, **_):
    if noting not in connection.execute_wrappers:
        connection.execute_wrappers.insert(0, noting)


def spare_set_up():
    """A migration of postgres_tests makes the extension bloom.

    Without that step only the tests of bloom fail, and not the whole app.
    """
    create = CreateExtension.database_forwards
    CreateExtension.database_forwards = lambda self, *rest: None if self.name == "bloom" else create(self, *rest)


def reason(error):
    """The first error of the server in a chain, with its statement: the later ones follow from it."""
    first = error
    while error := error.__context__:
        if hasattr(error, "statement"):
            first = error
    return f"{type(first).__name__}: {first}\n{getattr(first, 'statement', '')}".strip()


def fail_all(prefix, error):
    for name in sorted(Runner.waiting):
        if name.startswith(prefix):
            outcomes.write(name, "failed", f"in set-up: {reason(error)}")


class Result(unittest.TextTestResult):
    def startTest(self, test):
        super().startTest(test)
        Runner.waiting.discard(test.id())
        outcomes.pytest_runtest_logstart(test.id())

    def stopTest(self, test):
        super().stopTest(test)
        if outcomes.State.timer:
            outcomes.State.timer.cancel()

    def addSuccess(self, test):
        outcomes.write(test.id(), "passed")

    def addSkip(self, test, why):
        outcomes.write(test.id(), "skipped", why)

    def addError(self, test, error):
        if isinstance(test, unittest.TestCase):
            outcomes.write(test.id(), "failed", reason(error[1]))
        else:
            # unittest names a failed class set-up "setUpClass (module.Class)".
            fail_all(test.id().partition("(")[2].rstrip(")") + ".", error[1])

    addFailure = addError

    def addSubTest(self, test, subtest, error):
        if error:
            self.addError(test, error)


class Runner(DiscoverRunner):
    """`waiting` has the names of the tests that were not begun yet."""

    waiting = set()

    def build_suite(self, *arguments, **options):
        done = outcomes.begun()
        tests = [test for test in iter_test_cases(super().build_suite(*arguments, **options)) if test.id() not in done]
        Runner.waiting = {test.id() for test in tests}
        return self.test_suite(tests)

    def setup_databases(self, **options):
        connection_created.connect(note_statements)
        spare_set_up()
        try:
            return super().setup_databases(**options)
        except (Exception, SystemExit) as error:
            fail_all("", error)
            raise

    def get_resultclass(self):
        return Result
