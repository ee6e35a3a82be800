-- LIKE and searches for substrings under nondeterministic collations.
\set VERBOSITY sqlstate
CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
CREATE COLLATION letters (provider = icu, locale = 'und-u-ks-level1', deterministic = false);
CREATE COLLATION unpunctuated (provider = icu, locale = 'und-u-ka-shifted', deterministic = false);

CREATE TABLE words (w text COLLATE letters);
CREATE INDEX ON words (w);
INSERT INTO words VALUES ('Straße'), ('STRASSE'), ('äbc'), (U&'a\0308bc'), ('a%c'), (''), (NULL);
SELECT p, array_agg(w ORDER BY w COLLATE "C") FILTER (WHERE w LIKE p), count(*) FILTER (WHERE w NOT LIKE p)
    FROM words, unnest(ARRAY['strasse', 'stra%', '%ss_', '%s_e', '_bc', '__bc', 'A%C', 'a\%c', '%', '_%', '', '%b%', '%%c']) AS p
    GROUP BY p ORDER BY p COLLATE "C";
SELECT count(*) FROM words WHERE w LIKE 'stra%';
SELECT 'ABC' LIKE 'a#_c' ESCAPE '#' COLLATE caseless, 'A_C' LIKE 'a#_c' COLLATE caseless ESCAPE '#', 'AB'::char(3) LIKE 'ab_' COLLATE caseless;
SELECT '.foo.' LIKE 'foo' COLLATE unpunctuated, '.foo.' LIKE 'f_o' COLLATE unpunctuated, '.foo.' LIKE '_oo' COLLATE unpunctuated;
SELECT 'ab' LIKE 'a\' COLLATE caseless;

SELECT w, strpos(w, 'SS'), position('B' IN w), strpos(w, ''), replace(w, 'a', '*'), split_part(w, 'A', 2), split_part(w, 'ss', -2)
    FROM words ORDER BY w COLLATE "C";
SELECT replace('aAbA' COLLATE caseless, 'a', ''), replace('a' COLLATE caseless, '', 'x'), split_part('a' COLLATE caseless, '', 1);
SELECT split_part(w, 'a', 0) FROM words;
SELECT w ILIKE 'a' FROM words;
SELECT w ~ 'a' FROM words;
SELECT starts_with(w, 'a') FROM words;
SELECT string_to_array('oneXtwoxNONE' COLLATE caseless, 'x', 'none'), string_to_array('aB' COLLATE caseless, NULL, 'b'),
  string_to_array('' COLLATE caseless, 'x'), string_to_array(NULL::text COLLATE caseless, 'x');
CREATE COLLATION older_syntax (provider = icu, locale = 'de@collation=phonebook');
