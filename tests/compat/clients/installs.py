"""Installs the client libraries, and builds the command that runs each client's test program."""

import functools
import pathlib
import shutil
import subprocess
import venv

HERE = pathlib.Path(__file__).parent.resolve()
PYTHON = {
    "asyncpg": ["asyncpg==0.32.0"],
    "sqlalchemy": ["psycopg[binary]==3.3.10", "SQLAlchemy==2.1.10", "alembic==1.20.1"],
    "odbc": ["pyodbc==5.5.0"],
    "pgvector": [
        "pgvector==0.3.6",
        "langchain-postgres==0.0.19",
        "Django==5.2.20",
        "asyncpg==0.32.0",
        "psycopg[binary]==3.3.10",
    ],
}
# The engine version that this release of Prisma names in @prisma/engines.
PRISMA_ENGINE = "@prisma/schema-engine-wasm@8.1.0-1.d1b3f377ca835d73fd50954a5e22128b9ebdd6b8"
NODE = {
    "sequelize": ["sequelize@6.37.8"],
    "typeorm": ["typeorm@1.1.4", "reflect-metadata@0.2.2"],
    "knex": ["knex@3.3.0"],
    "drizzle": ["drizzle-orm@0.45.4", "drizzle-kit@0.31.11"],
    "prisma": ["prisma@7.10.1", "@prisma/client@7.10.1", "@prisma/adapter-pg@7.10.1", PRISMA_ENGINE],
}
PG = "pg@8.23.1"
JDBC = pathlib.Path("/usr/share/java/postgresql.jar")


class Missing(Exception):
    """A prerequisite of a client is not installed."""


@functools.cache
def command(folder, name):
    """Installs a client unless the folder has it already, and returns the command that runs it."""
    if name == "odbc" and not any(pathlib.Path("/usr/lib").glob("*/odbc/psqlodbcw.so")):
        raise Missing("apt-get install odbc-postgresql libodbc2")
    if name in PYTHON:
        if not (folder / "python").exists():
            venv.create(folder / "python", with_pip=True)
        subprocess.run([folder / "python/bin/pip", "install", "--quiet", *PYTHON[name]], check=True)
        return [folder / "python/bin/python", "-B", HERE / f"first_{name}.py"]
    if name in NODE:
        if not all((folder / "node_modules" / package.rpartition("@")[0]).exists() for package in NODE[name]):
            # Prisma's scripts would download native engines.
            flags = ["--silent", "--no-audit", "--no-fund", "--ignore-scripts", "--save-exact"]
            subprocess.run(["npm", "install", *flags, "--prefix", folder, PG, *NODE[name]], check=True)
        return ["node", HERE / f"first_{name}.js"]
    if name == "jdbc":
        if not (JDBC.exists() and shutil.which("javac")):
            raise Missing("apt-get install libpostgresql-jdbc-java default-jdk-headless")
        return ["java", "-cp", JDBC, HERE / "FirstJdbc.java"]
    if name == "diesel" and not any(pathlib.Path("/usr/lib").glob("*/libpq.so")):
        raise Missing("apt-get install libpq-dev")
    project = shutil.copytree(HERE / "rust", folder / "rust", dirs_exist_ok=True)
    subprocess.run(
        ["cargo", "build", "--quiet", "--target-dir", "target", "--bin", f"first_{name}"], cwd=project, check=True
    )
    return [project / f"target/debug/first_{name}"]
