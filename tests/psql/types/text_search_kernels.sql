-- The parser, matching, ranks, rewriting and headlines, over many generated inputs.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
SET client_min_messages = warning;
CREATE FUNCTION pick(choices text[], seed int) RETURNS text LANGUAGE sql IMMUTABLE
  RETURN choices[1 + abs(hashint4(seed) % cardinality(choices))];
-- Tokens.
SELECT string_agg(tokid || ':' || token, '|') FROM ts_parse('default', 'a.bc:80/x?y=1 me@a-1.org x@1e5.com ../a.b/~c 1.2.3 -1.2.3 -1.5e-3 up-2-é1 a-b-1 &#x2f; ftp://');
SELECT string_agg(tokid || ':' || token, '|') FROM ts_parse('default', '<a b="\"">x<!-- y --><script>z & 1</script>w <b "\x');
CREATE TABLE texts AS
  SELECT n, string_agg(pick(string_to_array('a ab com é « 1 23 e . . .. - - _ @ / / : :// ~ + & ; # < > <a " \ a.bc', ' ') || ' '::text, n * 100 + i), '' ORDER BY i) AS t
  FROM generate_series(1, 300) n, generate_series(1, 10) i GROUP BY n;
SELECT md5(string_agg(tokid || ':' || token, '|' ORDER BY n, place)) FROM texts, ts_parse('default', t) WITH ORDINALITY p (tokid, token, place);
-- Queries with stop words.
SELECT to_tsquery('english', q) FROM unnest(ARRAY['fox <-> (the | of <2> a) <-> dog', '!the & (a <-> fox) <-> ''dog of the cat'':*B', 'the <-> !a']) q;
SELECT websearch_to_tsquery('english', '"fox of the woods" or -the -dog or'), querytree('a & !b | c <2> (d | !e)'), querytree('!a');
-- Matches and ranks.
CREATE TABLE queries AS
  SELECT n, format('(%s %s %s) %s (%s %s %s)', pick(w, n), pick(o, n + 100), pick(w, n + 200), pick(o, n + 300), pick(w, n + 400), pick(o, n + 500), pick(w, n + 600))::tsquery AS q
  FROM generate_series(1, 60) n, (VALUES ('{a,b,c,!a,!c,a:*,b:A}'::text[], '{&,|,<->,<2>}'::text[])) v (w, o);
SELECT v, count(*) FILTER (WHERE v @@ q), md5(string_agg(ts_rank(v, q, n) || ' ' || ts_rank_cd(v, q, n), ',' ORDER BY n))
  FROM queries, unnest('{"a:1,4 b:2A,6 c:3,5B", "ab:2 b:1,3A c:2", "a b:2 c:3"}'::tsvector[]) v GROUP BY v ORDER BY v::text COLLATE "C";
SELECT md5(string_agg(ts_headline('simple', 'a b c x y b a long words c ab b c more text', q, o), '|' ORDER BY n, o COLLATE "C"))
  FROM queries, unnest(ARRAY['MinWords=2, MaxWords=4', 'MinWords=1, MaxWords=3, MaxFragments=2']) o;
-- Rewriting.
SELECT md5(string_agg(ts_rewrite(q, t, s)::text, ',' ORDER BY n, t::text COLLATE "C", s::text COLLATE "C"))
  FROM queries, unnest('{a, "b | c", "a & c"}'::tsquery[]) t, unnest('{"", "x | y & z"}'::tsquery[]) s;
SELECT ts_rewrite('a & b & c & d', $$VALUES ('a & c'::tsquery, 'x & y'::tsquery), ('y', 'p | q'), ('d', '')$$);
-- JSON, statistics and deletion.
SELECT json_to_tsvector('english', '{"Foxes \u00c9": ["dogs \"x\" \\", -1.5e3, true, null]}', f::jsonb) FROM unnest(ARRAY['"all"', '["Key", "boolean"]', '[]']) f;
SELECT json_to_tsvector('english', '1', '["strings"]');
SELECT * FROM ts_stat($$VALUES ('a:1A,2 b'::tsvector), ('a:3B c:1'), (NULL)$$, 'ab') ORDER BY word;
SELECT ts_delete('a b:1 c'::tsvector, ARRAY['c', NULL, 'x', 'a', 'c']);
