"""Runs a file of SQL through psql, and compares the answers of two servers statement by statement."""

import os
import re
import subprocess
import typing

from tests.harness.servers import reference_bin

# Time limits, many times what a statement and a file take on PostgreSQL.
STATEMENT_SECONDS = 20
FILE_SECONDS = 900
MARK = re.compile(r"^\\echo ~~(\d+)~~ :SQLSTATE\n~~\1~~ (\S+)\n", re.MULTILINE)
# FlareDB accepts some of PostgreSQL's parameters without using them, and says so.
# That is not a difference in the answer.
NO_EFFECT = re.compile(r'^(?:psql:.*?: )?NOTICE:  parameter "[^"]*" has no effect in FlareDB\n', re.MULTILINE)


class Answer(typing.NamedTuple):
    """What psql printed for one statement, the echoed statement included, and its SQLSTATE."""

    text: str
    sqlstate: str

    def failed(self):
        return re.search(r"^(?:psql:.*?: )?(?:ERROR|FATAL):  ", self.text, re.MULTILINE) is not None


class Script:
    """A SQL file with an echoed marker after each statement.

    The markers split psql's output into one answer per statement.
    """

    WORD = re.compile(r"[A-Za-z_\x80-\xff][\w$\x80-\xff]*")
    DOLLAR = re.compile(r"\$(?:[A-Za-z_\x80-\xff][\w\x80-\xff]*)?\$")

    def __init__(self, path):
        self.data = path.parent.parent / "data"
        self.text, self.at = path.read_text(errors="surrogateescape"), 0
        self.statements, self.out, self.begun = [], [], 0
        self.read()

    def mark(self, counted):
        """Ends a statement. A statement that is not compared is recorded as None."""
        body = self.text[self.begun : self.at].strip()
        self.statements.append(body if counted else None)
        if not self.out[-1].endswith("\n"):
            self.out.append("\n")
        self.out.append(f"\\echo ~~{len(self.statements) - 1}~~ :SQLSTATE\n")
        self.begun = self.at

    def take(self, end):
        self.out.append(self.text[self.at : end])
        self.at = end

    def quoted(self, quote, escapes):
        at = self.at + 1
        while at < len(self.text) and self.text[at] != quote:
            at += 2 if escapes and self.text[at] == "\\" else 1
        return at + 1

    def commented(self):
        depth, at = 1, self.at + 2
        while depth and at < len(self.text):
            pair = self.text[at : at + 2]
            depth += {"/*": 1, "*/": -1}.get(pair, 0)
            at += 2 if pair in ("/*", "*/") else 1
        return at

    def line_end(self):
        end = self.text.find("\n", self.at)
        return len(self.text) if end < 0 else end + 1

    def read(self):
        text, depth, atomic, blank = self.text, 0, 0, True
        while self.at < len(text):
            letter, pair = text[self.at], text[self.at : self.at + 2]
            word = self.WORD.match(text, self.at)
            dollar = self.DOLLAR.match(text, self.at)
            if pair == "--":
                self.take(self.line_end())
            elif pair == "/*":
                self.take(self.commented())
            elif word:
                name = word.group().lower()
                escapes = name == "e" and text[word.end() : word.end() + 1] == "'"
                atomic += {"atomic": 1, "case": 1 if atomic else 0, "end": -1 if atomic else 0}.get(name, 0)
                self.take(word.end())
                if escapes:
                    self.take(self.quoted("'", True))
                blank = False
            elif letter in "'\"":
                self.take(self.quoted(letter, False))
                blank = False
            elif dollar:
                end = text.find(dollar.group(), dollar.end())
                self.take(len(text) if end < 0 else end + len(dollar.group()))
                blank = False
            elif letter == "\\" and pair != "\\;":
                self.take(self.line_end())
                self.mark(False)
                blank, depth = True, 0
            elif letter == ";" and pair != "\\;" and depth <= 0 and atomic <= 0 and not self.out[-1:] == ["\\"]:
                self.take(self.at + 1)
                self.end()
                blank, depth, atomic = True, 0, 0
            else:
                depth += {"(": 1, ")": -1}.get(letter, 0)
                blank = blank and letter.isspace()
                self.take(self.at + 1)
        if not blank:
            self.mark(False)

    def end(self):
        """Ends a statement at its semicolon.

        Takes the inline rows of a COPY, and inlines the data of a COPY from a server-side file.
        """
        body = self.text[self.begun : self.at]
        counted = not re.search(
            r"\blanguage\s+'?(c|internal)\b|^\s*explain\b|:'?\w*lib", body, re.IGNORECASE | re.MULTILINE
        )
        if re.search(r"\bcopy\b.*\bfrom\s+stdin\b", body, re.IGNORECASE | re.DOTALL):
            self.take(self.line_end())
            end = re.compile(r"^\\\.$", re.MULTILINE).search(self.text, self.at)
            rows = self.text[self.at : end.start() if end else None]
            # A COPY that is meant to fail has no rows. The next terminator is then that of a later COPY.
            if not re.search(
                r"^(?:copy|select|insert|create|drop|alter|set|reset|rollback)\b.*;", rows, re.IGNORECASE | re.MULTILINE
            ):
                self.take(end.end() + 1 if end else len(self.text))
        elif re.search(r"\bcopy\b.*\bfrom\s+:'filename'", body, re.IGNORECASE | re.DOTALL):
            file_names = re.findall(r"\\set filename :abs_srcdir '/data/([^']*)'", self.text[: self.at])
            if file_names and (self.data / file_names[-1]).exists():
                start = sum(map(len, self.out)) - len(body)
                written = "".join(self.out)
                rows = (self.data / file_names[-1]).read_text(errors="surrogateescape")
                body = body.replace(":'filename'", "stdin")
                self.out = [written[:start], body, "\n", rows.rstrip("\n"), "\n\\.\n"]
        self.mark(counted)


def answers(script, port, folder, database="postgres"):
    """Returns an `Answer` by statement number. Statements after a lost connection have no entry."""
    command = [
        reference_bin() / "psql",
        "-X",
        "-a",
        "-q",
        "-h",
        "127.0.0.1",
        "-p",
        str(port),
        "-U",
        "postgres",
        "-d",
        database,
    ]
    environment = {
        **os.environ,
        "PG_ABS_SRCDIR": str(folder),
        "PG_ABS_BUILDDIR": str(folder),
        "PG_LIBDIR": "/nonexistent",
        "PG_DLSUFFIX": ".so",
        "PGOPTIONS": f"-c statement_timeout={STATEMENT_SECONDS}s -c flaredb.list_schema=off {os.environ.get('PGOPTIONS', '')}",
    }
    text = "".join(script.out).encode(errors="surrogateescape")
    try:
        done = subprocess.run(
            command, input=text, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=FILE_SECONDS
        )
        output = done.stdout
    except subprocess.TimeoutExpired as late:
        output = late.stdout or b""
    found, start = {}, 0
    output = NO_EFFECT.sub("", output.decode(errors="replace"))
    for mark in MARK.finditer(output):
        found[int(mark.group(1))] = Answer(output[start : mark.start()], mark.group(2))
        start = mark.end()
    return found


def agrees(statement, ours, theirs):
    """Compares two outputs. The order of their lines counts only if the statement has ORDER BY."""
    if ours == theirs:
        return True
    if re.search(r"\border\s+by\b", statement, re.IGNORECASE):
        return False
    return sorted(ours.splitlines()) == sorted(theirs.splitlines())


def reason(ours, theirs):
    """Summarises the difference of two `Answer`s without object names or numbers, so that similar differences are
    counted together.
    """
    if ours is None:
        return "no answer"
    error = re.search(r"^(?:psql:.*?: )?(ERROR|FATAL): +(.*)$", ours.text, re.MULTILINE)
    if error:
        return re.sub(r"\"[^\"]*\"|\d+", "…", error.group(2))[:110]
    error = re.search(r"^ERROR: +(.*)$", theirs.text, re.MULTILINE)
    if error:
        return "should fail: " + re.sub(r"\"[^\"]*\"|\d+", "…", error.group(1))[:90]
    return "another result"
