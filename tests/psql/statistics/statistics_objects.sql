-- CREATE STATISTICS: the objects, and what happens to them when their table changes.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE TABLE places (gone int, city text, zip int, n int);
ALTER TABLE places DROP gone;
CREATE STATISTICS by_city ON city, zip FROM places;
CREATE STATISTICS by_city ON city, zip FROM places;
CREATE STATISTICS IF NOT EXISTS by_city ON city, zip FROM places;
CREATE STATISTICS mixed (ndistinct, mcv) ON n, lower(city), (zip + 1) FROM places;
CREATE STATISTICS bad ON city FROM places;
CREATE STATISTICS bad ON city, nothing FROM places;
CREATE STATISTICS bad (nothing) ON city, zip FROM places;
ALTER STATISTICS by_city SET STATISTICS 500;
COMMENT ON STATISTICS by_city IS 'a city has few codes';
ANALYZE places;
SELECT stxname, stxrelid::regclass, stxstattarget, stxkeys, stxkind, obj_description(oid, 'pg_statistic_ext') FROM pg_statistic_ext ORDER BY 1;
SELECT pg_get_statisticsobjdef(oid), pg_get_statisticsobjdef_columns(oid), pg_get_statisticsobjdef_expressions(oid) FROM pg_statistic_ext ORDER BY stxname;
ALTER STATISTICS by_city SET STATISTICS -1;
CREATE SCHEMA plans;
CREATE ROLE analyst;
ALTER STATISTICS by_city RENAME TO by_town;
ALTER STATISTICS by_town SET SCHEMA plans;
ALTER TABLE places RENAME city TO town;
ALTER TABLE places RENAME TO towns;
ALTER TABLE towns ALTER zip TYPE bigint;
ALTER STATISTICS mixed OWNER TO analyst;
DROP ROLE analyst;
\pset tuples_only off
\d towns
\dX *.*
\pset tuples_only on
CREATE TABLE copied (LIKE towns INCLUDING ALL);
SELECT pg_get_statisticsobjdef(oid) FROM pg_statistic_ext WHERE stxrelid = 'copied'::regclass ORDER BY stxname;
DROP TABLE copied;
SET ROLE analyst;
CREATE STATISTICS more ON town, n FROM towns;
RESET ROLE;
ALTER TABLE towns DROP n;
DROP ROLE analyst;
SELECT stxname FROM pg_statistic_ext;
DROP STATISTICS IF EXISTS mixed;
DROP STATISTICS plans.by_town;
SELECT count(*) FROM pg_statistic_ext;
