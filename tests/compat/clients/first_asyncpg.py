"""asyncpg: its own introspection queries, and typical statements of an application. The port is argv[1]."""

import asyncio
import datetime
import decimal
import sys

import asyncpg
import steps

WHERE = {"host": "127.0.0.1", "port": int(sys.argv[1]), "user": "postgres", "database": "client", "timeout": 20}
BORN = datetime.date(1815, 12, 10)


async def statements(connection):
    await connection.execute("DROP TABLE IF EXISTS asyncpg_people")
    await connection.execute(
        "CREATE TABLE asyncpg_people (id int PRIMARY KEY, name varchar(40), born date, pay numeric(10, 2))"
    )
    insert = "INSERT INTO asyncpg_people VALUES ($1, $2, $3, $4)"
    assert await connection.execute(insert, 1, "Ada", BORN, decimal.Decimal("1.50")) == "INSERT 0 1"
    await connection.executemany(insert, [(number, f"p{number}", None, None) for number in range(2, 50)])
    row = await connection.fetchrow("SELECT * FROM asyncpg_people WHERE id = $1", 1)
    assert tuple(row) == (1, "Ada", BORN, decimal.Decimal("1.50")), row
    page = await connection.fetch(
        "SELECT id FROM asyncpg_people WHERE id > $1 ORDER BY id LIMIT $2 OFFSET $3", 10, 3, 2
    )
    assert [row["id"] for row in page] == [13, 14, 15], page
    prepared = await connection.prepare("SELECT name FROM asyncpg_people WHERE id = $1")
    assert [parameter.name for parameter in prepared.get_parameters()] == ["int4"]
    assert [column.type.name for column in prepared.get_attributes()] == ["varchar"]
    assert [await prepared.fetchval(number) for number in (2, 3)] == ["p2", "p3"]


async def transactions(connection):
    async with connection.transaction():
        await connection.execute("DELETE FROM asyncpg_people WHERE id = 1")
        seen = [row["id"] async for row in connection.cursor("SELECT id FROM asyncpg_people ORDER BY id", prefetch=5)]
        assert seen == list(range(2, 50)), seen
    try:
        async with connection.transaction():
            await connection.execute("INSERT INTO asyncpg_people VALUES (2)")
    except asyncpg.UniqueViolationError:
        pass
    assert await connection.fetchval("SELECT count(*) FROM asyncpg_people") == 48


async def types(connection):
    """asyncpg looks types up that it has not seen: by their oid, or by their name when a codec is set."""
    await connection.set_type_codec("int8", encoder=str, decoder=int, schema="pg_catalog", format="text")
    assert await connection.fetchval("SELECT 2::int8") == 2
    await connection.reset_type_codec("int8", schema="pg_catalog")
    found = await connection.fetch("SELECT relname, relkind FROM pg_class WHERE relname = $1", "asyncpg_people")
    assert [tuple(row) for row in found] == [("asyncpg_people", b"r")], found


async def settings(connection):
    assert await connection.fetchval("SHOW application_name") == "first"


async def drop(connection):
    await connection.execute("DROP TABLE asyncpg_people")
    await connection.close()


async def pooled(_):
    """A pool resets a connection's session state when the connection is released."""
    async with asyncpg.create_pool(**WHERE, min_size=1, max_size=2) as pool:
        for _ in range(3):
            assert await pool.fetchval("SELECT 1") == 1


def main():
    wait = asyncio.new_event_loop().run_until_complete
    connection = wait(
        asyncpg.connect(**WHERE, server_settings={"application_name": "first", "search_path": "public", "jit": "off"})
    )
    steps.run([settings, statements, transactions, types, drop, pooled], connection, wait=wait)


main()
