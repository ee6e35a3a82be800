-- Functions of strings with long or repetitive arguments, and results that outgrow them.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
-- A long second argument does not multiply the time.
SELECT position((repeat('a', 2000) || 'b')::bytea IN (repeat('a', 50000) || 'b')::bytea);
SELECT length(btrim(repeat('a', 5000) || 'x', repeat('b', 5000) || 'a'));
SELECT length(ltrim((repeat('a', 5000) || 'x')::bytea, (repeat('b', 5000) || 'a')::bytea));
SELECT md5(translate(repeat('aäc', 8000), repeat('b', 2000) || 'äc', repeat('x', 2000) || 'ö'));
SELECT split_part('aaaaa,b', 'aa', -1), split_part('a,b', ',', -3), split_part('a,b', '', -1), replace('aaa', 'aa', 'ä');
SELECT position(B'' IN B''), position(B'' IN B'1'), position(''::bytea IN ''::bytea), strpos('äöü', 'ü');
SELECT lpad('ä', 6, 'öx'), rpad('ä', 6, 'öx'), lpad('äöü', 2), rpad('a', 3, ''), lpad('a', -1);
-- Results beyond 1 GB.
SELECT repeat('ab', 600000000);
SELECT lpad('a', 300000000);
SELECT format('%1100000000s', 'a');
-- format.
SELECT format('%2$-*1$s|%5L|%1$I|%%|%*3$s|', 4, 'ä', -3, NULL);
SELECT format('%s %s', VARIADIC ARRAY['int4'::regtype, NULL]), concat_ws('-', VARIADIC ARRAY[[true], [NULL::bool], [false]]);
SELECT format('%0$s', 1);
SELECT format('%*1s', 1);
SELECT format('%-', 1);
SELECT format('%3000000000s', 1);
SELECT format('%I', NULL);
SELECT quote_literal(true), quote_nullable(NULL::int), quote_literal('a\'''), 'a'::text || '1/2'::pg_lsn;
SELECT quote_literal('1.2.3.4'::inet), 'a'::text || '1.2.3.4/8'::inet, 'a'::text || '::1'::inet, concat('::1'::inet);
-- Each level of a value quotes the one within.
SELECT ROW(ROW('a"b', NULL, ''), ARRAY['null', 'x\y', NULL], tsrange('2020-01-01', NULL), 'pg_class'::regclass);
SELECT '[0:1][2:3]={{1,2},{3,NULL}}'::int[], ARRAY[box '(1,1),(0,0)', box '(2,2),(0,0)'], '{[1,2),[5,9)}'::int4multirange;
SELECT length(array_fill(1e10000, ARRAY[20])::text);
-- Long texts are converted in pieces, which end between characters.
SELECT e, convert_from(convert_to(t, e), e) = t, convert(convert_to(t, e), e, 'UTF8') = textsend(t)
FROM repeat('aяя', 7000) t, unnest('{WIN1251,EUC_JP,GB18030,UTF8}'::name[]) e;
SELECT md5(initcap(repeat('äÖü', 3000))), md5(upper(repeat('aä', 6000)));
SELECT md5(normalize('a' || repeat(U&'\0308\0323', 500), NFC)), normalize('ﬁ', NFKD), U&'a\0308' IS NORMALIZED;
-- A timeout ends them, and is no answer of pg_input_is_valid.
SET statement_timeout = '50ms';
SELECT count(normalize(repeat('ä', 3000000 + n), NFD)) FROM generate_series(1, 10000) n;
SELECT count(pg_input_is_valid('{' || repeat('1,', 500000) || n || '}', 'numeric[]')) FROM generate_series(1, 10000) n;
