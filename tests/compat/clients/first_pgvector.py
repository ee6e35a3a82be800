"""pgvector-python with psycopg, asyncpg, SQLAlchemy and Django; LangChain; pg_dump.

Searches must use their indexes. The port is argv[1].
"""

import asyncio
import sys

import asyncpg
import django
import dump
import numpy
import pgvector.asyncpg
import pgvector.psycopg
import psycopg
import sqlalchemy
import steps
from django.conf import settings
from django.db import connection as django_connection
from django.db import models
from django.db.models.functions import Cast
from langchain_core.embeddings import Embeddings
from langchain_postgres import PGEngine, PGVector, PGVectorStore
from langchain_postgres.v2.indexes import HNSWIndex
from pgvector.sqlalchemy import HALFVEC, VECTOR
from pgvector.utils import HalfVector
from steps import same

PORT = sys.argv[1]
WHERE = {"host": "127.0.0.1", "port": int(PORT), "user": "postgres"}
URL = f"postgresql+psycopg://postgres@127.0.0.1:{PORT}/client"
ROWS = 600
# The row with the id n lies at n on a line. These are the neighbours of QUERY.
QUERY, NEAREST = numpy.array([100.25, 1, 1], dtype=numpy.float32), [100, 101, 99]


def uses(plan, index):
    assert f"Index Scan using {index} " in str(plan), plan


def psycopg_in_text_and_binary(session):
    session.execute("CREATE EXTENSION vector")
    pgvector.psycopg.register_vector(session)
    session.execute("CREATE TABLE item (id int PRIMARY KEY, v vector(3), h halfvec(3))")
    session.execute("CREATE INDEX by_vector ON item USING hnsw (v vector_l2_ops) WITH (m = 8)")
    with session.cursor().copy("COPY item FROM STDIN WITH (FORMAT BINARY)") as copy:
        copy.set_types(["int4", "vector", "halfvec"])
        for number in range(ROWS):
            copy.write_row([number, numpy.array([number, 1, 1]), HalfVector([number, 1, 1])])
    session.execute("CREATE INDEX by_half ON item USING ivfflat (h halfvec_l2_ops)")
    session.execute("CREATE INDEX by_cast ON item USING hnsw ((v::halfvec(3)) halfvec_l2_ops)")
    searches = [
        ("v", QUERY, "by_vector"),
        ("h", HalfVector(QUERY), "by_half"),
        ("h", QUERY, "by_half"),
        ("v::halfvec(3)", QUERY, "by_cast"),
    ]
    for key, query, index in searches:
        for placeholder, binary in (("%t", False), ("%b", True)):
            search = f"SELECT id, v, h FROM item ORDER BY {key} <-> {placeholder} LIMIT %s"
            uses(session.execute(f"EXPLAIN {search}", [query, 3]).fetchall(), index)
            # After five runs psycopg prepares the statement, and after five more the server may keep a generic plan.
            for _ in range(12):
                rows = session.execute(search, [query, 3], binary=binary).fetchall()
                same([(number, v[0], h.to_list()[0]) for number, v, h in rows], [(number,) * 3 for number in NEAREST])


def asyncpg_in_binary(_):
    async def search():
        connection = await asyncpg.connect(**WHERE, database="client")
        await pgvector.asyncpg.register_vector(connection)
        for key, index in (("v", "by_vector"), ("v::halfvec(3)", "by_cast")):
            search = f"SELECT id FROM item WHERE {key} <-> $1 < $2 ORDER BY {key} <-> $1 LIMIT $3"
            uses([line for (line,) in await connection.fetch(f"EXPLAIN {search}", QUERY, 1.5, 10)], index)
            same([number for (number,) in await connection.fetch(search, QUERY, 1.5, 10)], NEAREST)
        await connection.close()

    asyncio.run(search())


def sqlalchemy_with_reflection(_):
    engine = sqlalchemy.create_engine(URL)
    item = sqlalchemy.Table("item", sqlalchemy.MetaData(), autoload_with=engine)
    same((type(item.c.v.type), item.c.v.type.dim, type(item.c.h.type)), (VECTOR, 3, HALFVEC))
    options = next(index for index in item.indexes if index.name == "by_vector").dialect_options["postgresql"]
    same((options["using"], options["ops"], options["with"]), ("hnsw", {"v": "vector_l2_ops"}, {"m": "8"}))
    half = sqlalchemy.cast(item.c.v, HALFVEC(3))
    taxicab = sqlalchemy.Index(
        "by_taxicab", half.label("v"), postgresql_using="hnsw", postgresql_ops={"v": "halfvec_l1_ops"}
    )
    with engine.begin() as connection:
        taxicab.create(connection)
        for distance, index in ((item.c.v.l2_distance(QUERY), "by_vector"), (half.l1_distance(QUERY), "by_taxicab")):
            search = sqlalchemy.select(item.c.id).order_by(distance).limit(3)
            same(connection.scalars(search).all(), NEAREST)
            uses(
                connection.exec_driver_sql(
                    f"EXPLAIN {search.compile(engine, compile_kwargs={'literal_binds': True})}"
                ).all(),
                index,
            )
    engine.dispose()


def django_with_introspection(_):
    database = {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": "client",
        **{name.upper(): value for name, value in WHERE.items()},
    }
    settings.configure(DATABASES={"default": database}, INSTALLED_APPS=["django.contrib.postgres"])
    django.setup()
    from django.contrib.postgres.indexes import OpClass
    from pgvector.django import HalfVectorField, HnswIndex, L2Distance, VectorField

    half = Cast("embedding", HalfVectorField(dimensions=3))

    class Note(models.Model):
        id = models.IntegerField(primary_key=True)
        embedding = VectorField(dimensions=3)

        class Meta:
            app_label = "notes"
            indexes = (
                HnswIndex(
                    name="note_vector", fields=["embedding"], m=16, ef_construction=64, opclasses=["vector_l2_ops"]
                ),
                HnswIndex(OpClass(half, name="halfvec_l2_ops"), name="note_half"),
            )

    with django_connection.schema_editor() as editor:
        editor.create_model(Note)
    Note.objects.bulk_create(Note(number, [number, 1, 1]) for number in range(ROWS))
    for distance, index in (
        (L2Distance("embedding", QUERY), "note_vector"),
        (L2Distance(half, HalfVector(QUERY)), "note_half"),
    ):
        search = Note.objects.annotate(distance=distance).filter(distance__lt=1.5).order_by("distance")[:10]
        same([note.id for note in search], NEAREST)
        uses(search.explain(), index)
    with django_connection.cursor() as cursor:
        same(django_connection.introspection.get_constraints(cursor, "notes_note")["note_vector"]["type"], "hnsw")


class Angles(Embeddings):
    """Embeds a number as a direction, so that near numbers have a small cosine distance."""

    def embed_query(self, text):
        return [float(numpy.cos(float(text) / 200)), float(numpy.sin(float(text) / 200)), 0.0]

    def embed_documents(self, texts):
        return [self.embed_query(text) for text in texts]


def langchain_stores(session):
    texts, metadatas = [str(number) for number in range(ROWS)], [{"odd": number % 2} for number in range(ROWS)]
    collections = PGVector(Angles(), connection=URL, embedding_length=3)
    session.execute("CREATE INDEX by_collection ON langchain_pg_embedding USING hnsw (embedding vector_cosine_ops)")
    collections.add_texts(texts, metadatas)
    engine = PGEngine.from_connection_string(URL.replace("psycopg", "asyncpg"))
    engine.init_vectorstore_table("document", 3)
    table = PGVectorStore.create_sync(engine, Angles(), "document")
    table.add_texts(texts[:300], metadatas[:300])
    table.apply_vector_index(HNSWIndex(name="by_document"))
    for store in (collections, table):
        same([int(document.page_content) for document in store.similarity_search("100.25", k=3)], NEAREST)
    same(
        [document.page_content for document in collections.similarity_search("100.25", k=2, filter={"odd": 1})],
        ["101", "99"],
    )


def pg_dump_round_trip(_):
    first = dump.dumped(PORT, "client")
    assert "USING hnsw (((v)::public.halfvec(3)) public.halfvec_l2_ops)" in first, first
    dump.new(PORT, "restored", first)
    same(dump.dumped(PORT, "restored"), first)
    search = "SELECT id FROM item ORDER BY v::halfvec(3) <-> '[100.25,1,1]' LIMIT 3"
    uses(dump.psql(PORT, "restored", f"EXPLAIN {search}"), "by_cast")
    same(dump.psql(PORT, "restored", search).split()[1:4], [str(number) for number in NEAREST])


ALL = [
    psycopg_in_text_and_binary,
    asyncpg_in_binary,
    sqlalchemy_with_reflection,
    django_with_introspection,
    langchain_stores,
    pg_dump_round_trip,
]
steps.run(ALL, psycopg.connect(**WHERE, dbname="client", autocommit=True))
