"""psqlODBC, called through pyodbc: the catalog functions of ODBC, parameters, escapes and transactions.

The port is argv[1].
"""

import contextlib
import datetime
import decimal
import sys

import pyodbc
from steps import run, same

WHERE = f"Driver=PostgreSQL Unicode;Server=127.0.0.1;Port={sys.argv[1]};Database=client;Uid=postgres;BoolsAsChar=0"
SCHEMA = """
CREATE TYPE kind AS ENUM ('prose', 'verse');
CREATE TABLE author (id serial PRIMARY KEY, name varchar(40) NOT NULL UNIQUE, age int);
CREATE TABLE book (id serial PRIMARY KEY, author int REFERENCES author ON DELETE CASCADE, price numeric(10, 2), made timestamp, sold bool,
    cover bytea, kind kind, facts jsonb, tags text[]);
CREATE VIEW names AS SELECT name FROM author;
CREATE FUNCTION twice(n int) RETURNS int LANGUAGE sql AS 'SELECT n * 2'
"""


def are(rows, columns, *wanted):
    same([" ".join(str(getattr(row, column)) for column in columns.split()) for row in rows], list(wanted))


def refusal(cursor, statement):
    try:
        cursor.execute(statement)
    except pyodbc.Error as error:
        return error.args[0]


def create(cursor):
    cursor.execute(SCHEMA)


def tables(cursor):
    are(cursor.tables(schema="public"), "table_name table_type", "author TABLE", "book TABLE", "names VIEW")


def columns(cursor):
    are(
        cursor.columns("author"),
        "column_name type_name column_size nullable",
        "id int4 10 0",
        "name varchar 40 0",
        "age int4 10 1",
    )


def primary_keys(cursor):
    are(cursor.primaryKeys("book"), "column_name key_seq pk_name", "id 1 book_pkey")


def foreign_keys(cursor):
    for side in ({"table": "author"}, {"foreignTable": "book"}):
        are(
            cursor.foreignKeys(**side),
            "pkcolumn_name fkcolumn_name delete_rule fk_name",
            "id author 0 book_author_fkey",
        )


def indexes(cursor):
    are(cursor.statistics("author"), "index_name column_name non_unique", "author_pkey id 0", "author_name_key name 0")


def procedures(cursor):
    are(cursor.procedures(schema="public"), "procedure_name", "twice")
    same([row.type_name for row in cursor.procedureColumns("twice") if row.column_name == "n"], ["int4"])


def array_of_parameters(cursor):
    many = cursor.connection.cursor()
    many.fast_executemany = True
    many.executemany("INSERT INTO author (name, age) VALUES (?, ?)", [("Ada", 36), ("Ève", None)])
    are(cursor.execute("SELECT * FROM author ORDER BY id"), "name age", "Ada 36", "Ève None")


def row_versions(cursor):
    """Programs that edit rows read the column that the driver names, to notice the changes of others."""
    select = f"SELECT {cursor.rowVerColumns('author').fetchone().column_name} FROM author WHERE id = 2"
    before = cursor.execute(select).fetchval()
    cursor.execute("UPDATE author SET age = 20 WHERE id = 2")
    assert cursor.execute(select).fetchval() != before


def values(cursor):
    row = (1, decimal.Decimal("1.50"), datetime.datetime(2024, 5, 6, 7, 8, 9), True, b"\0\xff")
    cursor.execute("INSERT INTO book (author, price, made, sold, cover) VALUES (?, ?, ?, ?, ?)", row)
    same(tuple(cursor.execute("SELECT author, price, made, sold, cover FROM book").fetchone()), row)


def enums_json_arrays(cursor):
    cursor.execute("UPDATE book SET kind = ?, facts = ?, tags = ? RETURNING *", "verse", "[1,2]", "{x y}")
    are(cursor, "kind facts tags", 'verse [1, 2] {"x y"}')


def upsert(cursor):
    insert = "INSERT INTO author (name) VALUES (?) ON CONFLICT (name) DO UPDATE SET age = author.age + ? RETURNING age"
    are(cursor.execute(insert, "Ada", 1), "age", "37")


def escapes(cursor):
    joined = "{oj author a LEFT OUTER JOIN book b ON a.id = b.author}"
    cursor.execute(
        "SELECT {fn UCASE(name)} AS n, {fn YEAR(made)} AS y FROM " + joined + " WHERE made > {d '2024-01-01'}"
    )
    are(cursor, "n y", "ADA 2024")
    same(cursor.execute("{call twice(?)}", 4).fetchval(), 8)


def error_codes(cursor):
    same(
        [refusal(cursor, statement) for statement in ("UPDATE book SET author = 99", "SELECT * FROM nothing")],
        ["23503", "42P01"],
    )


def savepoints(cursor):
    """The driver sets a savepoint before each statement, so an error does not abort the transaction."""
    with contextlib.closing(pyodbc.connect(WHERE)) as connection:
        connection.execute("INSERT INTO author (name) VALUES (?)", "Max")
        same(refusal(connection, "UPDATE author SET name = 'Ada'"), "23505")
        connection.commit()
    same(cursor.execute("SELECT count(*) FROM author").fetchval(), 3)


def declare_and_fetch(_):
    with contextlib.closing(pyodbc.connect(f"{WHERE};UseDeclareFetch=1;Fetch=2")) as connection:
        are(connection.execute("SELECT n FROM generate_series(1, 9) AS n WHERE n < ?", 6), "n", *"12345")


def alter(cursor):
    cursor.execute("ALTER TABLE book ALTER price TYPE numeric(12, 3)")
    are(cursor.columns("book", column="price"), "column_size decimal_digits", "12 3")


CATALOG = [tables, columns, primary_keys, foreign_keys, indexes, procedures]
STATEMENTS = [
    array_of_parameters,
    row_versions,
    values,
    enums_json_arrays,
    upsert,
    escapes,
    error_codes,
    savepoints,
    declare_and_fetch,
]
run([create, *CATALOG, *STATEMENTS, alter], pyodbc.connect(WHERE, autocommit=True).cursor())
