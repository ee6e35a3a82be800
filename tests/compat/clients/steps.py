"""Runs named steps and prints the lines that the runner counts. A failed step does not stop the later ones."""

import traceback


def run(steps, *arguments, wait=lambda result: result):
    print(f"STEPS {len(steps)}", flush=True)
    for step in steps:
        try:
            wait(step(*arguments))
            print(f"PASSED {step.__name__}", flush=True)
        except Exception:
            print(f"FAILED {step.__name__}: {traceback.format_exc(limit=3, chain=False)}", flush=True)


def same(found, wanted):
    assert found == wanted, f"{found!r} instead of {wanted!r}"
