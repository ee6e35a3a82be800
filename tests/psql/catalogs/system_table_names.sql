-- A table hides the system table of its name only if its schema precedes pg_catalog.
\pset format unaligned
CREATE SCHEMA own;
CREATE TABLE own.pg_am (x int PRIMARY KEY);
INSERT INTO own.pg_am VALUES (1);
SET search_path = own;
SELECT x FROM pg_am WHERE x = 1;
SELECT count(*) > 1, 'pg_am'::regclass::oid < 10000 FROM pg_am;
SET search_path = own, pg_catalog;
SELECT x FROM pg_am WHERE x = 1;
SELECT count(*) > 1, 'pg_am'::regclass::oid < 10000 FROM pg_am;
SELECT count(*) > 1 FROM pg_catalog.pg_am;
RESET search_path;
DROP TABLE own.pg_am;
DROP SCHEMA own;
