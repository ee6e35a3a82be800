-- The functions that find all matches, on long strings.
\pset format unaligned
\pset footer off
CREATE TABLE document (name text, body text);
INSERT INTO document VALUES ('ascii', repeat('Ab abc,  <b>aaa</b> ', 4) || repeat('-', 8200) || 'ab'),
                            ('other', repeat('Ab é abc,<€>aaa</b> ', 4) || repeat('-', 8200));

SELECT name, pattern,
       regexp_count(body, pattern, 1, 'i') AS count,
       left(md5(regexp_replace(body, pattern, '[\&\1]', 'g')), 8) AS replaced,
       left(md5(regexp_split_to_array(body, pattern)::text), 8) AS parts,
       (SELECT count(*) FROM regexp_split_to_table(body, pattern)) AS part_rows,
       (SELECT left(md5(string_agg(m::text, '')), 8) FROM regexp_matches(body, pattern, 'g') m) AS matches
FROM document, unnest(ARRAY['\s+', 'a|ab|(abc)', '<[^>]*>', '[^ -]+']) WITH ORDINALITY p (pattern, place)
ORDER BY name, place;

-- These patterns are non-greedy, have a constraint, or match the empty string.
SELECT pattern, regexp_count(body, pattern)
FROM document, unnest(ARRAY['<.*?>', '^.|b', 'b$|a', '\ma', '-*']) WITH ORDINALITY p (pattern, place)
WHERE name = 'ascii' ORDER BY place;

-- Many matches take time in proportion to the string.
SELECT length(regexp_replace(repeat('word ', 10000), '\s+', '', 'g'));
