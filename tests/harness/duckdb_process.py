"""DuckDB in a child process: the source of the data and queries of TPC-H and TPC-DS, and a peer in benchmarks.

DuckDB comes from PyPI, and may belong to another Python than this program's. So statements and answers travel through
pipes.
"""

from __future__ import annotations

import os
import pathlib
import pickle
import select
import subprocess
import venv
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Self

if TYPE_CHECKING:
    import psycopg

# The newest release whose extensions are on PyPI.
VERSION = "1.5.5"
USER_CACHE = pathlib.Path(os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache")
CACHE = pathlib.Path(os.environ.get("FLAREDB_CACHE_DIR") or USER_CACHE / "flaredb").resolve()
CHILD = """
import duckdb, importlib, pathlib, pickle, sys, time
session = duckdb.connect(sys.argv[1])
session.execute('SET enable_progress_bar = false')
for name in sys.argv[2:]:
    package = importlib.import_module(f'duckdb_extension_{name}')
    session.load_extension(str(next(pathlib.Path(package.__path__[0]).rglob('*.duckdb_extension'))))
while sys.stdin.buffer.peek(1):
    statement = pickle.load(sys.stdin.buffer)
    began = time.monotonic()
    pickle.dump((session.execute(statement).fetchall(), time.monotonic() - began), sys.stdout.buffer)
    sys.stdout.flush()
session.close()
"""


def install(extensions: Sequence[str], version: str = VERSION) -> pathlib.Path:
    """Returns a Python that has DuckDB and these extensions. It is kept in the cache folder."""
    environment = CACHE / f"duckdb-{version}"
    if not (environment / "bin/pip").exists():
        venv.create(environment, with_pip=True)

    packages = ["duckdb", *(f"duckdb-extension-{name}" for name in extensions)]
    requirements = [f"{name}=={version}" for name in packages]
    subprocess.run([environment / "bin/pip", "install", "--quiet", *requirements], check=True)
    return environment / "bin/python"


class DuckDB:
    """A session on the file `database` during a `with` block.

    `python` has DuckDB and `extensions`; the default is `install`'s.
    """

    name = "DuckDB"

    def __init__(
        self, database: str | pathlib.Path, extensions: Sequence[str] = (), python: str | pathlib.Path | None = None
    ) -> None:
        self.command = [python or install(extensions), "-c", CHILD, database, *extensions]

    def __enter__(self) -> Self:
        self.process = subprocess.Popen(self.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        return self

    def __exit__(self, *_: object) -> None:
        self.process.communicate()

    def timed(self, statement: str) -> tuple[list[tuple[Any, ...]], float]:
        """Returns the rows of a statement and its seconds. An error ends the program."""
        assert self.process.stdin and self.process.stdout
        pickle.dump(statement, self.process.stdin)
        self.process.stdin.flush()

        try:
            return pickle.load(self.process.stdout)
        except EOFError:
            raise SystemExit(f"DuckDB failed in: {statement}") from None

    def rows(self, statement: str) -> list[tuple[Any, ...]]:
        return self.timed(statement)[0]

    def export(self, folder: pathlib.Path) -> dict[str, str]:
        """Writes each table to `folder`/NAME.txt in COPY's text format. Returns their CREATE TABLEs by name."""
        tables = dict(self.rows("SELECT table_name, sql FROM duckdb_tables()"))
        for name in tables:
            self.rows(f"COPY {name} TO '{folder / name}.txt' (HEADER false, DELIMITER '\t', QUOTE '', NULLSTR '\\N')")
        return tables


def copy_file(session: psycopg.Connection, folder: pathlib.Path, name: str) -> None:
    """Loads a file of `DuckDB.export` into the table `name`."""
    with open(folder / f"{name}.txt", "rb") as file, session.cursor().copy(f"COPY {name} FROM STDIN") as copy:
        while data := file.read(1 << 16):
            copy.write(data)
            # libpq would buffer whatever the server has not taken yet, and spend its time moving that buffer.
            while session.pgconn.flush():
                select.select([], [session.pgconn.socket], [], 1)


def with_primary_key(definition: str, key: str, constraints: str = "") -> str:
    """Adds a primary key, and `constraints` with a leading comma, to a CREATE TABLE of `DuckDB.export`."""
    return f"{definition.removesuffix(');')}, PRIMARY KEY ({key}){constraints})"
