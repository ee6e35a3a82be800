-- A partition key and its constraints name an object's schema only if that is not on the search path.
CREATE SCHEMA other;
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE TYPE other.size AS ENUM ('small', 'large');
CREATE DOMAIN label AS text;
CREATE FUNCTION other.twice(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1 * 2';
CREATE COLLATION plain (locale = 'C');
CREATE TABLE keyed (m mood, s other.size, n int, t text)
    PARTITION BY RANGE ((m = 'sad'), (s = 'small'), (n::text::label), other.twice(n), t COLLATE plain, lower(t) text_pattern_ops);
CREATE TABLE listed (m mood) PARTITION BY LIST (m);
CREATE TABLE sad PARTITION OF listed FOR VALUES IN ('sad');
CREATE TABLE rest PARTITION OF listed DEFAULT;
CREATE VIEW shown AS
SELECT 1 AS n, pg_get_partkeydef('keyed'::regclass) AS text
UNION ALL SELECT 2, pg_get_expr(partexprs, partrelid) FROM pg_partitioned_table WHERE partrelid = 'keyed'::regclass
UNION ALL SELECT 3, pg_get_expr(partexprs, partrelid, true) FROM pg_partitioned_table WHERE partrelid = 'keyed'::regclass
UNION ALL SELECT 4, pg_get_partition_constraintdef('sad'::regclass)
UNION ALL SELECT 5, pg_get_partition_constraintdef('rest'::regclass);
SELECT text FROM shown ORDER BY n;
SELECT partattrs, partcollation[4]::regcollation FROM pg_partitioned_table WHERE partrelid = 'keyed'::regclass;
SET search_path = other;
SELECT text FROM public.shown ORDER BY n;
RESET search_path;
ALTER TYPE mood RENAME TO temper;
SELECT text FROM shown ORDER BY n;

-- Only the class of btree_gist is GiST's default for inet.
SELECT opcname, opcdefault FROM pg_opclass WHERE opcmethod = 783 AND opcintype = 'inet'::regtype ORDER BY 1;
CREATE EXTENSION btree_gist;
SELECT opcname, opcdefault FROM pg_opclass WHERE opcmethod = 783 AND opcintype = 'inet'::regtype ORDER BY 1;
