-- Statements that are long or deep. psql builds them, and does not echo them.
\set ECHO none
\set VERBOSITY sqlstate
CREATE TABLE d (id int PRIMARY KEY, a int, b int, v text);
INSERT INTO d VALUES (1, 1, 2, 'x'), (2, 1500, 1501, 'y');

\echo Brackets in strings, names and comments are no nesting.
SELECT repeat(E'\033[1m(', 20000) AS log \gset
WITH x AS (INSERT INTO d VALUES (3, 0, 0, :'log') RETURNING id) TABLE x;
SELECT d.id FROM d JOIN d e USING (id) WHERE d.v = :'log';
SELECT format('UPDATE d SET v = $q$%s$q$ /* %1$s */ WHERE id = 3 RETURNING length(v) -- %1$s', repeat('([', 200)) \gexec
SELECT format('COMMENT ON TABLE d IS %L', :'log') \gexec
SELECT format('DO $$ BEGIN PERFORM %L; END $$', :'log') \gexec
SELECT format('SELECT %sid%s FROM d WHERE id = %1$s1%2$s', repeat('(', 1000), repeat(')', 1000)) \gexec

\echo A view of 60 concatenated columns can be made again from its definition.
SELECT format('CREATE TABLE wide (%s)', string_agg(format('c%s int DEFAULT %1$s', n), ', ')) FROM generate_series(0, 59) n \gexec
INSERT INTO wide DEFAULT VALUES;
SELECT string_agg(format('coalesce(c%s::text, '''')', n), ' || ''-'' || ') AS joined FROM generate_series(0, 59) n \gset
SELECT md5(:joined) FROM wide;
CREATE VIEW joined AS SELECT :joined AS v FROM wide;
SELECT 'CREATE VIEW reloaded AS ' || pg_get_viewdef('joined') \gexec
SELECT md5(v) FROM reloaded;

\echo Chains of operators.
SELECT 'a' || repeat(' + a', 1499) AS total \gset
SELECT :total AS total FROM d WHERE id = 1;
UPDATE d SET b = :total WHERE id = 3 RETURNING b;
CREATE VIEW totals AS SELECT id, :total AS total FROM d;
SELECT * FROM totals ORDER BY id;
CREATE TABLE checked (a int CHECK (:total < 3000), total int GENERATED ALWAYS AS (:total) STORED);
INSERT INTO checked VALUES (1) RETURNING total;
INSERT INTO checked VALUES (2);
SELECT format('CREATE FUNCTION total(a int) RETURNS int LANGUAGE sql AS %L', 'SELECT ' || :'total') \gexec
SELECT total(total(a)) FROM d WHERE id = 1;
SELECT format('SELECT length(v%s) FROM d WHERE id = 1', repeat(' || v', 999)) \gexec
SELECT format('CREATE TABLE defaulted (id int PRIMARY KEY, n int DEFAULT 0%s)', repeat(' + 1', 600)) \gexec
INSERT INTO defaulted VALUES (1) RETURNING n;

\echo Lists.
SELECT string_agg(format('(a = %s AND b = %s)', n, n + 1), ' OR ') AS any_pair FROM generate_series(1, 2000) n \gset
SELECT id FROM d WHERE :any_pair ORDER BY id;
CREATE VIEW pairs AS SELECT id FROM d WHERE :any_pair;
SELECT count(*) FROM pairs;
SELECT 'SELECT id FROM d WHERE id = 1' || string_agg(format(' AND a <> -%s', n), '') FROM generate_series(1, 2000) n \gexec
SELECT format('SELECT id FROM d WHERE id IN (%s) ORDER BY id', string_agg((-n)::text, ', ')) FROM generate_series(-2, 20000) n \gexec
SELECT format('SELECT CASE %s END FROM d WHERE id = 2', string_agg(format('WHEN a = %s THEN %1$s + 1', n), ' '))
FROM generate_series(1, 3000) n \gexec

\echo Set operations.
SELECT string_agg(format('SELECT %s AS n', n), ' UNION ALL ') AS branches FROM generate_series(1, 2000) n \gset
SELECT count(*), sum(n) FROM (:branches) s;
CREATE VIEW branches AS :branches;
SELECT count(*), sum(n) FROM branches;
SELECT 'SELECT id FROM d' || string_agg(format(' EXCEPT SELECT %s', n), '') FROM generate_series(2, 300) n \gexec

\echo Prepared statements.
PREPARE long(int) AS SELECT :total + $1 AS total FROM d WHERE id = 1;
SELECT format('EXECUTE long(0%s)', repeat(' + 1', 1000)) \gexec

\echo Nesting that is too deep is an error, wherever the text comes from.
SELECT 'SELECT 1' || repeat(' + 1', 200000) AS deep \gset
:deep;
EXPLAIN :deep;
CREATE VIEW deep AS :deep;
SELECT format('CREATE FUNCTION deep() RETURNS int LANGUAGE sql AS %L', :'deep') \gexec
SELECT format('DO $$ BEGIN EXECUTE %L; END $$', :'deep') \gexec
SELECT 'SELECT 1' || repeat(' UNION ALL SELECT 1', 100000) \gexec

\echo Paths and patterns.
SELECT jsonb_path_query_first('1', ('$' || repeat(' + 1', 500))::jsonpath) AS total;
SELECT 'a' ~ (repeat('(', 1000) || 'a' || repeat(')', 1000)) AS matches;
