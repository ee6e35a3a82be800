-- ts_headline chooses the excerpts of PostgreSQL 15, which differ from those of later versions.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE TABLE words AS SELECT string_to_array('the quick Fox jumps over a well-known <i>ship</i> upon Wässer, water «every» where; 12 http://a.org/x foxes', ' ') AS a;
CREATE TABLE documents AS
  SELECT n, (SELECT string_agg(a[1 + abs(hashint4(n * 1000 + i)) % 16], ' ') FROM generate_series(1, n * 3) i) AS t FROM words, generate_series(1, 20) n;
SELECT q, o, md5(string_agg(ts_headline('english', t, to_tsquery('english', q), o), '|' ORDER BY n))
  FROM documents, unnest(ARRAY['fox & water', 'fox <-> ship | wässer', 'fox & !water', 'fo:* & fox & known', 'absent']) q,
    unnest(ARRAY['', 'MaxWords=4, MinWords=2', 'MaxFragments=3, MaxWords=6, MinWords=1, ShortWord=4', 'HighlightAll=true']) o
  GROUP BY q, o ORDER BY q COLLATE "C", o COLLATE "C";
SELECT ts_headline('english', t, 'fox & water', 'MaxFragments=2, MaxWords=5, MinWords=1, StartSel=[, StopSel=], FragmentDelimiter=" … "') FROM documents WHERE n = 20;
SELECT ts_headline('simple', '1 2 3 1 3', '1 <-> 3', 'MaxWords=4, MinWords=1');
SELECT ts_headline('english', d::json, 'fox'), ts_headline('english', d::jsonb, 'fox') FROM (VALUES ('{"fox" : ["A \"fox\" \\", 1.0, {"b": "Foxes \u00e9"}]}')) v (d);
SELECT ts_headline('', 'fox');
SELECT ts_headline('a', 'a'::tsquery, 'MinWords=40');
SELECT ts_headline('a', 'a'::tsquery, 'Words=4');
