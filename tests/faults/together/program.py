"""Runs the commands of the binary under test."""

import subprocess
import weakref
from subprocess import PIPE

from tests.faults.together.patience import HANG_SECONDS, Fault, Setback, require


class Program:
    """Remembers which commands have run, so that a step cannot claim one that it leaves out."""

    def __init__(self, path):
        self.path = path
        self.commands_run = set()
        self.processes = weakref.WeakSet()

    def launch(self, command, *arguments, **streams):
        self.commands_run.add(command)
        process = subprocess.Popen([self.path, *command.split(), *map(str, arguments)], text=True, **streams)
        self.processes.add(process)
        return process

    def launch_with_log(self, log_file, command, *arguments):
        with log_file.open("a") as log:
            return self.launch(command, *arguments, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def close(self):
        """Ends the commands that still run."""
        for process in list(self.processes):
            process.terminate()

    def attempt(self, command, *arguments, stdin=""):
        """Runs a command, which may fail, but not crash or hang."""
        process = self.launch(command, *arguments, stdin=PIPE, stdout=PIPE, stderr=PIPE)
        line = " ".join(process.args)
        try:
            stdout, stderr = process.communicate(stdin, timeout=HANG_SECONDS)
        except subprocess.TimeoutExpired:
            process.kill()
            raise Fault(f"{line} has not ended") from None

        has_crashed = process.returncode not in (0, 1) or "panicked" in stderr
        require(not has_crashed, f"{line} ended with {process.returncode}: {stderr}")
        return subprocess.CompletedProcess(process.args, process.returncode, stdout, stderr)

    def run(self, command, *arguments, stdin=""):
        """Runs a command, and returns its output. Its failure is a setback."""
        done = self.attempt(command, *arguments, stdin=stdin)
        if done.returncode != 0:
            raise Setback(f"flaredb {command}: {done.stderr.strip()[-1000:]} {done.stdout.strip()[-1000:]}")
        return done.stdout

    def refuses(self, reason, command, *arguments):
        """Runs a command that must fail, with `reason` in its message."""
        done = self.attempt(command, *arguments)
        require(done.returncode != 0, f"flaredb {command} was not refused: {done.stdout}")
        if reason not in done.stderr:
            raise Setback(f"flaredb {command} does not say '{reason}': {done.stderr.strip()}")
