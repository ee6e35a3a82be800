-- Every kind of stored definition means the same after pg_dump | psql, which restores under an empty search path.
-- Each kind holds one condition of many parts. A part that changes its meaning makes it false for the row `good`.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
\setenv PGHOST :HOST
\setenv PGPORT :PORT
\setenv PGUSER :USER
CREATE ROLE reader;
CREATE DATABASE original;
CREATE DATABASE restored;
\connect original
SET client_min_messages = error;
CREATE SCHEMA app;
CREATE SCHEMA ext;
GRANT USAGE ON SCHEMA app, ext TO reader;
CREATE EXTENSION citext;
CREATE EXTENSION hstore SCHEMA ext;
CREATE EXTENSION ltree SCHEMA ext;
-- The schema app hides functions and operators of pg_catalog.
SET search_path = app, pg_catalog, ext, public;
CREATE DOMAIN mail AS citext;
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
CREATE FUNCTION same_parity(int, int) RETURNS bool LANGUAGE sql IMMUTABLE AS 'SELECT $1 % 2 = $2 % 2';
CREATE FUNCTION abs(int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT 4 - $1';
CREATE FUNCTION to_mood(int) RETURNS mood LANGUAGE sql IMMUTABLE
    AS $$SELECT CASE $1 WHEN 1 THEN 'sad'::app.mood ELSE 'glad' END$$;
CREATE OPERATOR === (function = same_parity, leftarg = int, rightarg = int);
CREATE FUNCTION even_sum(int, int) RETURNS bool LANGUAGE sql IMMUTABLE AS 'SELECT ($1 + $2) % 2 = 0';
CREATE OPERATOR >= (function = even_sum, leftarg = int, rightarg = int);
CREATE CAST (int AS mood) WITH FUNCTION to_mood;
CREATE AGGREGATE product(int) (sfunc = int4mul, stype = int);
CREATE TABLE names AS SELECT 'al'::citext AS name, 3 AS k;
CREATE TABLE t (id text, c citext DEFAULT 'Al', m mail DEFAULT 'Al', h hstore DEFAULT 'a=>1', l ltree DEFAULT 'a.b.c', n int, s text DEFAULT 'Al');
INSERT INTO t (id, n) VALUES ('good', 1), ('bad', 2);
GRANT ALL ON t, names TO reader;

-- The condition over columns, over NEW, OLD and constants, and its parts that only some kinds can hold.
SELECT format(template, 'c', 'm', 'h', 'l', 'n', 's') AS condition,
       format(template, 'NEW.c', 'NEW.m', 'NEW.h', 'NEW.l', 'NEW.n', 'NEW.s') AS new,
       format(template, 'OLD.c', 'OLD.m', 'OLD.h', 'OLD.l', 'OLD.n', 'OLD.s') AS old,
       format(template, $$'Al'::citext$$, 'VALUE', $$'a=>1'::hstore$$, $$'a.b.c'::ltree$$, 1, $$'Al'::text$$) AS value,
       format(template, $$'Al'::citext$$, $$'Al'::mail$$, $$'a=>1'::hstore$$, $$'a.b.c'::ltree$$, 1, $$'Al'::text$$) AS constant,
       $$n::mood = 'sad'$$ AS user_cast,
       $$c IN (SELECT name FROM names) AND 3 = (SELECT product(k) FROM names) AND n === ANY (SELECT k FROM names)$$ AS subqueries
FROM concat_ws(' AND ',
    $$%1$s = 'al' AND %1$s IN ('al', 'cy') AND %1$s::text <> 'al' AND replace(%1$s, 'a', 'x') = 'xl' AND coalesce(%1$s, '') ~ '^a'$$,
    $$%2$s = 'al' AND %2$s LIKE 'a%%' AND %2$s IN ('al', 'cy')$$,
    $$%3$s ? 'a' AND %4$s <@ 'a.b' AND %4$s <@ ANY ('{a.b,z}'::ltree[])$$,
    $$%5$s === 3 AND %5$s === ANY (ARRAY[3, 5]) AND %5$s >= 3 AND abs(%5$s) = 3 AND pg_catalog.abs(%5$s) = 1 AND 2 OPERATOR(pg_catalog.>=) 1$$,
    $$%6$s COLLATE caseless = 'al'$$) AS template \gset

CREATE VIEW v AS SELECT id FROM t WHERE :condition AND :user_cast AND :subqueries;
CREATE MATERIALIZED VIEW stored AS SELECT id FROM t WHERE :condition AND :user_cast AND :subqueries;
ALTER TABLE t ENABLE ROW LEVEL SECURITY;
CREATE POLICY reads ON t FOR SELECT USING (:condition AND :user_cast AND :subqueries);
CREATE POLICY writes ON t FOR INSERT WITH CHECK (:condition AND :user_cast AND :subqueries);
CREATE TABLE checked (LIKE t INCLUDING DEFAULTS, CHECK (:condition AND :user_cast));
CREATE DOMAIN checked_mail AS mail CHECK (:value);
CREATE DOMAIN flag AS bool DEFAULT (:constant);
CREATE TABLE computed (LIKE t INCLUDING DEFAULTS, by_default bool DEFAULT (:constant), by_domain flag,
    generated bool GENERATED ALWAYS AS (:condition AND :user_cast) STORED);
CREATE TABLE indexed (LIKE t INCLUDING DEFAULTS);
CREATE UNIQUE INDEX ON indexed ((CASE WHEN id = 'key' AND :condition THEN 1 END));
CREATE UNIQUE INDEX ON indexed (id) WHERE id = 'predicate' AND :condition;
ALTER TABLE indexed ADD EXCLUDE (id WITH =) WHERE (id = 'exclusion' AND :condition);
CREATE TABLE parted (LIKE t INCLUDING DEFAULTS) PARTITION BY LIST ((:condition));
CREATE TABLE holds PARTITION OF parted FOR VALUES IN (true);
CREATE TABLE fails PARTITION OF parted DEFAULT;
CREATE TABLE triggered (LIKE t INCLUDING DEFAULTS);
CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN NEW.id := 'fired'; RETURN NEW; END$$;
CREATE TRIGGER early BEFORE INSERT ON triggered FOR EACH ROW WHEN (:new) EXECUTE FUNCTION mark();
CREATE FUNCTION report() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RAISE INFO 'fired for %', NEW.n; RETURN NULL; END$$;
CREATE CONSTRAINT TRIGGER late AFTER INSERT ON triggered FOR EACH ROW WHEN (:new) EXECUTE FUNCTION report();
CREATE TABLE ruled AS TABLE t;
CREATE TABLE log (id text, holds bool);
CREATE RULE condition AS ON UPDATE TO ruled WHERE :old DO INSTEAD NOTHING;
CREATE RULE action AS ON DELETE TO ruled DO INSTEAD INSERT INTO log VALUES (OLD.id, :old);
CREATE FUNCTION returned(c citext, m mail, h hstore, l ltree, n int, s text) RETURNS bool RETURN :condition AND :subqueries;
CREATE FUNCTION atomic() RETURNS SETOF text BEGIN ATOMIC SELECT id FROM t WHERE :condition AND :subqueries; END;
CREATE FUNCTION defaulted(given bool DEFAULT :constant) RETURNS bool LANGUAGE sql AS 'SELECT given';
CREATE VIEW defaulting AS SELECT holds FROM log;
ALTER VIEW defaulting ALTER holds SET DEFAULT ('Al'::citext = 'al' AND 1 >= 3);
CREATE STATISTICS of_condition ON (c = 'al' AND h ? 'a'), (n === ANY (ARRAY[3, 5])), (s COLLATE caseless = 'al'), (n >= 3) FROM t;
CREATE PUBLICATION filtered FOR TABLE checked WHERE (pg_catalog.abs(n) OPERATOR(pg_catalog.>=) 2) WITH (publish = insert);
-- A text that is shown under this search path must name what the path hides.
SELECT pg_get_expr(polqual, polrelid) ~ 'OPERATOR\(pg_catalog.>=\) 1', pg_get_expr(polqual, polrelid) ~ 'pg_catalog.abs\(n\)' FROM pg_policy WHERE polname = 'reads';

\! "$FLAREDB_POSTGRES_BIN/pg_dump" original | "$FLAREDB_POSTGRES_BIN/psql" -Xq -v ON_ERROR_STOP=1 -o /dev/null restored 2>&1 | grep -v wal_level
\connect original
\ir dump_matrix.psql
\connect restored
\ir dump_matrix.psql
