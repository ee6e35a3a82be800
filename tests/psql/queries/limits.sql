-- Each bound that FlareDB shares with PostgreSQL, at its limit and one beyond. See docs/reference/limits.md.
\set ECHO none
\pset format unaligned
\pset tuples_only on

-- Returns "ok" or the statement's SQLSTATE, and undoes the statement.
CREATE FUNCTION outcome(statement text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
  EXECUTE statement;
  RAISE SQLSTATE 'UNDO0';
EXCEPTION
  WHEN SQLSTATE 'UNDO0' THEN RETURN 'ok';
  WHEN OTHERS THEN RETURN SQLSTATE;
END $$;

-- Returns `count` copies of `item` with commas between them. A # in a copy becomes its number.
CREATE FUNCTION list(item text, count int) RETURNS text LANGUAGE sql
RETURN (SELECT string_agg(replace(item, '#', n::text), ', ' ORDER BY n) FROM generate_series(1, count) n);

SELECT format('CREATE TABLE keyed (%s)', list('c# int', 33)) \gexec

\echo Lists.
SELECT format('SELECT %L, %s, outcome(%L), outcome(%L)', what, most,
              format(statement, list(item, most)), format(statement, list(item, most + 1)))
FROM (VALUES
  ('columns of a table', 1600, 'CREATE TABLE t (%s)', 'c# bool'),
  ('columns of a view', 1600, 'CREATE VIEW v AS SELECT %s', '1 AS c#'),
  ('attributes of a type', 1600, 'CREATE TYPE c AS (%s)', 'c# bool'),
  ('columns of a result', 1664, 'SELECT %s', '1'),
  ('fields of ROW', 1664, 'SELECT ROW(%s)', '1'),
  ('columns of an index', 32, 'CREATE INDEX ON keyed (%s)', 'c#'),
  ('columns of a primary key', 32, 'ALTER TABLE keyed ADD PRIMARY KEY (%s)', 'c#'),
  ('columns of a partition key', 32, 'CREATE TABLE p (LIKE keyed) PARTITION BY RANGE (%s)', 'c#'),
  ('columns of statistics', 8, 'CREATE STATISTICS s ON %s FROM keyed', 'c#'),
  ('parameters of a function', 100, 'CREATE FUNCTION f(%s) RETURNS int RETURN 1', 'int'),
  ('arguments of a call', 100, 'SELECT concat(%s)', '1'),
  ('items of CUBE', 12, 'CREATE VIEW v AS SELECT FROM keyed GROUP BY CUBE (%s)', 'c#'),
  ('grouping sets', 4096, 'CREATE VIEW v AS SELECT FROM keyed GROUP BY GROUPING SETS (%s)', 'c1'),
  ('arguments of GROUPING', 31, 'SELECT GROUPING(%s) FROM keyed GROUP BY c1', 'c1')
) AS bounds (what, most, statement, item) \gexec

\echo Lengths.
SELECT format('SELECT %L, %s, outcome(%L), outcome(%L)', what, most, format(statement, most), format(statement, most + 1))
FROM (VALUES
  ('varchar', 10485760, 'CREATE TABLE t (v varchar(%s))'),
  ('precision of numeric', 1000, 'CREATE TABLE t (v numeric(%s))'),
  ('digits before the point', 131072, $$SELECT repeat('9', %s)::numeric$$),
  ('digits after the point', 16383, $$SELECT ('0.' || repeat('9', %s))::numeric$$),
  ('dimensions of an array', 6, $$SELECT (repeat('{', %s) || 1 || repeat('}', %1$s))::int[]$$),
  ('channel', 63, $$SELECT pg_notify(repeat('c', %s), '')$$),
  ('payload', 7999, $$SELECT pg_notify('c', repeat('p', %s))$$)
) AS bounds (what, most, statement) \gexec
SELECT 'enum label', outcome(format('CREATE TYPE e AS ENUM (%L)', repeat('x', 63))),
       outcome(format('CREATE TYPE e AS ENUM (%L)', repeat('x', 64)));

\echo Dropped columns count.
SELECT format('CREATE TABLE wide (%s)', list('c# bool', 1599)) \gexec
ALTER TABLE wide DROP c1;
SELECT outcome('ALTER TABLE wide ADD a bool'), outcome('ALTER TABLE wide ADD a bool, ADD b bool');

\echo Sizes that both take.
SELECT 'enum labels', outcome(format('CREATE TYPE e AS ENUM (%s)', list($$'z#'$$, 600)));
SELECT 'blocks of PL/pgSQL', outcome(format('DO %L', repeat('BEGIN ', 1000) || repeat('END; ', 1000)));
CREATE TABLE page (url text);
CREATE INDEX ON page USING hash (url);
INSERT INTO page VALUES (repeat('x', 20000) || 1), (repeat('x', 20000) || 2);
SELECT 'hash index', right(url, 1) FROM page WHERE url = repeat('x', 20000) || 2;
