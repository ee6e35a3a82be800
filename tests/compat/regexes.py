"""Runs random regular expressions and LIKE patterns on FlareDB and on PostgreSQL, and compares the answers and errors.

    ./dev compat regexes [--count 20000] [--seed 1]

Each pattern meets a random text, flags and collation in all functions that take one. Some patterns are damaged on
purpose. Prints a statement for each case that differs. A case that PostgreSQL does not finish in time is left out.
"""

import argparse
import contextlib
import pathlib
import random
import sys
import tempfile

import psycopg

from tests.harness.servers import FlareDB, Postgres

BATCH = 200
COLLATIONS = {"libc": '"C.utf8"', "c": '"C"', "builtin": "pg_c_utf8", "icu": '"und-x-icu"'}
ALPHABETS = ["ab", "ab", "abc", "aab ", "abAB", "ab1 _-\n", "aéÉ ß1", "aяЯ€٣\u00a0+\n"]
CLASSES = ["alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space", "upper"]
BRACKET_ITEMS = [
    *["a-c", "A-Z", "0-9", "à-ü", "А-Я", " -/", "\\d", "\\W", "\\S", "\\n", "[.hyphen.]", "[.a.]-b", "[=a=]", "-", "^"],
    *(f"[:{name}:]" for name in [*CLASSES, "word", "xdigit"]),
]
ESCAPES = ["\\d", "\\D", "\\s", "\\S", "\\w", "\\W", "\\n", "\\x61", "\\u00e9", "\\141", "\\-", "\\cJ", "\\12"]
CONSTRAINTS = ["^", "$", "^", "$", "\\A", "\\Z", "\\m", "\\M", "\\y", "\\Y", "[[:<:]]", "[[:>:]]"]
QUANTIFIERS = ["*", "*", "*", "+", "+", "?", "?", "{2}", "{0}", "{1}", "{1,1}", "{0,2}", "{1,3}", "{2,}", "{2,3}"]
PREFIXES = ["(?i)", "(?n)", "(?p)", "(?w)", "(?x)", "(?e)", "(?b)", "(?q)", "(?ic)", "***=", "***:", "(?#a)"]
FLAGS = ["i", "i", "i", "n", "p", "w", "x", "s", "b", "e", "q", "ix", "in", "qi", "qn", "ic", "z"]
DAMAGE = [*"()[]{}|*+?^$\\-,.:=!<#0129 ", "(?", "[:", "[.", "\\x", "\\u", "\\8", "{1", "{300}", "\\(", "\\{", "\\<"]

# The answer of one expression, or its error. {text} stands for the text under its collation.
EXPRESSIONS = [
    "{text} ~ p",
    "{text} !~* ALL (ARRAY[p, 'x'])",
    "substring({text} FROM p)",
    "regexp_like({text}, p, f)",
    "ARRAY(SELECT m::text FROM regexp_matches({text}, p, f || 'g') m)",
    "regexp_replace({text}, p, '<\\&|\\1|\\2>', f || 'g')",
    "regexp_replace({text}, p, '\\\\_\\', n, n - 1, f)",
    "regexp_split_to_array({text}, p, f)",
    "regexp_count({text}, p, n, f)",
    "regexp_instr({text}, p, n, 1, n % 2, f, n - 1)",
    "regexp_substr({text}, p, 1, n, f, 1)",
    "{text} LIKE l",
    "{text} NOT ILIKE l",
    "convert_to(t, 'UTF8') LIKE convert_to(l, 'UTF8') ESCAPE 'b'",
    "{text} SIMILAR TO replace(p, '.', '%')",
    "substring({text} SIMILAR '%#\"' || p || '#\"%' ESCAPE '#')",
]


class Generator:
    """Makes one pattern, mostly of the letters of its text, so that it often matches."""

    def __init__(self, rng):
        self.rng = rng
        self.letters = rng.choice(ALPHABETS)
        self.opened = 0
        self.closed = []
        self.reference_share = rng.choice([0, 0, 0.3])

    def alternatives(self, depth, may_capture=True):
        return "|".join(self.branch(depth, may_capture) for _ in range(self.rng.choice([1, 1, 1, 1, 2, 2, 3])))

    def branch(self, depth, may_capture):
        return "".join(self.item(depth, may_capture) for _ in range(self.rng.choice([0, 1, 1, 1, 2, 2, 2, 3, 3, 4])))

    def item(self, depth, may_capture):
        rng = self.rng
        if rng.random() < 0.06:
            return rng.choice(CONSTRAINTS)
        if depth > 0 and rng.random() < 0.06:
            return rng.choice(["(?=", "(?!", "(?<=", "(?<!"]) + self.alternatives(depth - 1, may_capture=False) + ")"

        atom = self.atom(depth, may_capture)
        if rng.random() < 0.5:
            return atom
        return atom + rng.choice(QUANTIFIERS) + rng.choice(["", "", "?"])

    def atom(self, depth, may_capture):
        rng = self.rng
        if may_capture and self.closed and rng.random() < self.reference_share:
            return f"\\{rng.choice(self.closed)}"
        if depth > 0 and rng.random() < 0.4:
            return self.group(depth - 1, may_capture)

        kind = rng.random()
        if kind < 0.6:
            return rng.choice(self.letters).replace("+", "\\+")
        if kind < 0.78:
            return "."
        if kind < 0.88:
            return rng.choice(ESCAPES)
        items = (rng.choice(rng.choice([self.letters, BRACKET_ITEMS])) for _ in range(rng.randint(1, 3)))
        return rng.choice(["[", "[", "[^"]) + "".join(items) + "]"

    def group(self, depth, may_capture):
        if not may_capture or self.rng.random() < 0.25:
            return f"(?:{self.alternatives(depth, may_capture)})"
        self.opened += 1
        number = self.opened
        body = self.alternatives(depth)
        self.closed.append(number)
        return f"({body})"


def random_case(rng):
    """Returns a collation's name, a text, a regular expression, its flags, a LIKE pattern and a small number."""
    generator = Generator(rng)
    pattern = generator.alternatives(rng.choice([1, 1, 2, 2, 3]))
    if rng.random() < 0.1:
        pattern = rng.choice(PREFIXES) + pattern

    flags = rng.choice(FLAGS) if rng.random() < 0.3 else ""
    if flags in ("b", "e") and rng.random() < 0.8:
        pattern = "".join(f"\\{sign}" if sign in "(){}" else sign for sign in pattern)
    for _ in range(rng.choice([1, 2, 4]) if rng.random() < 0.12 else 0):
        at = rng.randint(0, len(pattern))
        pattern = pattern[:at] + rng.choice(DAMAGE) + pattern[at + rng.randint(0, 1) :]

    text = "".join(rng.choices(generator.letters, k=rng.randint(0, rng.choice([4, 8, 14]))))
    like = "".join(rng.choices(generator.letters[:3] * 2 + "%%%%__\\", k=rng.randint(0, 6)))
    return rng.choice(list(COLLATIONS)), text, pattern, flags, like, rng.randint(1, 3)


def definition():
    """Returns the SQL of the function that gives all answers for one case."""
    attempt = """BEGIN result := result || ({})::text;
        EXCEPTION WHEN data_exception OR feature_not_supported THEN result := result || (SQLSTATE || ' ' || SQLERRM); END;"""
    branches = [
        f"WHEN '{name}' THEN "
        + "\n".join(attempt.format(expression.format(text=f"(t COLLATE {collation})")) for expression in EXPRESSIONS)
        for name, collation in COLLATIONS.items()
    ]
    return f"""CREATE FUNCTION answers(c text, t text, p text, f text, l text, n int) RETURNS text[] LANGUAGE plpgsql
        AS $$ DECLARE result text[] := '{{}}'; BEGIN CASE c {" ".join(branches)} END CASE; RETURN result; END $$"""


def answers(session, cases):
    """Returns the answers for each case; None for one that takes too long."""
    query = """SELECT answers(c, t, p, f, l, n)
        FROM unnest(%s::text[], %s::text[], %s::text[], %s::text[], %s::text[], %s::int[])
            WITH ORDINALITY AS cases (c, t, p, f, l, n, place) ORDER BY place"""
    try:
        return [row[0] for row in session.execute(query, [list(column) for column in zip(*cases, strict=True)])]
    except psycopg.errors.QueryCanceled:
        if len(cases) == 1:
            return [None]
        return [answer for case in cases for answer in answers(session, [case])]


def compare(sessions, cases):
    """Prints the cases that differ. Returns their number, and that of the cases that PostgreSQL has answered."""
    ours, theirs = (answers(session, cases) for session in sessions)
    answered = [(case, own, other) for case, own, other in zip(cases, ours, theirs, strict=True) if other is not None]
    different = [(case, own, other) for case, own, other in answered if own != other]
    for (collation, *values), own, other in different:
        own = own or ["no answer in time"] * len(other)
        at = next(at for at in range(len(other)) if own[at] != other[at])
        expression = EXPRESSIONS[at].format(text=f"(t COLLATE {COLLATIONS[collation]})")
        row = ", ".join(psycopg.sql.quote(value) for value in values)
        print(f"SELECT {expression} FROM (VALUES ({row})) v (t, p, f, l, n);")
        print(f"-- FlareDB: {own[at]!r}, PostgreSQL: {other[at]!r}")
    return len(different), len(answered)


def main():
    parser = argparse.ArgumentParser(
        prog="./dev compat regexes", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--count", type=int, default=20_000, help="the number of patterns")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()

    rng = random.Random(options.seed)
    cases = [random_case(rng) for _ in range(options.count)]
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-regexes-")))
        folder.chmod(0o755)
        sessions = []
        for server in [FlareDB(folder / "flaredb", pinned=False, count=1), Postgres(folder / "postgres", standbys=0)]:
            port = stack.enter_context(server).sql_port()
            session = psycopg.connect(host="127.0.0.1", port=port, user="postgres", autocommit=True)
            sessions.append(stack.enter_context(session))
            session.execute(definition())
            session.execute("SET statement_timeout = '30s'")
        counts = [compare(sessions, cases[start : start + BATCH]) for start in range(0, len(cases), BATCH)]

    different, answered = map(sum, zip(*counts, strict=True))
    print(f"{different} of {answered} cases differ")
    sys.exit(different > 0)


if __name__ == "__main__":
    main()
