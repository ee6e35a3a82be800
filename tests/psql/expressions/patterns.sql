-- Regular expressions and LIKE: PostgreSQL's answers, also for large arguments, and a timeout ends a long match.
\pset format unaligned
\pset footer off
\pset null <null>
\set VERBOSITY terse
SELECT pattern, regexp_match('abc01234xyz aa', pattern)
FROM unnest(ARRAY['(.*)(\d+)(.*)', '(.*?)(\d+)(.*)', '(a|ab)(c|bc0)', '(x*)*\1a', '(q)?\1*', '(?<=\d{2})(.)(?!\d)', '\m(.)\1\M',
                  '(?b)\(a\)\{2\}', '(?x) ( b c ) # comment', '***=(']) WITH ORDINALITY p (pattern, place) ORDER BY place;
SELECT regexp_replace('a1éb22c333', '(\D)(\d+)', '[\2\1|\&|\\|\x]', 2, 2), regexp_replace('abc', '', '-', 'g'),
       regexp_instr('éaéb', 'é(.)', 1, 2, 1, '', 1), regexp_substr('éaéb', 'É(.)', 2, 1, 'i', 1), regexp_count('abc', '', 4),
       regexp_split_to_array(' a  b', '\s*'), substring('foobar' SIMILAR '%#"o_b#"%' ESCAPE '#');
SELECT 'Éé' ~* '^(é)\1$' AS folded, 'Éé' COLLATE "C" ~* '^(é)\1$' AS c, 'É'::name ~* 'é' AS name,
       '٣' ~ '\w' AS libc, '٣' COLLATE pg_c_utf8 ~ '\w' AS builtin, '٣' COLLATE "und-x-icu" ~ '\d' AS icu;
SELECT substring('é' COLLATE "C" FROM '\w') AS regex, substring('é' COLLATE "C" SIMILAR '[[:alpha:]]' ESCAPE '#') AS similar;
SELECT '$ ? (@ like_regex "^É.b" flag "is")'::jsonpath AS path \gset
SELECT jsonb_path_exists('"é\nb"', :'path');
SELECT 'a' ~ 'a{2,1}';
SELECT regexp_like('a', 'a', 'g');
SELECT regexp_replace('a', 'a', 'b', '1');
SELECT regexp_instr('a', 'a', 1, 1, 2);

-- Everyday patterns over many matches.
SELECT length(regexp_replace(repeat('<b>x</b> ', 20000), '<.*?>', '', 'g')) AS tags,
       length(regexp_replace(repeat('foo bar ', 20000), '\mfoo\M', 'x', 'g')) AS words,
       length(regexp_replace(repeat('aB', 20000), '(?<=[a-z])(?=[A-Z])', '_', 'g')) AS humps,
       cardinality(regexp_split_to_array(repeat('ab', 20000), '')) AS letters;

-- The parser that reads a pattern also bounds it.
SELECT repeat('(', 500000) || 'a' || repeat(')', 500000) AS deep \gset
SELECT ('$ ? (@ like_regex "' || :'deep' || '")')::jsonpath;
SELECT 'a' ~ ('(?#[)' || :'deep');
SELECT 'a' ~ ('(?x)' || repeat(E'(#)\n', 500000) || 'a' || repeat(')', 500000));
SELECT regexp_match(repeat('a', 200000), repeat('(a)', 200000));

SELECT 'a' LIKE 'a\' AS unreached, 'ÉB' ILIKE '_b' AS one, 'é'::bytea LIKE '__' AS bytes, 'a%' LIKE ALL ('{a%,%\\%}') AS every,
       repeat('ab', 5000) LIKE repeat('%b', 5000) AS many;
SELECT 'ab' LIKE 'a\';

SET statement_timeout = '100ms';
SELECT (repeat('a', 30001) || 'c') ~ '^(a+)(a+)(a+)\1\2\3c$';
