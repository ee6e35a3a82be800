-- What the state engine of the golden data directory holds. A paragraph is one message.
CREATE EXTENSION hstore;
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE TYPE pair AS (a int, b text);
CREATE DOMAIN price AS numeric(8,2) CHECK (VALUE >= 0);
CREATE USER ann;
CREATE TABLE person (id serial PRIMARY KEY, name text UNIQUE, mood mood DEFAULT 'glad', twice int GENERATED ALWAYS AS (id * 2) STORED);
CREATE TABLE sample (
    k numeric PRIMARY KEY, owner int REFERENCES person ON DELETE CASCADE, small smallint, big bigint, ratio float8, yes bool,
    bytes bytea, day date, at timestamptz, span interval, u uuid, doc jsonb, tags text[], p pair, cost price, net inet,
    during int4range, place point, attributes hstore
);
CREATE INDEX ON sample (small DESC, at) INCLUDE (big);
CREATE INDEX ON sample (big, ratio, yes, bytes, day, u);
CREATE INDEX ON sample (span, net, during, cost);
CREATE INDEX ON sample ((doc ->> 'a')) WHERE yes;
CREATE INDEX ON sample USING gin (doc);
CREATE INDEX ON sample USING gin (tags);
CREATE INDEX ON sample USING gist (place);
CREATE TABLE event (id int, PRIMARY KEY (id) WITH (hash_shards = 4)) PARTITION BY RANGE (id);
CREATE TABLE early PARTITION OF event FOR VALUES FROM (0) TO (100);
CREATE TABLE note (text text);
CREATE FUNCTION add_note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO note VALUES (NEW.name); RETURN NEW; END';
CREATE TRIGGER add_note AFTER INSERT ON person FOR EACH ROW EXECUTE FUNCTION add_note();
CREATE VIEW glad AS SELECT name FROM person WHERE mood = 'glad';
GRANT SELECT ON person TO ann;
ALTER TABLE person ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON person USING (name = current_user);
GRANT SELECT ON NAMESPACE carts TO ann

ALTER SYSTEM SET log_min_duration_statement = '1min'

INSERT INTO person (name, mood) VALUES ('ann', 'glad'), ('bob', 'sad'), ('gone', 'sad');
INSERT INTO sample VALUES (1.50, 1, -2, 1099511627776, 0.25, true, '\x00ff', '2026-01-02', '2026-01-02 03:04:05+00', '1 mon 2 days',
    '00000000-0000-4000-8000-000000000001', '{"a": "x", "b": [1, 2]}', '{red,blue}', (7, 'seven'), 9.99, '10.0.0.1/8', '[1,5)',
    '(1,2)', 'size=>big');
INSERT INTO sample (k, owner) VALUES (-1e40, 2);
INSERT INTO event VALUES (1), (2), (3)

DELETE FROM person WHERE name = 'gone';
UPDATE person SET name = 'rob' WHERE name = 'bob'

ALTER TABLE note ADD COLUMN stars int DEFAULT 3

ANALYZE sample

CREATE EXTENSION vector;
CREATE EXTENSION pg_trgm;
CREATE EXTENSION citext;
CREATE EXTENSION btree_gist;
CREATE TABLE shop (
    id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, name text COLLATE "de-x-icu" CONSTRAINT named NOT NULL, mail citext UNIQUE,
    story text, words tsvector, embedding vector(2), closes timestamptz,
    letters int GENERATED ALWAYS AS (length(name)) VIRTUAL
) WITH (ttl_expiration_expression = 'closes');
CREATE INDEX ON shop (name);
CREATE INDEX ON shop USING gin (words);
CREATE INDEX ON shop USING gin ((mail::text) gin_trgm_ops);
CREATE INDEX ON shop USING hnsw (embedding vector_l2_ops);
CREATE STATISTICS shop_names ON name, id FROM shop;
CREATE TABLE lease (shop int, during int4range, PRIMARY KEY (shop, during WITHOUT OVERLAPS));
CREATE PUBLICATION leases FOR TABLE lease WHERE (shop > 0);
COMMENT ON TABLE shop IS 'The types of extensions'

INSERT INTO shop (name, mail, story, words, embedding) VALUES
    ('Zeder', 'Zeder@example.org', repeat('once more ', 1000), 'red wine', '[0,1]'),
    ('Äpfel', 'fruit@example.org', 'short', 'green apple', '[1,0]');
INSERT INTO lease VALUES (1, '[1,5)');
SELECT lo_from_bytea(70000, 'a large object');
CREATE MATERIALIZED VIEW shop_count AS SELECT count(*) FROM shop

ANALYZE shop

SELECT flaredb.install_extension_file('greeting.control', $$default_version = '1'$$);
SELECT flaredb.install_extension_file('greeting--1.sql', $$CREATE FUNCTION greeting() RETURNS text RETURN 'hello'$$)

CREATE EXTENSION greeting

-- What needs cluster version 9.
ALTER SYSTEM SET flaredb.gc_retention = '2h'

CREATE EXTENSION unaccent;
CREATE TABLE word (text text PRIMARY KEY);
CREATE INDEX ON word (lower(text));
INSERT INTO word VALUES ('ªé');
CREATE VIEW plain_word AS SELECT unaccent(text) FROM word;
CREATE ROLE historian IN ROLE pg_read_past

DROP TABLE lease

FLASHBACK TABLE lease TO BEFORE DROP

CREATE TABLE pending (id int PRIMARY KEY)

BEGIN;
INSERT INTO pending VALUES (1);
PREPARE TRANSACTION 'decided'

COMMIT PREPARED 'decided'

-- The history of waits gets a record.
SELECT pg_sleep(12)
