-- Foreign keys hold for bulk loads, rewrites and cascades that fire triggers.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TABLE p (id int PRIMARY KEY); INSERT INTO p VALUES (3), (2), (1);
CREATE TABLE c (v int REFERENCES p ON UPDATE CASCADE, note text);
BEGIN; TRUNCATE c;
COPY c (v) FROM STDIN;
7
\.
COMMIT;
BEGIN; CREATE TABLE fresh (id serial, v int REFERENCES p);
COPY fresh (v) FROM STDIN;
1
7
\.
COMMIT;
BEGIN; TRUNCATE p, c;
COPY c (v) FROM STDIN;
1
\.
COMMIT;
-- PostgreSQL refuses the rewrite, and FlareDB the commit. No orphan stays.
CREATE TABLE late (id int, v int REFERENCES p INITIALLY DEFERRED);
DO $$BEGIN
  INSERT INTO late VALUES (1, 7);
  ALTER TABLE late ADD PRIMARY KEY (id);
  SET CONSTRAINTS ALL IMMEDIATE;
EXCEPTION WHEN object_in_use OR foreign_key_violation THEN NULL;
END$$;
TABLE late;
-- Each child follows its own parent, also where that takes the key of another parent.
INSERT INTO c VALUES (1, 'one'), (2, 'two'), (3, 'three');
CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER keep BEFORE UPDATE ON c FOR EACH ROW EXECUTE FUNCTION keep();
CREATE TABLE parts (v int REFERENCES p ON UPDATE CASCADE, note text) PARTITION BY RANGE (v);
CREATE TABLE low PARTITION OF parts FOR VALUES FROM (0) TO (3);
CREATE TABLE high PARTITION OF parts DEFAULT;
CREATE TABLE derived (v int PRIMARY KEY REFERENCES p ON UPDATE CASCADE, note text, twice int GENERATED ALWAYS AS (v * 2) STORED);
INSERT INTO parts TABLE c; INSERT INTO derived TABLE c;
UPDATE p SET id = id + 1;
SELECT * FROM c ORDER BY 1;
SELECT * FROM parts ORDER BY 1;
SELECT * FROM derived ORDER BY 1;
UPDATE p SET id = CASE id WHEN 4 THEN 1 WHEN 3 THEN 4 ELSE 3 END;
SELECT * FROM c ORDER BY 1;

-- COPY stores such wide rows by several statements. A parent may still come behind its child.
\set VERBOSITY sqlstate
DO $$ BEGIN
  EXECUTE (SELECT format('CREATE TABLE wide_tree (id int PRIMARY KEY, parent int REFERENCES wide_tree, %s) PARTITION BY RANGE (id)',
    string_agg(format('c%s int', i), ', ')) FROM generate_series(1, 48) i);
END $$;
CREATE TABLE wide_tree_rest PARTITION OF wide_tree DEFAULT;
\copy wide_tree FROM PROGRAM 'seq -f %g,1001,,,,,,,,,,,,,,,,,,,,,,,,,,,,,,,,,,,,,,,,,,,,,,,, 1001' CSV
COPY wide_tree (id, parent) FROM STDIN;
2000	2001
\.
BEGIN;
COPY wide_tree (id, parent) FROM STDIN;
2000	1
\.
INSERT INTO wide_tree VALUES (2001, 2002);
ROLLBACK;
SELECT count(*) FROM wide_tree;
