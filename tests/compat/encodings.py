"""Converts every code of each client encoding on FlareDB and on PostgreSQL, in both directions, and compares the
results.

    ./dev compat encodings [NAME …]

Prints each code or character that differs. `sql/pg/src/encoding/differences.txt` is kept so that none does.
"""

import argparse
import contextlib
import pathlib
import sys
import tempfile

import psycopg

from tests.harness.servers import FlareDB, Postgres

SINGLE_BYTE = [
    *(f"LATIN{n}" for n in range(1, 11)),
    *(f"ISO_8859_{n}" for n in range(5, 9)),
    *(f"WIN{n}" for n in [866, 874, *range(1250, 1259)]),
    "KOI8R",
    "KOI8U",
]
MULTIBYTE = ["SJIS", "EUC_JP", "EUC_CN", "EUC_KR", "GBK", "UHC", "BIG5", "GB18030"]
CONVERT = """
CREATE FUNCTION converted(code bytea, source name, target name) RETURNS text LANGUAGE plpgsql
AS 'BEGIN RETURN convert(code, source, target); EXCEPTION WHEN data_exception THEN RETURN SQLSTATE; END'
"""
# The characters that are tried besides those which some code has: the Basic Multilingual Plane below the ideographs.
OTHER_CHARACTERS = range(0x80, 0x3400)


def codes_of(name):
    """Returns all byte sequences that may be a character beyond ASCII, without the four-byte ones of GB18030."""
    codes = [bytes([first]) for first in range(0x80, 0x100)]
    if name in MULTIBYTE:
        codes += [bytes([first, second]) for first in range(0x81, 0xFF) for second in range(0x40, 0xFF)]
    if name == "EUC_JP":
        codes += [bytes([0x8F, first, second]) for first in range(0xA1, 0xFF) for second in range(0xA1, 0xFF)]
    return codes


def compare(sessions, codes, source, target):
    """Prints the codes that the servers convert differently.

    Returns their number, and PostgreSQL's results as bytes.
    """
    query = "SELECT converted(code, %s, %s) FROM unnest(%s::bytea[]) WITH ORDINALITY AS listed (code, n) ORDER BY n"
    ours, theirs = ([row[0] for row in session.execute(query, (source, target, codes))] for session in sessions)
    different = [(code, own, other) for code, own, other in zip(codes, ours, theirs, strict=True) if own != other]
    for code, own, other in different:
        print(f"{source} {code.hex()} to {target}: FlareDB {own}, PostgreSQL {other}")
    return len(different), {bytes.fromhex(result[2:]) for result in theirs if result.startswith("\\x")}


def main():
    parser = argparse.ArgumentParser(
        prog="./dev compat encodings", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("names", nargs="*", help=", ".join(SINGLE_BYTE + MULTIBYTE))
    names, count = parser.parse_args().names or SINGLE_BYTE + MULTIBYTE, 0
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-encodings-")))
        folder.chmod(0o755)
        sessions = []
        for server in [FlareDB(folder / "flaredb", pinned=False, count=1), Postgres(folder / "postgres", standbys=0)]:
            port = stack.enter_context(server).sql_port()
            sessions.append(
                stack.enter_context(psycopg.connect(host="127.0.0.1", port=port, user="postgres", autocommit=True))
            )
            sessions[-1].execute(CONVERT)
        for name in names:
            in_decoding, characters = compare(sessions, codes_of(name), name, "UTF8")
            characters |= {chr(point).encode() for point in OTHER_CHARACTERS}
            count += in_decoding + compare(sessions, sorted(characters), "UTF8", name)[0]
    print(f"{count} differences in {len(names)} encodings")
    sys.exit(count > 0)


if __name__ == "__main__":
    main()
