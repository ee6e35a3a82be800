"""Checks the documentation. `docs.rs` starts the servers and calls this script.

    docs.py links                        every relative link and anchor in the Markdown files resolves
    docs.py run FILES [PORT=ACTUAL ...]  runs the marked blocks of comma-separated files with the binary in FLAREDB_BIN

The line `<!-- tested -->` marks a fenced block. All marked blocks of FILES run in one shell, in an empty folder. An
`sql` block goes to psql on port 5433, and a `python` block to Python. The lines of a block after `<!-- output -->` must
be the last lines that the tested block before it prints.
"""

import contextlib
import os
import pathlib
import re
import shlex
import signal
import subprocess
import sys
import tempfile

ROOT = pathlib.Path(__file__).resolve().parents[3]
DEADLINE_SECONDS = 180
MARKED_BLOCK = re.compile(r"^<!-- (tested|output) -->\n```(\w*)\n(.*?)^```$", re.M | re.S)
PSQL = "psql -X -Atq -v ON_ERROR_STOP=1 -h 127.0.0.1 -p 5433 -U postgres"
INTERPRETERS = {"sql": PSQL, "python": shlex.quote(sys.executable)}


def prose(path):
    """Returns a Markdown file's text without its fenced blocks."""
    return re.sub(r"^```.*?^```$", "", path.read_text(), flags=re.M | re.S)


def anchors(path):
    """Returns the anchors that GitHub makes of a file's headings."""
    return {
        re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")
        for heading in re.findall(r"^#+ (.*)$", prose(path), re.M)
    }


def check_links():
    listed = subprocess.check_output(
        ["git", "ls-files", "--cached", "--others", "--exclude-standard", "*.md"], cwd=ROOT, text=True
    )
    broken = []
    for path in filter(pathlib.Path.exists, (ROOT / name for name in listed.splitlines())):
        for link in re.findall(r"\]\((?!\w+:)([^)\s]+)\)", re.sub(r"`[^`\n]*`", "", prose(path))):
            file, _, anchor = link.partition("#")
            target = path.parent / file if file else path
            if not target.exists() or (anchor and anchor not in anchors(target)):
                broken.append(f"{path.relative_to(ROOT)}: broken link {link}")
    if broken:
        sys.exit("\n".join(broken))


def script_of(name, ports):
    """Returns the marked blocks of comma-separated files as one bash script, with the actual ports."""
    text = "".join((ROOT / file).read_text() for file in name.split(","))
    blocks = MARKED_BLOCK.findall(text)
    if not blocks or len(blocks) != len(re.findall(r"<!-- (?:tested|output) -->", text)):
        sys.exit(f"{name} has no marked block, or a mark without a block")
    script = "set -euxo pipefail\n"
    for mark, language, body in blocks:
        if mark == "output":
            script += f'test "$(tail -n {len(body.splitlines())} printed)" = {shlex.quote(body.strip())}\n'
        else:
            commands = f"{INTERPRETERS[language]} <<'BLOCK'\n{body}BLOCK\n" if language in INTERPRETERS else body
            script += f"{{\n{commands}}} >printed\ncat printed\n"
    return re.sub(r"\b\d{4,5}\b", lambda number: ports.get(number[0], number[0]), script)


def run_blocks(name, ports):
    script = script_of(name, ports)
    with tempfile.TemporaryDirectory() as folder, tempfile.TemporaryFile("w+") as log:
        pathlib.Path(folder, "flaredb").symlink_to(pathlib.Path(os.environ["FLAREDB_BIN"]).resolve())
        environment = {key: value for key, value in os.environ.items() if not key.startswith("PG")}
        environment["PATH"] = f"{folder}:{environment['PATH']}"
        shell = subprocess.Popen(
            ["bash", "-c", script],
            cwd=folder,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
        try:
            status = shell.wait(DEADLINE_SECONDS)
        except subprocess.TimeoutExpired:
            status = "a timeout"
        finally:
            # The shell's process group includes the nodes that a block has started in the background.
            with contextlib.suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)
        log.seek(0)
        print(log.read(), file=sys.stderr)
    if status != 0:
        sys.exit(f"{name}: the last command above ended with {status}")


if __name__ == "__main__":
    if sys.argv[1] == "links":
        check_links()
    else:
        run_blocks(sys.argv[2], dict(pair.split("=") for pair in sys.argv[3:]))
