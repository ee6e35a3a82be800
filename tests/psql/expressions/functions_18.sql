-- The functions that PostgreSQL 16 to 18 added.
\set VERBOSITY sqlstate
SET TimeZone = UTC;

-- UUIDs. Version 7 rises strictly in a session: in a default, in a query, and with a shift.
CREATE TABLE events (id uuid PRIMARY KEY DEFAULT uuidv7(), n int, other uuid DEFAULT uuidv4());
BEGIN;
INSERT INTO events (n) VALUES (1);
INSERT INTO events (n) VALUES (2), (3);
INSERT INTO events (n) SELECT generate_series(4, 2000);
INSERT INTO events (n) VALUES (2001);
COPY events (n) FROM STDIN;
2002
2003
\.
COMMIT;
SELECT count(*) FROM (SELECT n, row_number() OVER (ORDER BY id) AS place FROM events) WHERE n <> place;
SELECT DISTINCT uuid_extract_version(id), uuid_extract_version(other), uuid_extract_timestamp(other),
    uuid_extract_timestamp(id) BETWEEN now() - interval '5 min' AND now() + interval '1 min' FROM events;
SELECT count(*) FROM (SELECT n, row_number() OVER (ORDER BY id) AS place
    FROM (SELECT n, uuidv7('-1 year') AS id FROM generate_series(1, 1000) AS n)) WHERE n <> place;
SELECT round(extract(epoch FROM uuid_extract_timestamp(uuidv7('3 days')) - now()) / 3600);
SELECT uuidv7('-100 years');
SELECT uuidv7('infinity');
SELECT uuid_extract_timestamp('c232ab00-9414-11ec-b3c8-9f6bdeced846'), uuid_extract_version('00000000-0000-0000-0000-000000000000');

-- Random numbers.
SELECT setseed(0.5);
SELECT random(1, 100), random(1::int8, 10000000000), random(0.00, 9.99), round(random_normal(10, 2)::numeric, 6);
SELECT random(2, 1);
SELECT count(DISTINCT random(1, 1000000000)) FROM generate_series(1, 5);

-- Arrays.
CREATE TYPE mood AS ENUM ('sad', 'fine', 'glad');
CREATE TYPE pair AS (n int, s text);
CREATE EXTENSION citext;
SELECT array_sort('{3,NULL,1,2}'::int[]), array_sort('{3,NULL,1}'::int[], true), array_sort('{3,NULL,1}'::int[], true, false),
    array_sort('{3,NULL,1}'::int[], false, true), array_sort('{}'::int[]), array_sort('[4:5]={b,a}'::text[]);
SELECT array_sort('{{2,1},{1,NULL},{1,9}}'::int[]), array_sort('{glad,sad,fine}'::mood[]), array_sort('{b,A,C}'::citext[]);
SELECT array_sort(ARRAY['10', '9', '"a"', '[1]']::jsonb[]), array_sort(ARRAY[(2, 'a'), (1, 'b')]::pair[]), array_sort('{1.50,NaN,-2}'::numeric[]);
SELECT array_sort('{b,A,ä,C}'::text[] COLLATE "de-x-icu"), array_sort('{b,A,ä,C}'::text[] COLLATE "C", true);
SELECT array_sort(ARRAY['1', '2']::json[]);
SELECT array_reverse('{1,2,3}'::int[]), array_reverse('{{1,2},{3,4}}'::int[]), array_sort(array_shuffle('{1,2,3}'::int[])),
    cardinality(array_sample('{1,2,3}'::int[], 2));
SELECT array_sample('{1}'::int[], 2);

-- Aggregates.
CREATE TABLE samples (g int, n int, b bytea, p pair, c citext, j jsonb, s text COLLATE "de-x-icu");
INSERT INTO samples VALUES (1, NULL, '\x02', (2, 'a'), NULL, '10', 'ä'), (1, 7, '\x0100', (1, 'z'), 'Ab', '9', 'b'),
    (1, 7, NULL, (2, NULL), 'Ab', '1', 'Z'), (2, NULL, NULL, NULL, NULL, NULL, NULL);
SELECT g, any_value(n), any_value(c) = 'aB', min(b), max(b), min(p), max(p) FROM samples GROUP BY g ORDER BY g;
SELECT max((j, n)), min((s, n)), max((s, n)) FROM samples WHERE g = 1;
SELECT any_value(n) OVER w, max(b) OVER w, min(p) OVER w FROM samples WINDOW w AS (ORDER BY j ROWS 1 PRECEDING) ORDER BY j;
SELECT max((1, j::json)) FROM samples WHERE g = 1;
SELECT bytea_larger('a', 'b'), bytea_smaller('a', 'ab');

-- Tests of input.
CREATE EXTENSION hstore;
CREATE DOMAIN amount AS int NOT NULL CHECK (VALUE >= 0);
CREATE TYPE price AS (a amount);
SELECT t, v, pg_input_is_valid(v, t), (pg_input_error_info(v, t)).sql_error_code FROM (VALUES ('int', '1_0'), ('int', 'x'),
    ('int2', '40000'), ('varchar(2)', 'abc'), ('numeric(3,1)', '100'), ('date', '2021-02-30'), ('jsonb', '{'), ('int[]', '{1,x}'),
    ('mood', 'sad'), ('mood', 'mad'), ('amount', '1'), ('amount', '-1'), ('amount[]', '{1,-1}'), ('price', '(-1)'), ('price', '(1)'),
    ('hstore', 'a=>1'), ('hstore', 'a=>'), ('hstore[]', '{a}'), ('regclass', 'events'), ('regclass', 'absent')) AS cases (t, v);
SELECT * FROM pg_input_error_info('42000000000', 'integer');
SELECT pg_input_is_valid('1', 'absent');

-- Dates and times.
SET TimeZone = 'Europe/Berlin';
SELECT date_add('2021-10-31 00:00+02', '1 day', 'UTC'), date_add('2021-10-31 00:00+02', '1 day'), date_subtract('2021-11-01 00:00+01', '1 day', 'Europe/Warsaw');
SELECT * FROM generate_series('2021-10-30 00:00+00'::timestamptz, '2021-11-01 00:00+00', '1 day', 'UTC');
SELECT timestamptz '2021-01-01 12:00+00' AT LOCAL, timestamp '2021-01-01 12:00' AT LOCAL;
CREATE VIEW local_noon AS SELECT to_timestamp(1609502400) AT LOCAL AS noon, SYSTEM_USER AS who;
SELECT pg_get_viewdef('local_noon'), * FROM local_noon;
SELECT to_timestamp('2020-01-01 10:00 EST', 'YYYY-MM-DD HH24:MI TZ'), to_timestamp('2020-01-01 10:00 +03', 'YYYY-MM-DD HH24:MI OF');
SET TimeZone = UTC;

-- Texts, bytes and numbers.
SELECT casefold('Straße ÄΣ' COLLATE "und-x-icu"), casefold('Straße Ä' COLLATE "C"), casefold('IİẞﬁᏸΣς' COLLATE "und-x-icu"), casefold('Iİ' COLLATE "tr-x-icu"), casefold('AbC');
SELECT to_bin(5), to_oct(-8::int8), crc32('abc'), crc32c('abc'), reverse('\x0102'::bytea), xmltext('a<b'), unicode_assigned('a');
SELECT 258::bytea, 258::int2::bytea, (-1)::int8::bytea, '\x0102'::bytea::int, '\xffff'::bytea::int2;
SELECT '\x0102030405'::bytea::int;
SELECT round(erf(1)::numeric, 10), round(erfc(1)::numeric, 10), gamma(5), round(lgamma(5)::numeric, 10);
SELECT hashbytea('a'), hashdate('2020-01-01'), hashbool(true), timestamptz_hash('2020-01-01');

-- The catalog.
CREATE DOMAIN small_amount AS amount;
SELECT pg_basetype('small_amount'), pg_basetype('int[]'), pg_basetype('mood'), pg_basetype(1), to_regtypemod('varchar(5)');
SELECT pg_basetype(atttypid) FROM pg_attribute WHERE attrelid = 'price'::regclass;
SELECT pg_get_acl('pg_class'::regclass, 'events'::regclass, 0);
GRANT SELECT, UPDATE (n) ON events TO PUBLIC;
SELECT pg_get_acl('pg_class'::regclass, 'events'::regclass, 0), pg_get_acl('pg_class'::regclass, 'events'::regclass, 2), pg_get_acl(0, 0, 0);
SELECT lo_create(7001);
GRANT SELECT ON LARGE OBJECT 7001 TO PUBLIC;
SELECT has_largeobject_privilege(7001, 'UPDATE'), has_largeobject_privilege('public', 7001, 'SELECT'),
    has_largeobject_privilege('public', 7001, 'UPDATE'), has_largeobject_privilege(7002, 'SELECT');
SELECT has_largeobject_privilege(7001, 'INSERT');
SELECT to_regclass('a b'), to_regclass('1'), to_regtype('23'), to_regprocedure('abs(absent)'), to_regoperator('+(int)'), to_regrole('a.b'), to_regclass('pg_tables');
SELECT 'absent.t'::regclass;
SELECT jsonb_populate_record_valid(NULL::pair, '{"n": 1}'), jsonb_populate_record_valid(NULL::pair, '{"n": "x"}'), jsonb_populate_record_valid(NULL::price, '{"a": -1}');

-- What only PostgreSQL 19 has.
SELECT error_on_null(1);
SELECT random('2020-01-01'::date, '2020-01-02'::date);
SELECT uuidv4()::bytea;
SELECT '1'::oid8;
SELECT encode('a', 'base64url');
SELECT width_bucket('NaN'::float8, 0, 1, 2);
SELECT lag(n) IGNORE NULLS OVER () FROM samples;
SELECT '0/1'::pg_lsn;

-- A type's name that is known only at run time, and the row type of a table.
CREATE TABLE measures (n int);
SELECT pg_input_is_valid('(1)', 'measures'), pg_input_is_valid('(x)', 'measures');
PREPARE is_valid AS SELECT pg_input_is_valid($1, $2);
EXECUTE is_valid('sad', 'mood');
EXECUTE is_valid('-1', 'amount');
