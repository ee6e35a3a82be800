-- The rows of a large scan of a system table are kept for the next one. They must follow each change.
DO $$BEGIN FOR i IN 1..10 LOOP EXECUTE format('CREATE TABLE filler%s ()', i); END LOOP; END$$;
PREPARE listed AS SELECT string_agg(relname || ' ' || relnatts || ' ' || (relacl IS NOT NULL), ', ' ORDER BY relname) AS tables
FROM pg_class WHERE relname || '' LIKE 'kept%';
CREATE TABLE kept_a (a int);
EXECUTE listed;
EXECUTE listed;
BEGIN;
CREATE TABLE kept_b (a int);
EXECUTE listed;
SAVEPOINT s;
ALTER TABLE kept_a ADD b int;
EXECUTE listed;
ROLLBACK TO s;
EXECUTE listed;
ROLLBACK;
EXECUTE listed;
GRANT SELECT ON kept_a TO PUBLIC;
CREATE TEMP TABLE kept_c ();
EXECUTE listed;

-- Statistics change without the catalog.
SELECT reltuples FROM pg_class WHERE relname || '' = 'kept_a';
INSERT INTO kept_a VALUES (1), (2);
ANALYZE kept_a;
SELECT reltuples FROM pg_class WHERE relname || '' = 'kept_a';

-- Names depend on the search path.
CREATE SCHEMA other;
CREATE SEQUENCE other.numbers;
ALTER TABLE kept_a ALTER a SET DEFAULT nextval('other.numbers');
SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef;
SET search_path = other;
SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef;
