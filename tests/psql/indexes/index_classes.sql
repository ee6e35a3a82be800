-- The operator classes of index keys, what the types of extensions bring along, and the keys of the system tables.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
SET client_min_messages = warning;
CREATE SCHEMA far;
CREATE EXTENSION citext SCHEMA far;
CREATE EXTENSION hstore;
CREATE TABLE pair (a int, b int);
CREATE TABLE t (n int, v varchar, j jsonb, c far.citext, h hstore, ip inet, p pair, x json);
CREATE INDEX ON t USING gin (j jsonb_ops);
CREATE INDEX ON t USING gin (j jsonb_path_ops);
CREATE INDEX ON t USING brin (n pg_catalog.int4_minmax_ops);
CREATE INDEX ON t (v text_ops, v varchar_ops, v varchar_pattern_ops);
CREATE INDEX ON t (c far.citext_ops, c far.citext_pattern_ops, p);
CREATE INDEX ON t USING hash (c);
CREATE INDEX ON t USING gist (h gist_hstore_ops);
CREATE INDEX ON t USING gist (ip inet_ops);
CREATE INDEX ON t (c citext_pattern_ops);
CREATE INDEX ON t (c none_ops);
CREATE INDEX ON t (h text_ops);
CREATE INDEX ON t USING gin (n);
CREATE INDEX ON t USING spgist (h);
CREATE INDEX ON t USING gist (ip);
CREATE INDEX ON t USING brin ((j -> 'a'));
CREATE INDEX ON t ((x -> 'a'));
CREATE INDEX ON t (('x'));
CREATE INDEX ON t USING gin (n) INCLUDE (v);
SELECT pg_get_indexdef(indexrelid), ARRAY(SELECT opcname FROM unnest(indclass) WITH ORDINALITY k (class, n) JOIN pg_opclass ON oid = class ORDER BY n)
FROM pg_index WHERE indrelid = 't'::regclass ORDER BY indexrelid;
CREATE TABLE copy (LIKE t INCLUDING INDEXES);
SELECT count(*) FROM pg_index WHERE indrelid = 'copy'::regclass;
ALTER TABLE t ALTER v TYPE int USING v::int;
ALTER TABLE t ALTER j TYPE text;
ALTER TABLE t ALTER n TYPE bigint;
ALTER TABLE t ALTER v TYPE text;
SELECT pg_index_column_has_property('t_ip_idx'::regclass, 1, 'distance_orderable');

-- Only the casts of the extension convert to its type.
INSERT INTO t (h) VALUES ('a=>1'::text);
INSERT INTO t (n, h) VALUES (1, 'a=>1'), (2, 'a=>' || '2');
INSERT INTO t (h) SELECT v FROM t;
INSERT INTO t (h) VALUES (ARRAY['a', '1']);
INSERT INTO t (h, c) VALUES ('a=>1', 'A'::text), (NULL, 'b');
INSERT INTO t (h) SELECT 'b=>2';
UPDATE t SET h = v;
UPDATE t SET h = h || 'z=>0' RETURNING h;
MERGE INTO t USING pair ON true WHEN NOT MATCHED THEN INSERT (h) VALUES (a::text);
SELECT 'a=>1'::hstore #<# 'a=>2', far.citext_eq('a', 'A'), far.texticlike('Ab'::far.citext, 'a%'::text);
CREATE VIEW named AS SELECT coalesce(c, '') AS c, c || '' AS joined FROM t;
SELECT attname, atttypid::regtype FROM pg_attribute WHERE attrelid = 'named'::regclass ORDER BY attnum;
SELECT o.oprname, o.oprright::regtype, o.oprcode, c.oprname, n.oprname
FROM pg_operator o LEFT JOIN pg_operator c ON c.oid = o.oprcom LEFT JOIN pg_operator n ON n.oid = o.oprnegate
WHERE o.oprleft = 'far.citext'::regtype ORDER BY 1, o.oprright::regtype::text;
SELECT castsource::regtype::text, casttarget::regtype::text, castfunc::regprocedure, castcontext, castmethod, deptype
FROM pg_cast c JOIN pg_depend ON (classid, objid, deptype) = ('pg_cast'::regclass, c.oid, 'e') ORDER BY 1, 2;

SELECT pg_get_indexdef(indexrelid), indisprimary, indkey, pg_get_constraintdef(c.oid), pg_table_is_visible(indexrelid)
FROM pg_index LEFT JOIN pg_constraint c ON conindid = indexrelid WHERE indrelid = 'pg_class'::regclass ORDER BY 1;
SELECT count(DISTINCT ctid) = count(*) FROM pg_am;
SELECT format_type(typarray, NULL), typtype FROM pg_type WHERE typname IN ('pg_roles', 'yes_or_no') ORDER BY 1;
SELECT fktable, fkcols, pktable, pkcols, is_array, is_opt FROM pg_get_catalog_foreign_keys() WHERE fktable = 'pg_index'::regclass;
CREATE EXTENSION btree_gist;
CREATE INDEX by_address ON t USING gist (ip gist_inet_ops);
CREATE INDEX ON t USING gist (ip);
SELECT pg_get_indexdef('by_address'::regclass);
