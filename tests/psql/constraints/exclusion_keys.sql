-- Exclusion constraints under collations, with two ranges, and in the order of a statement's steps.
\pset format unaligned
CREATE EXTENSION btree_gist;

-- Nondeterministic collations.
CREATE COLLATION ci (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
CREATE TABLE c (a text COLLATE ci, b varchar(9) COLLATE ci, h text COLLATE ci, n text COLLATE ci, p text, r int4range,
    EXCLUDE (a WITH =), EXCLUDE USING gist (b WITH =, r WITH &&), EXCLUDE USING hash (h WITH =),
    EXCLUDE USING gist (r WITH &&, n WITH <>), EXCLUDE USING gist (p COLLATE ci WITH =));
INSERT INTO c VALUES ('Ada', 'Bob', 'Eve', 'Max', 'Zoe', '[1,5)');
INSERT INTO c (a) VALUES ('ADA');
INSERT INTO c (b, r) VALUES ('BOB', '[4,6)');
INSERT INTO c (h) VALUES ('eve');
INSERT INTO c (n, r) VALUES ('MAX', '[2,3)');
INSERT INTO c (n, r) VALUES ('Mäx', '[4,5)');
INSERT INTO c (p) VALUES ('zoe');
INSERT INTO c (a) VALUES ('ada') ON CONFLICT DO NOTHING;
SELECT count(*) FROM c WHERE b = 'bOB' AND r && '[1,2)';
SELECT count(*) FROM c WHERE h = 'EVE';
SELECT count(*) FROM c WHERE p = 'ZOE' COLLATE ci;
CREATE TABLE c2 (a text, EXCLUDE USING gist (a WITH =));
INSERT INTO c2 VALUES ('a'), ('A');
SELECT count(*) FROM c2 WHERE a = 'A' COLLATE ci;
ALTER TABLE c2 ALTER a TYPE text COLLATE ci;
DROP TABLE c, c2;
DROP COLLATION ci;

-- A row is checked before the next one fails or fires a trigger, and before a later part of the statement runs.
CREATE TABLE s (k int PRIMARY KEY, r int4range NOT NULL, EXCLUDE USING gist (r WITH &&));
INSERT INTO s SELECT k, r::int4range FROM (VALUES (1, '[1,5)'), (2, '[2,3)'), (3, NULL)) v (k, r);
INSERT INTO s VALUES (1, '[1,5)');
WITH gone AS (DELETE FROM s) INSERT INTO s VALUES (2, '[2,3)');
WITH gone AS (DELETE FROM s RETURNING *) INSERT INTO s SELECT k + 1, r FROM gone;
CREATE FUNCTION say() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RAISE NOTICE 'row %', NEW.k; RETURN NEW; END$$;
CREATE TRIGGER say BEFORE INSERT ON s FOR EACH ROW EXECUTE FUNCTION say();
INSERT INTO s VALUES (3, '[5,6)'), (4, '[2,3)'), (5, '[9,10)');
DROP TABLE s;
DROP FUNCTION say;

-- The first of two ranges is a single value, or unbounded.
CREATE TABLE two (room int, during int4range, EXCLUDE USING gist (int4range(room, room, '[]') WITH &&, during WITH &&));
INSERT INTO two VALUES (1, '[1,5)'), (2, '[1,5)'), (1, '[5,)'), (NULL, '[-5,0)'), (3, 'empty'), (3, 'empty');
INSERT INTO two VALUES (2, '[4,6)');
INSERT INTO two VALUES (9, '(,-4)');
INSERT INTO two VALUES (NULL, '[99,100)');
DROP TABLE two;
DROP EXTENSION btree_gist;
