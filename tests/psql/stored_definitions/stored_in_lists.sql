-- IN compares a row, or an item that reads a column, by itself: also in every kind of stored definition.
\pset format unaligned
\pset tuples_only on
CREATE EXTENSION citext;
CREATE TABLE t (i int PRIMARY KEY, r real, n numeric, ch char(3), tx text, v varchar, c citext, a citext,
    g bool GENERATED ALWAYS AS (r IN (0.1, n)) STORED, CHECK (r NOT IN (0.1, n)));
INSERT INTO t VALUES (5, 0.1, 1, 'a', 'a ', 'b', 'Al', 'al');
SELECT g FROM t;
CREATE VIEW lists AS SELECT r IN (0.1, n) AS a, ch IN (tx, v) AS b, i IN (5, 1 / (i - 5)) AS c,
    (i) + 0 NOT IN (1, 2, n) AS d, (i IS NULL) IN (g, (i, n) IN ((5, NULL), (1, 1))) AS e
    FROM t ORDER BY (i, n) IN ((1, 2), (3, 4));
TABLE lists;
SELECT pg_get_viewdef('lists');
CREATE FUNCTION quoted() RETURNS bool LANGUAGE sql AS 'SELECT r IN (0.1, n) FROM t';
CREATE FUNCTION atomic() RETURNS bool BEGIN ATOMIC SELECT ch IN (tx, v) FROM t; END;
SELECT quoted(), atomic();
CREATE TABLE log (found bool);
CREATE RULE noted AS ON UPDATE TO t DO ALSO INSERT INTO log VALUES (new.r IN (0.1, new.n));
UPDATE t SET v = 'c';
TABLE log;
ALTER TABLE t ENABLE ROW LEVEL SECURITY;
CREATE POLICY p ON t USING (c NOT IN (tx, a));
SET ROLE pg_read_all_data;
SELECT count(*) FROM t;
RESET ROLE;
-- The left operand stands in each comparison, with its COLLATE clause.
SELECT tx COLLATE "C" IN ('X', v), (v COLLATE "C", 1) IN (('a', 1), ('c', 1)) FROM t;
CREATE VIEW collated AS SELECT v COLLATE "C" IN ('X', tx, 'c') AS found FROM t;
TABLE collated;
-- A dump names the operator of each field, so that a constraint or index means the same after a restore.
CREATE TABLE pairs (c citext, n int, CONSTRAINT listed CHECK ((c, n) IN (('al', 1), ('bo', 2))));
CREATE INDEX some_pairs ON pairs (n) WHERE (c, n) IN (('al', 1), ('bo', 2));
SET search_path = '';
SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = 'listed';
SELECT pg_get_indexdef('public.some_pairs'::regclass);
