-- The expressions of a wide table are analysed over only the columns that they read. They must keep their meaning.
SELECT format('CREATE TABLE wide (id int PRIMARY KEY, %s, label text COLLATE "C" DEFAULT %L CHECK (label > %L),
    total int GENERATED ALWAYS AS (c40 + c2 * c40) STORED, twice int GENERATED ALWAYS AS (c39 * 2))',
    string_agg(format('c%s int DEFAULT %s CHECK (c%s >= %s)', g, g, g, g), ', '), 'b', 'B') AS statement
FROM generate_series(1, 40) g \gset
:statement;
ALTER TABLE wide DROP c1, ADD "Odd name" int DEFAULT 5;
ALTER TABLE wide ADD CONSTRAINT ordered CHECK (c30 > c3 AND "Odd name" < c30), ADD CONSTRAINT qualified CHECK (wide.c31 > c4);
CREATE UNIQUE INDEX by_sum ON wide ((c38 + c5), lower(label), "Odd name") WHERE c37 > c6;
INSERT INTO wide (id) VALUES (1) RETURNING c2, c40, label, total, twice, "Odd name";
\set VERBOSITY terse
INSERT INTO wide (id, c17) VALUES (2, 16);
INSERT INTO wide (id, c3) VALUES (2, 30);
INSERT INTO wide (id, c4) VALUES (2, 31);
INSERT INTO wide (id, label) VALUES (2, 'A');
\set VERBOSITY default
INSERT INTO wide (id, c38, c5) VALUES (2, 38, 5);
INSERT INTO wide (id, c6) VALUES (2, 37);

ALTER TABLE wide RENAME c30 TO thirty;
ALTER TABLE wide RENAME c40 TO forty;
SELECT conname, pg_get_constraintdef(oid), conkey FROM pg_constraint
WHERE conrelid = 'wide'::regclass AND conname IN ('qualified', 'wide_c30_check', 'wide_label_check') AND cardinality(conkey) = 1 ORDER BY 1;
SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conname IN ('ordered', 'qualified') ORDER BY conname;
SELECT pg_get_indexdef('by_sum'::regclass);
SELECT adnum, pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adrelid = 'wide'::regclass AND adnum > 40 ORDER BY 1;

-- Errors know all columns.
ALTER TABLE wide ADD CHECK (labl > '');
ALTER TABLE wide ADD again int GENERATED ALWAYS AS (c2 + total) STORED;

-- A table that only gains an expression keeps what its other expressions depend on.
CREATE FUNCTION one() RETURNS int IMMUTABLE RETURN 1;
CREATE FUNCTION two() RETURNS int IMMUTABLE RETURN 2;
ALTER TABLE wide ADD CONSTRAINT with_one CHECK (c20 > one());
CREATE INDEX with_two ON wide ((c21 + two()));
ALTER TABLE wide ADD last int DEFAULT 3;
DROP FUNCTION one;
DROP FUNCTION two;
ALTER TABLE wide DROP CONSTRAINT with_one;
DROP FUNCTION one;
