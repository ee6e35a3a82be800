-- The text of a path.
SELECT t::jsonpath FROM unnest(ARRAY[
    'STRICT $.a[1, 2 to last] ? (@ > 0x10 && !exists (@.**{1 to last}))',
    '- -1 + 1_000 * $"x y" /* a comment */ % .5e1',
    '$.\u0061\x62 ? ((@ like_regex "a" flag "qi") is unknown || @ starts with "\ud83d\ude00")',
    '$.type.Type().decimal(4, -2).time(3)'
]) t;
SELECT t, (pg_input_error_info(t, 'jsonpath')).message FROM unnest(ARRAY[
    '', '@', '$ ? (last > 0)', '1a', '1e+', '$ > 1 > 2', '($ > 1) + 2', '"\u12"', '"a', '$.lower()', '$ like_regex "("'
]) t;

-- The lax mode wraps and unwraps, and the strict mode fails.
CREATE FUNCTION try(d jsonb, p jsonpath) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    RETURN jsonb_path_query_array(d, p, '{"x": {"y": 2}}');
EXCEPTION WHEN OTHERS THEN
    RETURN SQLSTATE || ': ' || SQLERRM;
END $$;
SELECT p, try('{"a": [{"b": 1}, {"b": [2, "3"]}, 4], "t": "2020-01-02 03:04:05"}', p::jsonpath) FROM unnest(ARRAY[
    '$.a.b', 'strict $.a.b', 'strict $.a[*].b', 'strict $.**.b', '$.a[last, 0 to 1][0].size()', 'strict $.a[3]',
    '$.a.b ? (@ > 1)', '$.a.b > 1', 'strict $.a[1].b[*] > 1', '-$.a.b', '$.a[2] / $x.y', '$.a[2] % 0', '$.a + 1',
    '$.a.b.integer()', '$.a[1].b.decimal(2, 1).string()', '$.a[0 to 1].keyvalue().id', '$x.keyvalue()', '$z',
    '$.t.date()', '$.t.datetime().type()', '$.t.timestamp_tz()', '$.t.datetime() > "2020-01-02".date()',
    '$.t like_regex "^\\d+-"'
]) p;
SELECT '[1, "a"]'::jsonb @? 'strict $[*].abs()', '[1, "a"]'::jsonb @? '$[*].abs()', '1'::jsonb @@ '$';

-- The usual text of these paths lacks parentheses.
CREATE TABLE kept AS SELECT t::jsonpath AS p FROM unnest(ARRAY[
    '$[*] ? ((@ + 1).abs() > 2)', '$[(last - 3).abs(), 0 to 0]', 'strict (!exists (-$[0])).type()',
    '$[*] ? (((@.string() like_regex "^-" flag "i").string() starts with "t") is unknown || (@ < 0).type() != "x")'
]) t;
SELECT p, jsonb_path_query_array('[-5, 1, 2]', p) FROM kept;

-- So it does inside of other values, and in definitions.
CREATE DOMAIN path_list AS jsonpath[];
CREATE TYPE named_path AS (name text, p jsonpath);
CREATE TABLE nested (a jsonpath[], d path_list, r named_path, rs named_path[], p jsonpath DEFAULT '$[*] ? ((@ + 1).abs() > 2)');
INSERT INTO nested SELECT ARRAY[NULL, p], ARRAY[p], ('x', p)::named_path, ARRAY[('x', p)::named_path] FROM kept LIMIT 1;
CREATE VIEW literal_paths AS SELECT '{"$[*] ? ((@ + 1).abs() > 2)"}'::jsonpath[] AS l;
SELECT jsonb_path_query_array('[-5, 1, 2]', unnest(ARRAY[a[2], d[1], (r).p, (rs[1]).p, p, l[1]])) FROM nested, literal_paths;

-- A long path can be stored, although its text gets a pair of parentheses for each operator.
CREATE TABLE paths AS SELECT ('$ ? (' || string_agg('@ == ' || i, ' || ') || ')')::jsonpath AS p FROM generate_series(1, 2000) i;
SELECT jsonb_path_query('[0, 2000, 2001]', p) FROM paths;

-- Paths that would overflow the stack, or never end.
\set VERBOSITY sqlstate
SELECT ('1' || repeat('+1', 90000))::jsonpath IS NULL;
SELECT ('{1' || repeat('+1', 90000) || '}')::jsonpath[] IS NULL;
SELECT jsonb_path_exists('1', ('$' || repeat('[0]', 50000))::jsonpath);
SELECT ('$ ? (@ like_regex "' || repeat('(', 100000) || 'a' || repeat(')', 100000) || '")')::jsonpath IS NULL;
SET statement_timeout = 100;
SELECT jsonb_path_exists((repeat('[', 100) || 1 || repeat(']', 100))::jsonb, 'strict $.**.**.**.**.**.**.** ? (@ == 2)');
