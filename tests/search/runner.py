"""Runs one trial with a time limit, and appends its outcome to the record of all searches."""

import contextlib
import dataclasses
import datetime
import json
import os
import pathlib
import shlex
import signal
import subprocess
import time

# For a trial to stop its servers and delete its folders.
GRACE_SECONDS = 20


@dataclasses.dataclass(frozen=True)
class Outcome:
    date: str
    commit: str
    replay: str
    seconds: float
    # None if the trial has passed.
    failure: str | None
    # The trial's output, which is kept only after a failure.
    log: str | None


def stop_group(process: subprocess.Popen[bytes]) -> None:
    """Ends a trial and whatever it has left running."""
    with contextlib.suppress(ProcessLookupError, subprocess.TimeoutExpired):
        os.killpg(process.pid, signal.SIGINT)
        process.wait(GRACE_SECONDS)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def failure_of(command: list[str], limit: float, log: pathlib.Path) -> str | None:
    with log.open("wb") as output:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, process_group=0)
    try:
        code = process.wait(limit)
        return f"exit code {code}" if code else None
    except subprocess.TimeoutExpired:
        return f"no end within {limit:.0f} s"
    finally:
        stop_group(process)


class Runner:
    def __init__(self, folder: pathlib.Path, commit: str) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.record = folder / "trials.jsonl"
        self.commit = commit

    def run(self, command: list[str], limit: float) -> Outcome:
        now = datetime.datetime.now(datetime.UTC)
        log = self.record.with_name(f"{now:%Y%m%d-%H%M%S-%f}.log")
        began = time.monotonic()
        failure = failure_of(command, limit, log)
        if not failure:
            log.unlink()

        outcome = Outcome(
            date=now.isoformat(timespec="seconds"),
            commit=self.commit,
            replay=shlex.join(command),
            seconds=round(time.monotonic() - began, 2),
            failure=failure,
            log=str(log) if failure else None,
        )
        with self.record.open("a") as record:
            print(json.dumps(dataclasses.asdict(outcome)), file=record)
        return outcome
