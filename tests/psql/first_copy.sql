-- What consumers of logical replication rely on when they copy a table by themselves.
CREATE SCHEMA first_copy;
SET search_path = first_copy;
CREATE TABLE named (k text PRIMARY KEY, n int UNIQUE);
-- Only an empty table has no pages.
SELECT pg_relation_size('named');
INSERT INTO named SELECT 'key ' || i, i FROM generate_series(1, 20) i;
SELECT pg_relation_size('named') / current_setting('block_size')::int AS pages;
SELECT pg_table_size('named') % 8192, pg_indexes_size('named') % 8192, pg_total_relation_size('named') % 8192;
SET client_min_messages = warning;
DROP SCHEMA first_copy CASCADE;
