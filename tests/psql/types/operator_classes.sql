-- Users' operator families and classes: their members, names, owners and dependencies, and their effect on partitions.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE FUNCTION plain_hash(value int, seed int8) RETURNS int8 LANGUAGE sql IMMUTABLE STRICT AS 'SELECT value::int8';
CREATE FUNCTION length_hash(value text, seed int8) RETURNS int8 LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN length(value); END';
CREATE OPERATOR CLASS plain_ops FOR TYPE int USING hash AS OPERATOR 1 =, FUNCTION 2 plain_hash(int, int8);
CREATE OPERATOR CLASS plain_ops FOR TYPE int USING hash AS OPERATOR 1 =;
CREATE OPERATOR CLASS length_ops FOR TYPE text USING hash FAMILY plain_ops AS OPERATOR 1 =, FUNCTION 2 length_hash(text, int8);
CREATE OPERATOR CLASS bad FOR TYPE int USING hash AS FUNCTION 1 plain_hash(int, int8);
CREATE OPERATOR CLASS bad FOR TYPE int USING btree AS FUNCTION 1 plain_hash(int, int8);
CREATE OPERATOR CLASS bad FOR TYPE int USING btree AS FUNCTION 6 btint4cmp(int, int);
CREATE OPERATOR CLASS bad FOR TYPE int USING hash FAMILY plain_ops AS OPERATOR 1 =;
CREATE OPERATOR CLASS bad DEFAULT FOR TYPE int USING hash AS OPERATOR 1 =;
CREATE VIEW members AS SELECT pg_describe_object(classid, objid, 0) || ' -> ' || pg_describe_object(refclassid, refobjid, 0) || ' ' || deptype::text AS line
FROM pg_depend WHERE classid IN ('pg_amop'::regclass, 'pg_amproc'::regclass, 'pg_opclass'::regclass) AND objid >= 16384;
SELECT line FROM members ORDER BY line COLLATE "C";

-- The class's function chooses the partition.
CREATE TABLE h (a int, b text, UNIQUE (a, b)) PARTITION BY HASH (a plain_ops, b length_ops);
CREATE TABLE h0 PARTITION OF h FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE h1 (b text, a int);
INSERT INTO h SELECT n, 'x' FROM generate_series(1, 2) n;
INSERT INTO h1 VALUES ('x', 1), ('x', 2);
ALTER TABLE h ATTACH PARTITION h1 FOR VALUES WITH (MODULUS 2, REMAINDER 1);
TRUNCATE h1;
ALTER TABLE h ATTACH PARTITION h1 FOR VALUES WITH (MODULUS 2, REMAINDER 1);
INSERT INTO h SELECT n, repeat('x', n / 3) FROM generate_series(1, 8) n UNION ALL VALUES (NULL, 'y'), (9, NULL);
SELECT tableoid::regclass, a, b, satisfies_hash_partition('h'::regclass, 2, 0, a, b) FROM h ORDER BY a;
SELECT b FROM h WHERE a = 7 AND b = 'xx';
UPDATE h SET a = 10 WHERE a = 9 RETURNING tableoid::regclass;
INSERT INTO h0 VALUES (21, 'x');
INSERT INTO h0 VALUES (22, 'x');
SELECT pg_get_partkeydef('h'::regclass), regexp_replace(pg_get_partition_constraintdef('h1'::regclass), '\d{4,}', 'N');
SELECT satisfies_hash_partition('h'::regclass, 2, 2, 1, 'x'::text);
SELECT satisfies_hash_partition('h'::regclass, 2, 0, 1);
SELECT satisfies_hash_partition('h'::regclass, 2, 0, 1, 2);
SELECT satisfies_hash_partition('h'::regclass, 2, 0, VARIADIC ARRAY[1, 2]);
SELECT satisfies_hash_partition('h0'::regclass, 2, 0, 1);

-- Names follow renames, and other search paths.
CREATE SCHEMA far;
ALTER OPERATOR CLASS plain_ops USING hash RENAME TO first_ops;
ALTER OPERATOR CLASS first_ops USING hash SET SCHEMA far;
ALTER OPERATOR FAMILY plain_ops USING hash RENAME TO simple;
ALTER FUNCTION plain_hash RENAME TO same;
ALTER SCHEMA far RENAME TO away;
COMMENT ON OPERATOR CLASS away.first_ops USING hash IS 'by value';
COMMENT ON OPERATOR FAMILY simple USING hash IS 'both';
COMMENT ON OPERATOR FAMILY simple USING btree IS 'none';
SELECT pg_get_partkeydef('h'::regclass);
SELECT opcname, opfname, obj_description(c.oid, 'pg_opclass'), obj_description(f.oid, 'pg_opfamily')
FROM pg_opclass c JOIN pg_opfamily f ON f.oid = opcfamily WHERE c.oid >= 16384 ORDER BY 1;
INSERT INTO h VALUES (31, 'x'), (32, 'x') RETURNING tableoid::regclass;
INSERT INTO h1 VALUES ('x', 33);
INSERT INTO h1 VALUES ('x', 34);

-- A btree class with the usual operators can serve a range.
CREATE OPERATOR CLASS usual_ops FOR TYPE int USING btree AS
    OPERATOR 1 <, OPERATOR 2 <=, OPERATOR 3 =, OPERATOR 4 >=, OPERATOR 5 >, FUNCTION 1 btint4cmp(int, int);
CREATE TABLE r (a int PRIMARY KEY) PARTITION BY RANGE (a usual_ops);
CREATE TABLE r0 PARTITION OF r FOR VALUES FROM (0) TO (10);
INSERT INTO r VALUES (5), (10);
SELECT pg_get_partkeydef('r'::regclass), pg_get_partition_constraintdef('r0'::regclass);

-- Members come and go.
CREATE TYPE mood AS ENUM ('low', 'high');
CREATE FUNCTION near(mood, int) RETURNS bool LANGUAGE sql AS 'SELECT true';
CREATE OPERATOR <~> (FUNCTION = near, LEFTARG = mood, RIGHTARG = int);
CREATE OPERATOR <~~> (FUNCTION = near, LEFTARG = mood, RIGHTARG = int);
CREATE OPERATOR FAMILY loose USING btree;
BEGIN;
ALTER OPERATOR FAMILY loose USING btree ADD OPERATOR 1 < (int, int2);
ROLLBACK;
ALTER OPERATOR FAMILY loose USING btree ADD OPERATOR 1 < (int, int2), FUNCTION 1 btint42cmp(int, int2), OPERATOR 1 <~> (mood, int), OPERATOR 2 <~~> (mood, int);
ALTER OPERATOR FAMILY loose USING btree ADD OPERATOR 1 < (int, int2);
ALTER OPERATOR FAMILY loose USING btree DROP OPERATOR 2 (int, int2);
ALTER OPERATOR FAMILY loose USING btree DROP FUNCTION 1 (int, int2);
ALTER OPERATOR FAMILY usual_ops USING btree DROP OPERATOR 1 (int, int);
SELECT amopstrategy, amopopr::regoperator FROM pg_amop JOIN pg_opfamily f ON f.oid = amopfamily WHERE opfname = 'loose' ORDER BY 1, amopopr::regoperator::text COLLATE "C";
DROP FUNCTION near CASCADE;
SELECT amopstrategy, amopopr::regoperator FROM pg_amop JOIN pg_opfamily f ON f.oid = amopfamily WHERE opfname = 'loose';

-- Owners.
CREATE ROLE class_keeper;
ALTER OPERATOR FAMILY loose USING btree OWNER TO class_keeper;
SELECT opfowner::regrole FROM pg_opfamily WHERE opfname = 'loose';
GRANT CREATE ON SCHEMA public TO class_keeper;
SET ROLE class_keeper;
CREATE OPERATOR FAMILY mine USING hash;
ALTER OPERATOR FAMILY loose USING btree ADD OPERATOR 2 <= (int, int2);
ALTER OPERATOR CLASS usual_ops USING btree RENAME TO taken;
ALTER OPERATOR FAMILY loose USING btree RENAME TO kept;
RESET ROLE;
DROP ROLE class_keeper;
DROP OWNED BY class_keeper;
DROP ROLE class_keeper;

\set VERBOSITY default
DROP OPERATOR CLASS usual_ops USING btree;
DROP OPERATOR CLASS IF EXISTS nothing USING btree;
DROP OPERATOR FAMILY usual_ops USING btree CASCADE;
DROP SCHEMA away CASCADE;
DROP OPERATOR CLASS length_ops USING hash;
SELECT line FROM members ORDER BY line COLLATE "C";
SELECT opfname FROM pg_opfamily WHERE oid >= 16384;
