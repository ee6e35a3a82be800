"""The features that lie wholly in a database's schema and rows, and therefore also in its backups.

Only SQL that the previous release has belongs here. `:n` in a statement is the number of uses so far.
"""

import dataclasses
import re
import typing

from tests.faults.together.patience import require


class Fact(typing.NamedTuple):
    """`query` gives the value of `expected`, which is an expression of SQL. Its plan must use `index`."""

    query: str
    expected: str = ":n"
    index: str = ""


@dataclasses.dataclass
class Feature:
    definition: str
    # One transaction, which each stage runs.
    change: str
    facts: list[Fact]
    # The SQLSTATE with which each of these statements must fail.
    refusals: dict[str, str] = dataclasses.field(default_factory=dict)
    # What the session of the facts and refusals runs first.
    preamble: str = ""

    def set_up(self, stage):
        stage.write(self.definition)

    def use(self, stage):
        if self.change:
            stage.write(with_uses(self.change, stage))

    def verify(self, stage):
        preamble = f"SET enable_seqscan = off; {self.preamble};"
        pairs = ", ".join(f"({fact.query})::text, ({fact.expected})::text" for fact in self.facts)
        [values] = stage.rows(stage.reader, with_uses(f"{preamble} SELECT {pairs}", stage))
        for fact, actual, expected in zip(self.facts, values[0::2], values[1::2]):
            require(actual == expected, f"{fact.query} gives {actual} instead of {expected}")

        if indexed := [fact for fact in self.facts if fact.index]:
            queries = ", ".join(f"({fact.query})" for fact in indexed)
            lines = stage.rows(stage.reader, with_uses(f"{preamble} EXPLAIN SELECT {queries}", stage))
            plan = "\n".join(line for (line,) in lines)
            unused = [fact.index for fact in indexed if not re.search(rf"\b{fact.index}\b", plan)]
            require(not unused, f"the plan does not use the indexes {unused}")

        for statement, sqlstate in self.refusals.items():
            stage.expect_error(f"{self.preamble}; {statement}", sqlstate)


def with_uses(statement, stage):
    return re.sub(r":n\b", str(stage.uses), statement)


EXTENSIONS = "btree_gist citext cube earthdistance fuzzystrmatch hstore ltree pg_trgm pgcrypto postgis uuid-ossp vector"

# A value of each type with a key encoding of its own.
KEYS = {
    "bool": "true",
    "int2": "-7",
    "int8": "-9007199254740993",
    "float8": "-1.5e300",
    "numeric": "-12345678901234567890.1200",
    "money": "12.34",
    "text": "Grüße",
    "char(8)": "pad",
    "bytea": "\\x00ff00",
    "date": "0044-03-15 BC",
    "timetz": "04:05:06+02",
    "timestamp": "2026-01-31 12:00:00.123456",
    "timestamptz": "2026-01-31 12:00:00+01",
    "interval": "1 mon 2 days 00:00:03",
    "uuid": "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11",
    "inet": "192.0.2.1/24",
    "macaddr": "08:00:2b:01:02:03",
    "varbit": "10110",
    "jsonb": '{"a": [1, 2.50, null]}',
    "int[]": "{1,NULL,3}",
    "numrange": "[1.5,2.5)",
    "int4multirange": "{[1,3),[5,7)}",
    "tsvector": "a:1 b:2",
    "citext": "MiXed",
    "hstore": "a=>1",
    "ltree": "top.science",
    "mood": "glad",
    "pair": "(1,one)",
    "positive": "5",
}
# Release 0.2 compares these with a constant in a scan. `ctl check` reads their indexes.
UNPLANNED_KEYS = {"hstore", "ltree"}
KEY_COLUMNS = {f"key_{place}": (type_, f"'{text}'::{type_}") for place, (type_, text) in enumerate(KEYS.items())}

TYPES = Feature(
    f"""
    CREATE TYPE mood AS ENUM ('sad', 'glad');
    CREATE TYPE pair AS (number int, word text);
    CREATE DOMAIN positive AS int CHECK (VALUE > 0);
    CREATE TABLE typed (
        id int PRIMARY KEY, {", ".join(f"{name} {type_}" for name, (type_, _) in KEY_COLUMNS.items())},
        path jsonpath DEFAULT '$.a[*] ? (@ > 1)', page xml DEFAULT '<a>b</a>', notes json DEFAULT '{{"b": 1,  "a": 2}}');
    {"".join(f"CREATE INDEX typed_{name} ON typed ({name});" for name in KEY_COLUMNS)}
    """,
    f"INSERT INTO typed VALUES (:n, {', '.join(value for _, value in KEY_COLUMNS.values())})",
    [
        *(
            Fact(
                f"SELECT count(*) FROM typed WHERE {name} = {value}",
                index="" if type_ in UNPLANNED_KEYS else f"typed_{name}",
            )
            for name, (type_, value) in KEY_COLUMNS.items()
        ),
        Fact("SELECT count(DISTINCT to_jsonb(typed) - 'id') FROM typed", "1"),
    ],
    {"SELECT 0::positive": "23514"},
)

INDEXES = Feature(
    """
    CREATE TABLE item (
        id int PRIMARY KEY, code text UNIQUE, shelf int, price numeric, title text, tags text[], facts jsonb,
        words tsvector GENERATED ALWAYS AS (to_tsvector('english', title)) STORED,
        doubled numeric GENERATED ALWAYS AS (price * 2) VIRTUAL,
        span int4range, spot point, net inet, path ltree, box cube, made int, weight int);
    CREATE INDEX item_covering ON item (shelf DESC NULLS LAST) INCLUDE (price);
    CREATE INDEX item_expression ON item (lower(title));
    CREATE INDEX item_partial ON item (price) WHERE price > 100;
    CREATE INDEX item_hash ON item USING hash (weight);
    CREATE INDEX item_brin ON item USING brin (made);
    CREATE INDEX item_trigrams ON item USING gin (title gin_trgm_ops);
    CREATE INDEX item_tags ON item USING gin (tags);
    CREATE INDEX item_facts ON item USING gin (facts);
    CREATE INDEX item_words ON item USING gin (words);
    CREATE INDEX item_span ON item USING gist (span);
    CREATE INDEX item_spot ON item USING spgist (spot);
    CREATE INDEX item_net ON item USING gist (net inet_ops);
    CREATE INDEX item_path ON item USING gist (path);
    CREATE INDEX item_box ON item USING gist (box);
    """,
    # The update and the deletion must find the entries that another build has written.
    """
    UPDATE item SET title = 'Running Häuser', tags = '{red,old}', price = price + 1 WHERE id > 0;
    DELETE FROM item WHERE id < 0;
    INSERT INTO item (id, code, shelf, price, title, tags, facts, span, spot, net, path, box, made, weight)
    SELECT id, 'c' || id, 7, 200, 'Running Häuser', '{red,new}', '{"size": 3}', '[1,9)', '(1,1)', '192.0.2.7', 'a.b.c', '(1,2)', 5, 6
    FROM (VALUES (:n), (0 - :n)) AS ids (id);
    """,
    [
        Fact("SELECT count(price) FROM item WHERE shelf = 7", ":n + 1", "item_covering"),
        Fact("SELECT count(*) FROM item WHERE lower(title) = 'running häuser'", ":n + 1", "item_expression"),
        Fact("SELECT count(*) FROM item WHERE price > 150", ":n + 1", "item_partial"),
        Fact("SELECT count(*) FROM item WHERE weight = 6", ":n + 1", "item_hash"),
        Fact("SELECT count(*) FROM item WHERE made = 5", ":n + 1", "item_brin"),
        Fact("SELECT count(*) FROM item WHERE title ILIKE '%HÄUS%'", ":n + 1", "item_trigrams"),
        Fact("SELECT count(*) FROM item WHERE tags @> '{old}'", ":n - 1", "item_tags"),
        Fact("""SELECT count(*) FROM item WHERE facts @> '{"size": 3}'""", ":n + 1", "item_facts"),
        Fact("SELECT count(*) FROM item WHERE words @@ to_tsquery('english', 'run & HÄUSER')", ":n + 1", "item_words"),
        Fact("SELECT count(*) FROM item WHERE span && '[8,20)'", ":n + 1", "item_span"),
        Fact("SELECT count(*) FROM item WHERE spot <@ box '(0,0),(2,2)'", ":n + 1", "item_spot"),
        Fact("SELECT count(*) FROM item WHERE net << '192.0.2.0/24'", ":n + 1", "item_net"),
        Fact("SELECT count(*) FROM item WHERE path <@ 'a.b'", ":n + 1", "item_path"),
        Fact("SELECT count(*) FROM item WHERE box <@ '(0,0),(3,3)'::cube", ":n + 1", "item_box"),
        Fact("SELECT doubled FROM item WHERE code = 'c1'", "2 * (199 + :n)"),
    ],
    {"INSERT INTO item (id, code) VALUES (1000, 'c1')": "23505"},
)

VECTORS = Feature(
    """
    CREATE TABLE embedding (id int PRIMARY KEY, whole vector(3), half halfvec(3), sparse sparsevec(3) DEFAULT '{1:1}/3');
    INSERT INTO embedding SELECT -i, ARRAY[-i, 1, 0], ARRAY[-i, 1, 0] FROM generate_series(1, 50) AS i;
    CREATE INDEX embedding_hnsw ON embedding USING hnsw (whole vector_l2_ops);
    CREATE INDEX embedding_ivfflat ON embedding USING ivfflat (half halfvec_l2_ops) WITH (lists = 2);
    """,
    "INSERT INTO embedding VALUES (:n, '[:n,1,0]', '[:n,1,0]')",
    [
        Fact("SELECT id FROM embedding ORDER BY whole <-> '[100,1,0]' LIMIT 1", index="embedding_hnsw"),
        Fact("SELECT id FROM embedding ORDER BY half <-> '[100,1,0]' LIMIT 1", index="embedding_ivfflat"),
        Fact("SELECT id FROM embedding ORDER BY whole <-> '[-7,1,0]' LIMIT 1", "-7"),
    ],
)

PLACES = Feature(
    """
    CREATE TABLE site (id int PRIMARY KEY, place geography(Point), area geometry(Polygon, 4326), lat float8, lon float8);
    CREATE INDEX site_place ON site USING gist (place);
    CREATE INDEX site_area ON site USING gist (area);
    CREATE INDEX site_earth ON site USING gist (ll_to_earth(lat, lon));
    """,
    "INSERT INTO site VALUES (:n, ST_Point(16.37, 48.21 + :n / 1e5), ST_MakeEnvelope(0, 0, :n, :n, 4326), 48.21, 16.37)",
    [
        Fact("SELECT count(*) FROM site WHERE ST_DWithin(place, ST_Point(16.37, 48.21), 500)", index="site_place"),
        Fact("SELECT count(*) FROM site WHERE ST_Intersects(area, ST_Point(0.5, 0.5, 4326))", index="site_area"),
        Fact(
            "SELECT count(*) FROM site WHERE earth_box(ll_to_earth(48.21, 16.37), 99) @> ll_to_earth(lat, lon)",
            index="site_earth",
        ),
        Fact("SELECT id FROM site ORDER BY place <-> ST_Point(16.37, 49) LIMIT 1"),
    ],
)

COLLATIONS = Feature(
    """
    CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
    CREATE TABLE person (mail text COLLATE caseless PRIMARY KEY, swedish text COLLATE "sv-x-icu", english text COLLATE "en_US");
    CREATE INDEX person_swedish ON person (swedish);
    CREATE INDEX person_english ON person (english);
    """,
    "INSERT INTO person VALUES ('Ann:n@Example.com', 'Örn', 'Örn')",
    [
        Fact("SELECT count(*) FROM person WHERE swedish > 'zebra'", index="person_swedish"),
        Fact("SELECT count(*) FROM person WHERE english < 'zebra'", index="person_english"),
    ],
    {"INSERT INTO person VALUES ('ANN1@EXAMPLE.COM')": "23505"},
)

CONSTRAINTS = Feature(
    """
    CREATE TABLE customer (id int PRIMARY KEY, rank int CONSTRAINT has_rank NOT NULL UNIQUE DEFERRABLE, CHECK (id < 1000));
    CREATE TABLE purchase (id int PRIMARY KEY, customer int REFERENCES customer ON DELETE CASCADE);
    CREATE TABLE booking (room int, during int4range, EXCLUDE USING gist (room WITH =, during WITH &&));
    CREATE TABLE price (product int4range, valid int4range, PRIMARY KEY (product, valid WITHOUT OVERLAPS));
    CREATE TABLE offer (product int4range, valid int4range, FOREIGN KEY (product, PERIOD valid) REFERENCES price);
    """,
    """
    DELETE FROM customer WHERE id < 0;
    UPDATE customer SET rank = rank + 1;
    INSERT INTO customer VALUES (:n, 1), (0 - :n, 0);
    INSERT INTO purchase VALUES (:n, :n), (0 - :n, 0 - :n);
    INSERT INTO booking VALUES (1, int4range(:n, :n + 1));
    INSERT INTO price VALUES ('[1,1]', int4range(:n, :n + 1));
    INSERT INTO offer VALUES ('[1,1]', int4range(1, :n + 1));
    """,
    [Fact("SELECT count(*) FROM purchase", ":n + 1"), Fact("SELECT rank FROM customer WHERE id = 1")],
    {
        "INSERT INTO customer VALUES (1000, 1000)": "23514",
        "INSERT INTO customer VALUES (999, NULL)": "23502",
        "INSERT INTO customer VALUES (999, 1)": "23505",
        "INSERT INTO purchase VALUES (999, 999)": "23503",
        "INSERT INTO booking VALUES (1, '[0,2)')": "23P01",
        "INSERT INTO price VALUES ('[1,1]', '[0,2)')": "23P01",
        "INSERT INTO offer VALUES ('[1,1]', '[0,2)')": "23503",
    },
)

PARTITIONS = Feature(
    """
    CREATE TABLE reading (id int, kind mood, PRIMARY KEY (id, kind)) PARTITION BY LIST (kind);
    CREATE TABLE reading_sad PARTITION OF reading FOR VALUES IN ('sad') PARTITION BY HASH (id);
    CREATE TABLE reading_sad_0 PARTITION OF reading_sad FOR VALUES WITH (MODULUS 2, REMAINDER 0);
    CREATE TABLE reading_sad_1 PARTITION OF reading_sad FOR VALUES WITH (MODULUS 2, REMAINDER 1);
    CREATE TABLE reading_glad PARTITION OF reading DEFAULT PARTITION BY RANGE (id);
    CREATE TABLE reading_first PARTITION OF reading_glad FOR VALUES FROM (MINVALUE) TO (2);
    CREATE TABLE reading_later PARTITION OF reading_glad FOR VALUES FROM (2) TO (MAXVALUE);
    CREATE TABLE animal (id int);
    CREATE TABLE dog (barks bool) INHERITS (animal);
    CREATE UNLOGGED TABLE of_pair OF pair;
    """,
    """
    INSERT INTO reading VALUES (:n, 'sad');
    UPDATE reading SET kind = 'glad' WHERE id = :n;
    INSERT INTO reading VALUES (:n, 'sad');
    INSERT INTO dog VALUES (:n, true);
    INSERT INTO of_pair VALUES (:n, 'one');
    """,
    [
        Fact("SELECT count(*) FROM reading WHERE kind = 'sad' AND id = :n", "1"),
        Fact("SELECT count(*) FROM reading WHERE kind = 'sad' AND id = 1", "1"),
        Fact("SELECT count(*) FROM reading_later", ":n - 1"),
        Fact("SELECT count(*) FROM animal"),
        Fact("SELECT count(*) FROM of_pair"),
    ],
    {"INSERT INTO reading_first VALUES (5, 'glad')": "23514"},
)

SEQUENCES = Feature(
    """
    CREATE SEQUENCE countdown INCREMENT -1 MAXVALUE -1;
    CREATE SEQUENCE cached CACHE 20;
    CREATE TABLE ticket (
        use int, plain serial UNIQUE, identity bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY WITH (hash_shards = 4),
        down bigint DEFAULT nextval('countdown'), cached bigint DEFAULT nextval('cached') UNIQUE);
    CREATE TABLE heap (use int);
    """,
    "INSERT INTO ticket (use) VALUES (:n), (:n); INSERT INTO heap VALUES (:n), (:n)",
    [
        Fact("SELECT count(*) FROM ticket WHERE identity > 0", "2 * :n"),
        Fact(
            "SELECT count(*) FROM ticket a JOIN ticket b ON a.use < b.use AND (a.plain >= b.plain OR a.down <= b.down)",
            "0",
        ),
        Fact("SELECT count(*) FROM heap", "2 * :n"),
    ],
)

ROUTINES = Feature(
    """
    CREATE TABLE payment (id int PRIMARY KEY, amount int, taxed int);
    CREATE TABLE journal (source text, amount int);
    CREATE FUNCTION with_tax(amount int) RETURNS int IMMUTABLE RETURN amount * 2;
    CREATE FUNCTION total() RETURNS bigint LANGUAGE sql BEGIN ATOMIC SELECT sum(taxed) FROM payment; END;
    CREATE INDEX payment_taxed ON payment (with_tax(amount));
    CREATE FUNCTION tax() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.taxed := with_tax(NEW.amount); RETURN NEW; END';
    CREATE FUNCTION note_all() RETURNS trigger LANGUAGE plpgsql AS
        $$BEGIN INSERT INTO journal SELECT 'statement', amount FROM added; RETURN NULL; END$$;
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
        $$BEGIN INSERT INTO journal VALUES ('deferred', NEW.amount); RETURN NULL; END$$;
    CREATE TRIGGER tax BEFORE INSERT ON payment FOR EACH ROW WHEN (NEW.amount > 0) EXECUTE FUNCTION tax();
    CREATE TRIGGER note_all AFTER INSERT ON payment REFERENCING NEW TABLE AS added EXECUTE FUNCTION note_all();
    CREATE CONSTRAINT TRIGGER note AFTER INSERT ON payment INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION note();
    CREATE RULE keep AS ON DELETE TO payment DO INSTEAD INSERT INTO journal VALUES ('rule', OLD.amount);
    CREATE PROCEDURE pay(id int) LANGUAGE plpgsql AS 'BEGIN INSERT INTO payment VALUES (id, 5); END';
    CREATE AGGREGATE product(int) (sfunc = int4mul, stype = int, initcond = 1);
    CREATE OPERATOR @@@ (rightarg = int, function = with_tax);
    CREATE FUNCTION number_of(pair) RETURNS int IMMUTABLE RETURN $1.number;
    CREATE CAST (pair AS int) WITH FUNCTION number_of(pair);
    CREATE TEXT SEARCH CONFIGURATION plain (COPY = english);
    ALTER TEXT SEARCH CONFIGURATION plain ALTER MAPPING FOR asciiword WITH simple;
    """,
    "CALL pay(:n); DELETE FROM payment WHERE id = :n",
    [
        Fact("SELECT total()", "10 * :n"),
        Fact("SELECT count(*) FROM payment WHERE with_tax(amount) = 10", index="payment_taxed"),
        Fact("SELECT count(*) FROM journal", "3 * :n"),
        Fact("SELECT product(@@@ 1) FROM payment", "1 << :n"),
        Fact("SELECT '(:n,a)'::pair::int"),
        Fact("SELECT tsvector_to_array(to_tsvector('plain', 'Running'))", "'{running}'"),
        Fact("SELECT levenshtein(crypt('a', '$1$salt$'), crypt('a', '$1$salt$')) + length(uuid_nil()::text)", "36"),
    ],
)

VIEWS = Feature(
    """
    CREATE TABLE sale (id int PRIMARY KEY, amount int);
    CREATE VIEW large_sale AS SELECT * FROM sale WHERE amount > 10 WITH CHECK OPTION;
    CREATE VIEW ranked_sale AS
        WITH RECURSIVE step (id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM step WHERE id < 20)
        SELECT id, rank() OVER (ORDER BY id), to_jsonb(sale) AS whole, JSON_VALUE(to_jsonb(sale), '$.amount' RETURNING int) AS amount
        FROM step JOIN sale USING (id);
    CREATE MATERIALIZED VIEW sales AS SELECT amount, count(*) FROM large_sale GROUP BY amount;
    CREATE UNIQUE INDEX ON sales (amount);
    CREATE MATERIALIZED VIEW last_sale AS SELECT max(id) FROM sale;
    COMMENT ON VIEW large_sale IS 'above ten';
    """,
    "INSERT INTO large_sale VALUES (:n, 20); REFRESH MATERIALIZED VIEW CONCURRENTLY sales; REFRESH MATERIALIZED VIEW last_sale",
    [
        Fact("SELECT max(rank) FROM ranked_sale WHERE amount = 20 AND whole ? 'id'"),
        Fact("SELECT count FROM sales WHERE amount = 20"),
        Fact("TABLE last_sale"),
        Fact("SELECT obj_description('large_sale'::regclass)", "'above ten'"),
    ],
    {"INSERT INTO large_sale VALUES (999, 1)": "44000", "DROP TABLE sale": "2BP01"},
)

LONG_VALUES = Feature(
    """
    CREATE FUNCTION noise(seed int) RETURNS text IMMUTABLE
        RETURN (SELECT repeat(string_agg(md5(seed || '/' || i), '' ORDER BY i), 100) FROM generate_series(1, 50) AS i);
    CREATE TABLE document (id int PRIMARY KEY, body text, reads int DEFAULT 0);
    SELECT lo_from_bytea(4711, '');
    """,
    """
    UPDATE document SET reads = reads + 1;
    INSERT INTO document VALUES (:n, noise(:n));
    SELECT lo_put(4711, (:n - 1) * 5000, convert_to(left(noise(1), 5000), 'UTF8'));
    """,
    [
        Fact("SELECT count(*) FROM document WHERE body = noise(id)"),
        Fact("SELECT md5(lo_get(4711))", "md5(repeat(left(noise(1), 5000), :n))"),
    ],
)

ROW_SECURITY = Feature(
    """
    CREATE ROLE staff;
    CREATE ROLE alice LOGIN PASSWORD 'wonderland' IN ROLE staff VALID UNTIL '2200-01-01' CONNECTION LIMIT 10;
    CREATE SCHEMA office;
    GRANT USAGE ON SCHEMA office TO staff;
    ALTER DEFAULT PRIVILEGES IN SCHEMA office GRANT INSERT ON TABLES TO staff;
    CREATE TABLE office.letter (id int, owner name, secret text);
    GRANT SELECT (id, owner) ON office.letter TO staff;
    ALTER TABLE office.letter ENABLE ROW LEVEL SECURITY;
    CREATE POLICY own ON office.letter TO staff USING (owner = current_user);
    CREATE FUNCTION office.letters() RETURNS bigint SECURITY DEFINER RETURN (SELECT count(*) FROM office.letter);
    """,
    """
    INSERT INTO office.letter VALUES (:n, 'bob');
    SET LOCAL ROLE alice;
    INSERT INTO office.letter VALUES (:n, 'alice');
    """,
    [Fact("SELECT count(id) FROM office.letter"), Fact("SELECT office.letters()", "2 * :n")],
    {
        "SELECT secret FROM office.letter": "42501",
        "INSERT INTO office.letter VALUES (0, 'bob')": "42501",
        "SELECT count(*) FROM sale": "42501",
    },
    preamble="SET ROLE alice",
)

SCHEMA_CHANGES = Feature(
    """
    CREATE TABLE changing (id int PRIMARY KEY, gone text, widened int, column_0 int);
    INSERT INTO changing SELECT i, 'x', i FROM generate_series(1, 20) AS i;
    ALTER TABLE changing DROP gone;
    ALTER TABLE changing ALTER widened TYPE bigint;
    CREATE TYPE growing AS ENUM ('last');
    """,
    """
    ALTER TABLE changing ADD added int DEFAULT :n;
    ALTER TABLE changing RENAME added TO "column :n";
    CREATE INDEX "index :n" ON changing ("column :n");
    ALTER TYPE growing ADD VALUE 'label :n' BEFORE 'last';
    """,
    [
        Fact('SELECT sum("column :n") FROM changing WHERE "column :n" = :n', "20 * :n"),
        Fact('SELECT sum(widened * "column 1") FROM changing', "210"),
        Fact("SELECT (enum_range(NULL::growing))[:n]", "'label :n'"),
    ],
)

STATISTICS = Feature(
    """
    CREATE TABLE measured (id int PRIMARY KEY, city int, zip int) WITH (autovacuum_enabled = false);
    INSERT INTO measured SELECT i, i % 10, i % 10 FROM generate_series(1, 200) AS i;
    CREATE STATISTICS measured_together (ndistinct, dependencies) ON city, zip FROM measured;
    CREATE TABLE remeasured (id int PRIMARY KEY) WITH (autovacuum_enabled = false);
    ANALYZE measured;
    """,
    "INSERT INTO remeasured VALUES (:n); ANALYZE remeasured",
    [
        Fact("SELECT n_distinct FROM pg_stats WHERE tablename = 'measured' AND attname = 'city'", "10"),
        Fact("SELECT n_distinct FROM pg_stats_ext WHERE statistics_name = 'measured_together'", """'{"2, 3": 10}'"""),
        Fact("SELECT reltuples FROM pg_class WHERE relname = 'measured'", "200"),
    ],
)

STORED_EXTENSION = Feature(
    """
    SELECT flaredb.install_extension_file('greeting.control', 'default_version = ''1.0''');
    SELECT flaredb.install_extension_file('greeting--1.0.sql', 'CREATE FUNCTION greet() RETURNS int RETURN 42;');
    CREATE EXTENSION greeting;
    """,
    "DROP EXTENSION greeting; CREATE EXTENSION greeting",
    [Fact("SELECT greet()", "42")],
    {"DROP FUNCTION greet": "2BP01"},
)

EVENT_TRIGGERS = Feature(
    """
    CREATE TABLE schema_log (tag text);
    CREATE FUNCTION log_command() RETURNS event_trigger LANGUAGE plpgsql AS
        'BEGIN INSERT INTO public.schema_log VALUES (tg_tag); END';
    CREATE EVENT TRIGGER log_command ON ddl_command_end WHEN TAG IN ('CREATE DOMAIN') EXECUTE FUNCTION log_command();
    """,
    'CREATE DOMAIN "domain :n" AS int',
    [Fact("SELECT count(*) FROM schema_log")],
)

# In the order of their creation.
FEATURES = {
    "types and their keys": TYPES,
    "indexes": INDEXES,
    "vectors": VECTORS,
    "places": PLACES,
    "collations": COLLATIONS,
    "constraints": CONSTRAINTS,
    "partitions and inheritance": PARTITIONS,
    "sequences and row ids": SEQUENCES,
    "functions, triggers and rules": ROUTINES,
    "views": VIEWS,
    "long values and large objects": LONG_VALUES,
    "privileges and row security": ROW_SECURITY,
    "schema changes": SCHEMA_CHANGES,
    "statistics": STATISTICS,
    "a stored extension": STORED_EXTENSION,
    "event triggers": EVENT_TRIGGERS,
}
