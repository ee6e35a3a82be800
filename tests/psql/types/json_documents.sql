-- Input: keys are sorted, the last of a key stays, and numbers and escapes get one form.
SELECT '{"b": 1, "aa": [1e2, -0.0, 1.50], "\u0061": "\ud83d\ude00\/", "b": {"z": 1, "y": 2, "z": 3}}'::jsonb;
SELECT t, (pg_input_error_info(t, 'jsonb')).detail, pg_input_is_valid(t, 'json') AS is_json
FROM unnest(ARRAY['[1,]', '{"a" 1}', '01', '[1] 2', '"\ud83d"', '"\u0000"', '"\x"', '[[]', 'nul']) t;

-- Changes keep the keys in order.
SELECT '{"a": 1, "ccc": 3}'::jsonb || '{"bb": 2, "ccc": 4}', '[]'::jsonb || '{}', '1'::jsonb || '[2]';
SELECT '{"a": 1, "b": 2, "c": 3}'::jsonb - ARRAY['a', 'c', NULL], '["a", 1, "a"]'::jsonb - 'a', '[1, 2]'::jsonb - -2;
SELECT jsonb_set('{"a": {"x": 1, "zzz": 2}}', '{a,yy}', '[]'), jsonb_set('[1]', '{-5}', '0'), '[[1, 2]]'::jsonb #- '{0,1}';
SELECT jsonb_insert('[1, 2]', '{0}', '9', true), jsonb_insert('{}', '{a}', '9'), jsonb_strip_nulls('[null, {"a": null}]', true);
SELECT jsonb_pretty('{"a": [1, {}], "b": []}');
CREATE TABLE documents (d jsonb);
INSERT INTO documents VALUES ('{"a": [0]}');
UPDATE documents SET d['a'][2]['b'][1] = '1' RETURNING d;

-- Order and containment compare numbers by their values.
SELECT jsonb_agg(d ORDER BY d), bool_and(d <= '{"a": 1}')
FROM unnest('{10,9.5,-10,-9.5,[],null,"\"a\"",true,[1],"{}"}'::text[]) t, LATERAL (SELECT coalesce(t, 'null')::jsonb) v (d);
SELECT '[1.0, [2, 3]]'::jsonb @> '[[3], 1]', '[1]'::jsonb @> '1', '[[1]]'::jsonb @> '[1]', '1.10'::jsonb = '1.1';

-- Wide documents.
CREATE TABLE wide AS
SELECT jsonb_object_agg('k' || i, i) AS o, jsonb_agg(i) AS a, array_agg('k' || i) AS keys FROM generate_series(1, 5000) i;
SELECT o @> o, o @> (o || '{"k5000": 0}'), a @> (a - 0), a <@ (a - 0), o ?& keys, o - keys, o || o = o FROM wide;

-- One value that is searched many times, and then changes.
DO $$
DECLARE
    o jsonb := (SELECT wide.o FROM wide);
    hits int := 0;
BEGIN
    FOR i IN 1..100 LOOP
        IF i = 50 THEN
            o := o - 'k60' || '{"k70": 71}';
        END IF;
        hits := hits + (o @> jsonb_build_object('k' || i, i))::int;
        FOR j IN 1..10 LOOP
            hits := hits + (o @? '$.k60')::int + (JSON_VALUE(o, '$.k70' RETURNING int) = 70)::int;
        END LOOP;
    END LOOP;
    RAISE NOTICE '%', hits;
END $$;

-- Deep documents.
CREATE TABLE deep AS SELECT (repeat('[', 3000) || 1 || repeat(']', 3000))::jsonb AS d, array_fill('0'::text, '{3000}') AS path;
SELECT d #> path, jsonb_set(d, path, '2') #> path, d @> d, d < jsonb_set(d, path, '2'), jsonb_path_query(d, 'strict $.**{last}') FROM deep;
\set VERBOSITY sqlstate
SELECT * FROM json_to_record('{"a": [[[[[[[1]]]]]]]}') x (a int[]);
SELECT * FROM json_to_record(('{"a":' || repeat('[', 100000) || 1 || repeat(']', 100000) || '}')::json) x (a int[]);
