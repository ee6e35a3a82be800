-- The objects of one cell of `./dev compat migrations`, and the actors that meet on them.
-- A line `-- KIND NAME` begins an actor. Most use the column t.a, so that any two of them conflict.
--   ddl, write   run in an open block as the first actor, and as statements of their own as the second
--   concurrent   cannot run in a block, so it is only the second
--   snapshot     takes its snapshot before the second actor, and runs the statements after its first line afterwards
CREATE TYPE mood AS ENUM ('sad', 'ok');
CREATE DOMAIN amount AS int;
CREATE SEQUENCE numbers START 50;
CREATE FUNCTION twice(int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT 2 * $1';
CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TABLE parent (id int PRIMARY KEY);
CREATE TABLE t (
    id int PRIMARY KEY, a int, k int, s varchar(9), at timestamp, n numeric(10), m mood, d amount,
    CONSTRAINT k_parent FOREIGN KEY (k) REFERENCES parent
);
CREATE INDEX t_k ON t (k);
CREATE VIEW keys AS SELECT k FROM t;
INSERT INTO parent SELECT generate_series(1, 9);
INSERT INTO t SELECT i, i, i, 's' || i, '2020-01-01', i, 'ok', i FROM generate_series(1, 5) i;

-- ddl add_column
ALTER TABLE t ADD b int NOT NULL DEFAULT 7;
-- ddl add_generated_column
ALTER TABLE t ADD g int GENERATED ALWAYS AS (twice(a)) STORED;
-- ddl drop_column
ALTER TABLE t DROP a;
-- ddl rename_column
ALTER TABLE t RENAME a TO renamed;
-- ddl replace_column
ALTER TABLE t RENAME a TO old_a; ALTER TABLE t ADD a int DEFAULT 1;
-- ddl type_bigint
ALTER TABLE t ALTER a TYPE bigint;
-- ddl type_converted
ALTER TABLE t ALTER a TYPE text USING 'no. ' || a;
-- ddl type_relabelled
ALTER TABLE t ALTER s TYPE text USING s::text;
-- ddl type_timestamptz
ALTER TABLE t ALTER at TYPE timestamptz;
-- ddl type_numeric
ALTER TABLE t ALTER n TYPE numeric;
-- ddl type_of_parent
ALTER TABLE parent ALTER id TYPE numeric;
-- ddl set_not_null
ALTER TABLE t ALTER a SET NOT NULL;
-- ddl set_default
ALTER TABLE t ALTER a SET DEFAULT twice(nextval('numbers')::int);

-- ddl add_check
ALTER TABLE t ADD CONSTRAINT positive CHECK (twice(a) > 0 AND m <> 'sad');
-- ddl add_unique
ALTER TABLE t ADD CONSTRAINT unique_a UNIQUE (a);
-- ddl add_foreign_key
ALTER TABLE t ADD CONSTRAINT a_parent FOREIGN KEY (a) REFERENCES parent;
-- ddl drop_foreign_key
ALTER TABLE t DROP CONSTRAINT k_parent;
-- ddl replace_primary_key
ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (a);

-- ddl create_index
CREATE INDEX t_a ON t (twice(a), s) WHERE m = 'ok';
-- concurrent create_index_concurrently
CREATE INDEX CONCURRENTLY t_a_s ON t (a, s);
-- ddl drop_index
DROP INDEX t_k;
-- ddl reindex
REINDEX TABLE t;

-- ddl rename_table
ALTER TABLE t RENAME TO renamed;
-- ddl replace_table
ALTER TABLE t RENAME TO old_t; CREATE TABLE t (id int, a int, k int); INSERT INTO t VALUES (100, 100, 1);
-- ddl drop_table
DROP TABLE t CASCADE;
-- ddl truncate
TRUNCATE t;
-- ddl create_table_like
CREATE TABLE similar_t (LIKE t INCLUDING ALL);
-- ddl create_table_of_types
CREATE TABLE typed AS SELECT 'ok'::mood AS m, 0::amount AS d;
-- ddl create_referencing_table
CREATE TABLE child (id int REFERENCES t (id)); INSERT INTO child VALUES (2);
-- ddl create_heir
CREATE TABLE heir () INHERITS (t); INSERT INTO heir (id, a) VALUES (20, 20);
-- ddl attach_partition
CREATE TABLE whole (LIKE t) PARTITION BY RANGE (id); ALTER TABLE whole ATTACH PARTITION t FOR VALUES FROM (0) TO (7);

-- ddl create_view
CREATE VIEW v AS SELECT twice(a), s, m = 'ok' AS is_ok FROM t;
-- ddl create_view_of_view
CREATE VIEW key_count AS SELECT count(k) FROM keys;
-- ddl replace_view
CREATE OR REPLACE VIEW keys AS SELECT k, a FROM t;
-- ddl drop_view
DROP VIEW keys;
-- ddl create_materialized_view
CREATE MATERIALIZED VIEW stored AS SELECT id, a FROM t;

-- ddl create_function
CREATE FUNCTION greatest_a() RETURNS int LANGUAGE sql BEGIN ATOMIC SELECT max(a) FROM t; END;
-- ddl rename_function
ALTER FUNCTION twice RENAME TO doubled;
-- ddl drop_function
DROP FUNCTION twice, pass;
-- ddl create_trigger
CREATE TRIGGER checked BEFORE INSERT OR UPDATE OF a ON t FOR EACH ROW WHEN (NEW.a > 0) EXECUTE FUNCTION pass();
-- ddl create_policy
CREATE POLICY listed ON parent USING (id IN (SELECT twice(a) FROM t));
-- ddl create_rule
CREATE RULE kept AS ON DELETE TO parent DO ALSO UPDATE t SET a = NULL WHERE a = OLD.id;
-- ddl grant_column
GRANT SELECT (a) ON t TO PUBLIC;

-- ddl rename_enum_value
ALTER TYPE mood RENAME VALUE 'ok' TO 'fine';
-- ddl rename_type
ALTER TYPE mood RENAME TO feeling;
-- ddl drop_type
DROP TYPE mood CASCADE;
-- ddl constrain_domain
ALTER DOMAIN amount ADD CONSTRAINT above_zero CHECK (VALUE > 0);
-- ddl drop_sequence
DROP SEQUENCE numbers;
-- ddl rename_schema
ALTER SCHEMA :schema RENAME TO :schema_renamed;
-- ddl drop_schema
DROP SCHEMA :schema CASCADE;

-- write insert
INSERT INTO t (id, a, k, s, at, n, m, d) VALUES (6, 6, 6, 's6', '2021-01-01', 6, 'ok', 6);
-- write insert_null
INSERT INTO t (id, a, d) VALUES (7, NULL, 0);
-- write insert_duplicates
INSERT INTO t (id, a, d) VALUES (8, -1, 1), (9, -1, 1);
-- write update
UPDATE t SET a = 9, k = 9, s = 'new' WHERE id = 1;
-- write delete
DELETE FROM t WHERE id = 2; DELETE FROM parent WHERE id = 2;

-- snapshot old_reader
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT id FROM t; SELECT id FROM t WHERE k = 3; SELECT count(*) FROM parent;
-- snapshot old_writer
BEGIN ISOLATION LEVEL SERIALIZABLE;
UPDATE t SET k = 8 WHERE id = 3;
