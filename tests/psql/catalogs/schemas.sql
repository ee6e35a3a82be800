-- What the schemas of applications say, and what the system tables show of it.
\pset format unaligned
CREATE SCHEMA said;
SET search_path = said;

-- Spellings of old dumps and of pgAdmin.
CREATE TABLE a (id int, note text COLLATE pg_catalog."default", code varchar(5) DEFAULT NULL, seen timestamp(6),
  CONSTRAINT a_key PRIMARY KEY (id) USING INDEX TABLESPACE pg_default) WITH (OIDS = FALSE) TABLESPACE pg_default;
CREATE TABLE b (id int, host inet DEFAULT inet '10.0.0.1', tag national character varying(3), word text COLLATE "C",
  FOREIGN KEY (id) REFERENCES a NOT VALID) WITHOUT OIDS;
CREATE TABLE c (id int NOT NULL) USING heap WITH (fillfactor = 70, toast.autovacuum_enabled = false);
CREATE TABLE d (xmin int);
ALTER TABLE a * ALTER note TYPE varchar(9) COLLATE pg_catalog."default";
\d b

-- Hints stay in the catalog.
CREATE INDEX a_note ON a (code, note varchar_pattern_ops DESC) WITH (fillfactor = 50) TABLESPACE pg_default;
CREATE INDEX a_lower ON a (lower(note) DESC NULLS LAST) INCLUDE (code);
CREATE INDEX a_hash ON a USING hash (code);
ALTER TABLE a ALTER note SET STATISTICS 500, ALTER note SET STORAGE external, CLUSTER ON a_note, REPLICA IDENTITY USING INDEX a_key;
ALTER TABLE a SET (autovacuum_enabled = off, fillfactor = 60), RESET (fillfactor);
ALTER TABLE a SET (colour = 1);
ALTER TABLE a CLUSTER ON nothing;
ALTER INDEX a_note SET (deduplicate_items = off);
SELECT relname, reloptions, amname FROM pg_class JOIN pg_am a ON a.oid = relam WHERE relnamespace = 'said'::regnamespace ORDER BY 1;

-- Comments follow new names, and go with their subjects.
CREATE SEQUENCE numbers;
COMMENT ON INDEX a_note IS 'it''s an index';
COMMENT ON INDEX a_key IS 'the key';
COMMENT ON CONSTRAINT b_id_fkey ON b IS 'to a';
COMMENT ON COLUMN a.code IS 'first';
COMMENT ON COLUMN a.code IS 'second';
COMMENT ON SEQUENCE numbers IS 'drawn';
COMMENT ON INDEX a IS 'no';
COMMENT ON CONSTRAINT nothing ON a IS 'no';
ALTER INDEX IF EXISTS a_note RENAME TO a_text;
ALTER INDEX IF EXISTS nothing RENAME TO something;
ALTER TABLE a RENAME code TO sign;
ALTER TABLE b RENAME CONSTRAINT b_id_fkey TO to_a;
\d+ a
SELECT obj_description('a_text'::regclass), obj_description('numbers'::regclass), obj_description(oid) FROM pg_constraint WHERE conname = 'to_a';
ALTER TABLE a DROP CONSTRAINT a_key CASCADE, DROP sign;
ALTER TABLE a ADD CONSTRAINT a_key PRIMARY KEY (id);
SELECT obj_description('a_key'::regclass), count(*) FROM pg_index WHERE indrelid = 'a'::regclass;

-- Defaults that draw numbers.
CREATE DOMAIN positive AS bigint CHECK (VALUE > 0);
CREATE TABLE invoice (id positive PRIMARY KEY DEFAULT nextval('numbers'), label text DEFAULT 'INV-' || nextval('numbers'), n int);
INSERT INTO invoice (n) VALUES (1);
INSERT INTO invoice (n) SELECT 2;
COPY invoice (n) FROM stdin;
3
\.
UPDATE invoice SET label = DEFAULT WHERE id = 1;
SELECT * FROM invoice ORDER BY 1;
\d invoice
\set VERBOSITY sqlstate
DROP SEQUENCE numbers;
CREATE TABLE d (label text DEFAULT 'x' || nextval('nothing'));
\set VERBOSITY default

-- Foreign keys between types.
CREATE TABLE language (code varchar(6) PRIMARY KEY, number numeric UNIQUE);
CREATE TABLE phrase (code char(6) REFERENCES language ON UPDATE CASCADE, number int REFERENCES language (number), invoice int REFERENCES invoice);
INSERT INTO language VALUES ('en', 2.0), ('de', 1.5);
INSERT INTO phrase VALUES ('en', 2, 1);
INSERT INTO phrase VALUES ('fr', 2, 1);
INSERT INTO phrase VALUES ('en', 1, 1);
INSERT INTO phrase VALUES ('en', 2, -1);
DELETE FROM language WHERE code = 'de';
UPDATE language SET code = 'eng';
DELETE FROM invoice WHERE id = 1;
\set VERBOSITY terse
UPDATE language SET number = 3;
\set VERBOSITY default
ALTER TABLE phrase ALTER code TYPE text;
ALTER TABLE phrase ALTER number TYPE text;
ALTER TABLE phrase ALTER number TYPE bigint USING number + 1;
SELECT * FROM phrase;

-- A primary key moves the columns behind the hidden row id.
ALTER TABLE c ADD tag int UNIQUE;
CREATE TABLE tagged (tag int REFERENCES c (tag));
ALTER TABLE c ADD PRIMARY KEY (id);
INSERT INTO c VALUES (1, 7);
INSERT INTO tagged VALUES (7);

-- Foreign keys to partitions. PostgreSQL names a constraint of its own for each partition.
CREATE TABLE account (tenant int, id int, PRIMARY KEY (tenant, id)) PARTITION BY LIST (tenant);
CREATE TABLE account_1 PARTITION OF account FOR VALUES IN (1);
CREATE TABLE post (tenant int, author int, FOREIGN KEY (tenant, author) REFERENCES account ON UPDATE CASCADE ON DELETE SET NULL (author)) PARTITION BY LIST (tenant);
CREATE TABLE post_1 PARTITION OF post FOR VALUES IN (1);
CREATE TABLE post_other PARTITION OF post DEFAULT;
CREATE TABLE account_2 (id int NOT NULL, tenant int NOT NULL);
ALTER TABLE account ATTACH PARTITION account_2 FOR VALUES IN (2);
INSERT INTO account VALUES (1, 10), (1, 11), (2, 20);
INSERT INTO post VALUES (1, 10), (1, 11), (2, 20);
INSERT INTO post VALUES (2, 10);
CREATE TABLE badge AS SELECT 2 AS tenant, 21 AS holder;
ALTER TABLE badge ADD FOREIGN KEY (tenant, holder) REFERENCES account;
UPDATE badge SET holder = 20;
ALTER TABLE badge ADD FOREIGN KEY (tenant, holder) REFERENCES account;
UPDATE account SET tenant = 2 WHERE id = 10;
DELETE FROM account_1 WHERE tenant = 1 AND id = 11;
SELECT tableoid::regclass, * FROM post ORDER BY author;
\d post_1
\set VERBOSITY sqlstate
DELETE FROM account_2 WHERE id = 20;
UPDATE account SET tenant = 1 WHERE id = 20;
ALTER TABLE account DETACH PARTITION account_2;
TRUNCATE account_2;
DROP TABLE account_1;
\set VERBOSITY default
ALTER TABLE account DETACH PARTITION account_1;
DROP TABLE account_1;
ALTER TABLE post ADD number serial;
SELECT count(DISTINCT number) FROM post;
CREATE FUNCTION half(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1 / 2';
CREATE TABLE halves (n int) PARTITION BY LIST (half(n));
CREATE TABLE halves_1 PARTITION OF halves FOR VALUES IN (1);
INSERT INTO halves VALUES (3);
INSERT INTO halves_1 VALUES (4);

-- An heir keeps what it defines itself.
CREATE TABLE base (x int, y int, CONSTRAINT small CHECK (y < 9));
CREATE TABLE heir (x int, z int) INHERITS (base);
INSERT INTO heir VALUES (1, 2, 3);
ALTER TABLE base ADD z int;
SELECT attname, attislocal, attinhcount FROM pg_attribute WHERE attrelid = 'heir'::regclass AND attnum > 0 ORDER BY 1;
SELECT conislocal, coninhcount FROM pg_constraint WHERE conrelid = 'heir'::regclass;
ALTER TABLE base DROP x, DROP y, DROP z;
SELECT * FROM heir;

-- A new label for values in rows.
CREATE TYPE state AS ENUM ('new', 'done');
CREATE TABLE job (state state PRIMARY KEY DEFAULT 'new', past state[], word text DEFAULT 'new' CHECK (word = 'new'));
CREATE INDEX ON job (word) WHERE state = 'new';
INSERT INTO job VALUES ('new', '{done,NULL,new}'), ('done', '{}');
BEGIN;
ALTER TYPE state RENAME VALUE 'new' TO 'lost';
ROLLBACK;
ALTER TYPE state RENAME VALUE 'new' TO 'waiting';
SELECT * FROM job WHERE state = 'waiting';
INSERT INTO job DEFAULT VALUES;
\d job

-- `*` of a view means the columns that there were. Two tables change their names.
CREATE VIEW inside AS SELECT 1 AS one;
CREATE VIEW outside AS SELECT * FROM inside;
CREATE OR REPLACE VIEW inside AS SELECT 1 AS one, 2 AS two;
SELECT * FROM outside;
BEGIN;
ALTER TABLE c RENAME TO between_names;
ALTER TABLE tagged RENAME TO c;
ALTER TABLE between_names RENAME TO tagged;
COMMIT;
SELECT * FROM c, tagged;

-- A rule's definition needs no search path.
CREATE RULE kept AS ON DELETE TO heir DO ALSO INSERT INTO b (id) SELECT half(old.x) FROM tagged, c WHERE c.tag = tagged.tag;
SET search_path = '';
SELECT pg_get_ruledef(oid) AS rule FROM pg_rewrite WHERE rulename = 'kept' \gset
DROP RULE kept ON said.heir;
:rule
DELETE FROM said.heir;
SELECT id FROM said.b;
SET client_min_messages = warning;
DROP SCHEMA said CASCADE;
