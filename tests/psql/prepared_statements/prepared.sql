-- Prepared statements, cursors and function bodies resolve names and literals again exactly when PostgreSQL does.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE SCHEMA east; CREATE SCHEMA west; CREATE SCHEMA empty;
CREATE TABLE east.t (id int PRIMARY KEY, who text); INSERT INTO east.t VALUES (1, 'east');
CREATE TABLE west.t (id int PRIMARY KEY, who text); INSERT INTO west.t VALUES (1, 'west');
CREATE FUNCTION east.f(bigint) RETURNS text LANGUAGE sql AS $$SELECT 'east'$$;
CREATE FUNCTION west.f(bigint) RETURNS text LANGUAGE sql AS $$SELECT 'west'$$;
SET search_path = east;
PREPARE by_key (int) AS SELECT who FROM t WHERE id = $1;
PREPARE joined AS SELECT a.who, f(id) FROM t a JOIN t b USING (id) WHERE id = 1;
PREPARE put (int) AS INSERT INTO t VALUES ($1, 'new');
PREPARE wipe AS DELETE FROM t WHERE who = 'new';
EXECUTE by_key (1); EXECUTE joined; EXECUTE put (2);
SET search_path = west;
EXECUTE by_key (1); EXECUTE joined; EXECUTE put (2); EXECUTE wipe;
TABLE east.t; TABLE west.t;
BEGIN; SET LOCAL search_path = east; EXECUTE by_key (1); COMMIT; EXECUTE by_key (1);
BEGIN; SAVEPOINT s; SET search_path = east; EXECUTE joined; ROLLBACK TO s; EXECUTE joined; COMMIT;
SET search_path = empty; EXECUTE by_key (1);

-- A cursor keeps the table that it was declared for.
BEGIN; SET search_path = east; DECLARE c CURSOR FOR SELECT who FROM t ORDER BY id;
SET search_path = west; CREATE TABLE unrelated (); FETCH c; ROLLBACK;

-- "$user" follows the role.
CREATE ROLE east SUPERUSER; SET search_path = "$user", west;
EXECUTE by_key (1); SET ROLE east; EXECUTE by_key (1); RESET ROLE; EXECUTE by_key (1);

-- A later namesake counts only when something else invalidates the statement.
SET search_path = empty, west; EXECUTE by_key (1); EXECUTE joined;
CREATE TABLE empty.t AS SELECT 1 AS id, 'later' AS who;
CREATE FUNCTION west.f(int) RETURNS text LANGUAGE sql AS $$SELECT 'overload'$$;
EXECUTE by_key (1); EXECUTE joined;
ALTER TABLE west.t ADD n int; EXECUTE by_key (1); EXECUTE joined;
DROP TABLE empty.t; EXECUTE by_key (1);
CREATE VIEW empty.t AS SELECT 1 AS id, 'view' AS who; EXECUTE by_key (1);
DISCARD PLANS; EXECUTE by_key (1);
CREATE TEMP TABLE t AS SELECT 1 AS id, 'temporary' AS who; EXECUTE by_key (1);
DROP TABLE t; RESET search_path;

-- The columns of the result may not change.
SET search_path = east; PREPARE star AS TABLE t; SET search_path = west; EXECUTE star;
SET search_path = east; EXECUTE star; RESET search_path;

-- A function's statements follow the search path between two of their runs.
CREATE FUNCTION tenants() RETURNS SETOF text LANGUAGE plpgsql AS $$
DECLARE tenant text;
BEGIN
  FOREACH tenant IN ARRAY '{east,west,east}'::text[] LOOP
    PERFORM set_config('search_path', tenant, true);
    RETURN NEXT (SELECT who FROM t WHERE id = 1);
    EXECUTE format('SET LOCAL search_path = %I', tenant);
    RETURN NEXT f(1::bigint);
  END LOOP;
END$$;
SELECT tenants();

-- Literals are read when the statement is analysed, with the session's settings.
CREATE TABLE event (id int PRIMARY KEY, at timestamptz, day date);
SET TimeZone = 'Asia/Tokyo'; SET DateStyle = 'ISO, DMY';
PREPARE fixed (int) AS INSERT INTO event VALUES ($1, '2024-01-01 09:00', '02/03/2024');
PREPARE given (int, date) AS INSERT INTO event VALUES ($1, NULL, $2);
PREPARE counted AS SELECT count(*) FROM event WHERE at = '2024-01-01 09:00';
EXECUTE fixed (1); EXECUTE given (2, '02/03/2024'); EXECUTE given (3, '25/03/2024');
INSERT INTO event VALUES (4, '2024-01-01 09:00', '02/03/2024');
INSERT INTO event VALUES (5, '2024-01-01 09:00', '02/03/2024');
SET TimeZone = UTC; SET DateStyle = 'ISO, MDY';
INSERT INTO event VALUES (6, '2024-01-01 09:00', '02/03/2024');
EXECUTE fixed (7); CREATE TABLE unrelated (); EXECUTE fixed (8); EXECUTE counted;
CREATE INDEX ON event (day); EXECUTE fixed (9); EXECUTE counted;
TABLE event ORDER BY id;

-- A view or a sequence hides a table of its name further along the search path.
SET search_path = empty, west;
SELECT who FROM t WHERE id = 1; DELETE FROM t WHERE id = 1;
DROP VIEW t; CREATE SEQUENCE t; SELECT who FROM t WHERE id = 1;
TABLE west.t;
