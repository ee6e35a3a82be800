-- Indexes over ranges and trigrams find the rows that a scan of the table finds.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
SET client_min_messages = warning;
SET enable_seqscan = off;
RESET client_min_messages;
CREATE EXTENSION btree_gist;
CREATE EXTENSION pg_trgm;
CREATE FUNCTION uses(index_name text, query text) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE line text;
BEGIN
    FOR line IN EXECUTE 'EXPLAIN ' || query LOOP
        IF strpos(line, index_name) > 0 THEN RETURN true; END IF;
    END LOOP;
    RETURN false;
END$$;
CREATE TABLE r (id int PRIMARY KEY, room int, i int4range, n numrange, t tsrange, m int4multirange);
INSERT INTO r SELECT g, g % 50, int4range(g - 200, g - 200 + (g % 7) * (g % 40)), numrange((g - 200) / 8.0, (g - 199 + g % 3) / 8.0, '(]'),
    tsrange('2024-01-01'::timestamp + g * interval '1 hour', '2024-01-01'::timestamp + (g + 1 + g % 2) * interval '1 hour'),
    int4multirange(int4range(g, g + 2), int4range(g + 50, g + 51)) FROM generate_series(1, 400) g;
CREATE INDEX r_i ON r USING gist (room, i);
CREATE INDEX r_n ON r USING spgist (n);
CREATE INDEX r_t ON r USING gist (t);
CREATE INDEX r_m ON r USING gist (m);
INSERT INTO r VALUES (501, 1, '(,3)', '(,0]', '[-infinity,infinity]', '{(,1),[900,)}'), (502, 1, '[3,)', '[1e200,NaN]', '(,)', '{}'),
    (503, NULL, NULL, 'empty', 'empty', NULL);
UPDATE r SET i = i + int4range(upper(i), upper(i) + 3) WHERE id % 10 = 1 AND id < 500 AND NOT isempty(i);
DELETE FROM r WHERE id % 17 = 0;
SELECT uses('r_i', $$SELECT id FROM r WHERE i && '[1,2)'$$), uses('r_i', 'SELECT id FROM r WHERE room = 7'),
    uses('r_n', 'SELECT id FROM r WHERE n @> 1.5'), uses('r_m', $$SELECT id FROM r WHERE m <@ int4range(1, 60)$$);
SELECT format('SELECT %L, count(*), sum(id) FROM r WHERE %s', test, test) FROM unnest(ARRAY[
    $$i && '[1,2)'$$, $$i && 'empty'$$, $$i && '(,-190)'$$, $$i @> 5$$, $$5 <@ i$$, $$i @> '[3,40)'::int4range$$, $$i @> 'empty'::int4range$$,
    $$i <@ '[0,30)'::int4range$$, $$i <@ 'empty'::int4range$$, $$i = 'empty'$$, $$i = '[3,)'$$, $$i -|- '[3,10)'$$, $$i << '[-150,0)'$$,
    $$i && '{[1,2),[300,310)}'::int4multirange$$, $$i && NULL::int4range$$, $$room = 7::bigint$$, $$room = 1 AND i @> 2$$,
    $$n @> 1.5$$, $$n @> 0.0$$, $$n && '[-0.125,0)'$$, $$n -|- '(1.5,2)'$$, $$n @> 'Infinity'::numeric$$, $$n <@ numrange(-3, 3)$$,
    $$t @> '2024-01-03 05:00'::timestamp$$, $$t && '(2024-01-03 05:00,2024-01-03 06:00)'$$, $$t -|- '[2024-01-03 05:00,2024-01-03 06:00)'$$,
    $$m @> 60$$, $$m && int4range(0, 3)$$, $$m <@ int4range(1, 60)$$, $$m @> '{[70,71),[120,121)}'::int4multirange$$,
    $$m -|- int4range(60, 70)$$, $$m = '{}'$$, $$i @> 100 OR n @> 2.0$$]) test \gexec
SELECT a.id, count(*) FROM r a JOIN r b ON b.t && a.t WHERE a.id IN (1, 200, 503) GROUP BY 1 ORDER BY 1;

CREATE TABLE w (id int PRIMARY KEY, a text, b varchar);
INSERT INTO w SELECT g, md5(g::text), md5(g::text) FROM generate_series(1, 200) g;
CREATE INDEX w_a ON w USING gin (a gin_trgm_ops);
CREATE INDEX w_b ON w USING gist (b gist_trgm_ops);
INSERT INTO w SELECT 300 + at, word, word FROM unnest(ARRAY['word', 'Two Words', 'sword', 'wo', 'w', '', '...', NULL, 'a wordy reply',
    'words, words']) WITH ORDINALITY AS u (word, at);
SELECT uses('w_a', $$SELECT id FROM w WHERE a % 'word'$$), uses('w_b', $$SELECT id FROM w WHERE 'word' <% b$$);
SELECT format('SELECT %L, count(*), sum(id) FROM w WHERE %s', test, test) FROM unnest(ARRAY[
    $$a % 'word'$$, $$'wo' % a$$, $$b % 'w'$$, $$a % ''$$, $$a % '...'$$, $$a % NULL$$, $$'word' <% a$$, $$b %> 'words'$$, $$a <% 'two words'$$,
    $$'word' <<% a$$, $$b %>> 'reply'$$, $$a LIKE '%ord%'$$, $$b = 'sword'$$, $$a % md5('7')$$]) test \gexec
PREPARE alike AS SELECT count(*) FROM w WHERE a % $1;
EXECUTE alike('word');
SET pg_trgm.similarity_threshold = 0.1;
EXECUTE alike('word');
SET pg_trgm.similarity_threshold = 1;
EXECUTE alike('word');
DROP TABLE r, w;
DROP FUNCTION uses;
DROP EXTENSION btree_gist, pg_trgm;
