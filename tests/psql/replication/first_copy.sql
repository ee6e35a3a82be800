-- What consumers of logical replication rely on when they copy a table by themselves.
CREATE SCHEMA first_copy;
SET search_path = first_copy;
CREATE TABLE named (k text PRIMARY KEY, n int UNIQUE);
-- Only an empty table has no pages.
SELECT pg_relation_size('named');
INSERT INTO named SELECT 'key ' || i, i FROM generate_series(1, 20) i;
SELECT pg_relation_size('named') / current_setting('block_size')::int AS pages;
SELECT pg_table_size('named') % 8192, pg_indexes_size('named') % 8192, pg_total_relation_size('named') % 8192;
-- A copy can be resumed after the last ctid that it has returned.
DO $$
DECLARE
    latest tid := '(0,0)';
    copied int := 0;
    r record;
BEGIN
    FOR r IN SELECT k, ctid::text AS place FROM named LOOP
        ASSERT r.place::tid > latest;
        latest := r.place::tid;
        copied := copied + 1;
        EXIT WHEN copied = 8;
    END LOOP;
    FOR r IN EXECUTE 'SELECT ctid AS place, k FROM named WHERE ctid > $1' USING latest LOOP
        ASSERT r.place > latest;
        latest := r.place;
        copied := copied + 1;
    END LOOP;
    RAISE NOTICE 'copied % rows', copied;
END $$;
-- Only a table has a replica identity.
CREATE TYPE pair AS (a int, b int);
SELECT pg_get_replica_identity_index('named'), pg_get_replica_identity_index('pg_tables');
SELECT pg_get_replica_identity_index('named_pkey');
SELECT pg_get_replica_identity_index(oid) FROM pg_class WHERE relname = 'pair';
SELECT pg_get_replica_identity_index(7);
SET client_min_messages = warning;
DROP SCHEMA first_copy CASCADE;
