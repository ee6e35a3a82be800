CREATE FUNCTION pg_create_advice_stash(stash_name text) RETURNS void LANGUAGE c AS '$libdir/pg_stash_advice';
CREATE FUNCTION pg_drop_advice_stash(stash_name text) RETURNS void LANGUAGE c AS '$libdir/pg_stash_advice';
CREATE FUNCTION pg_set_stashed_advice(stash_name text, query_id bigint, advice_string text) RETURNS void
LANGUAGE c AS '$libdir/pg_stash_advice';
CREATE FUNCTION pg_get_advice_stashes() RETURNS TABLE (stash_name text, num_entries bigint) LANGUAGE sql AS
'SELECT s.stash_name, pg_catalog.count(s.query_id) FROM flaredb.stashed_advice s GROUP BY 1 ORDER BY 1';
CREATE FUNCTION pg_get_advice_stash_contents(stash_name text)
RETURNS TABLE (stash_name text, query_id bigint, advice_string text) LANGUAGE sql AS
'SELECT s.stash_name, s.query_id, s.advice_string FROM flaredb.stashed_advice s
WHERE s.query_id IS NOT NULL AND ($1 IS NULL OR s.stash_name OPERATOR(pg_catalog.=) $1) ORDER BY 1, 2';
