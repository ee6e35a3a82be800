-- Reading or changing one element of a large value costs that element.
SET statement_timeout = '60s';

CREATE FUNCTION items(n int) RETURNS jsonb LANGUAGE sql
    AS $$SELECT jsonb_agg(jsonb_build_object('k', g, 's', 'x"]}, ' || g) ORDER BY g) FROM generate_series(1, n) g$$;
CREATE FUNCTION key_at(doc jsonb, i int) RETURNS int LANGUAGE plpgsql AS $$BEGIN RETURN doc -> i ->> 'k'; END$$;
CREATE FUNCTION text_at(a text[], i int) RETURNS text LANGUAGE plpgsql STRICT AS $$BEGIN RETURN a[i]; END$$;
CREATE TABLE copied (k int, s text);

DO $$
DECLARE
    a jsonb := items(5000);
    nested jsonb := jsonb_build_object('items', a);
    map jsonb := (SELECT jsonb_object_agg('k' || g, g) FROM generate_series(1, 5000) g);
    r record;
    texts text[] := '{}';
    total bigint := 0;
    i int := 0;
    k int;
BEGIN
    SELECT a AS doc INTO r;
    WHILE i < jsonb_array_length(nested -> 'items') LOOP
        texts := texts || ARRAY[a[i]['s'] #>> '{}'];
        total := total + (a -> i ->> 'k')::int + (nested #>> ARRAY['items', i::text, 'k'])::int
            + (r.doc -> -1 - i -> 'k')::int + (map ->> ('k' || i + 1))::int + (map ? ('k' || 2 * i))::int
            + key_at(a, i) + length(text_at(texts, i + 1));
        IF i % 10 = 0 THEN
            INSERT INTO copied VALUES ((a -> i ->> 'k')::int, texts[i + 1]);
            SELECT r.doc -> i -> 'k' INTO k;
        END IF;
        i := i + 1;
    END LOOP;
    RAISE NOTICE '% % %', total, k, texts[5000];
END$$;
SELECT count(*), sum(k), max(s COLLATE "C") FROM copied;

-- An outer row, a subquery and a parameter.
SELECT n, sum((doc -> i ->> 'k')::int)
FROM (SELECT n, items(n) AS doc FROM (VALUES (3000), (3001)) v (n) OFFSET 0) d,
    generate_series(0, jsonb_array_length(doc) - 1) i
GROUP BY n ORDER BY n;
SELECT sum(((SELECT items(3000)) -> i ->> 'k')::int), sum((ARRAY(SELECT generate_series(1, 3000)))[i])
FROM generate_series(0, 2999) i;
PREPARE total(jsonb) AS SELECT sum(($1 -> i ->> 'k')::int) FROM generate_series(0, 2999) i;
EXECUTE total(items(3000));

-- A changed value is searched anew, also if it has the same length and lies in the same memory.
CREATE TABLE docs AS
SELECT n, (SELECT jsonb_agg(repeat('x', 1 + (g + n) % 3) ORDER BY g) FROM generate_series(1, 90) g) AS doc
FROM generate_series(1, 3) n;
SELECT n, string_agg(doc ->> i, ' ' ORDER BY i) FROM docs, generate_series(70, jsonb_array_length(doc) - 5) i
GROUP BY n ORDER BY n;
CREATE FUNCTION shifted(doc jsonb, a int[]) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    result text := '';
BEGIN
    FOR i IN 1..30 LOOP
        result := result || (doc ->> 80) || ' ';
        IF i % 12 = 0 THEN doc := (doc - 0) || (doc -> 0); END IF;
    END LOOP;
    a[1] := 0;
    RETURN result || a::text;
END$$;
DO $$
DECLARE
    r record;
    a int[] := '{1,2}';
BEGIN
    FOR r IN SELECT * FROM docs ORDER BY n LOOP
        RAISE NOTICE '% % %', shifted(r.doc, a), r.doc ->> 80, a;
    END LOOP;
END$$;

-- Each read, on each kind of value.
SELECT j, j -> 0 AS first, j ->> -1 AS last, j -> 'a' AS a, j ->> e'q"\n' AS escaped, j #> '{a,-1}' AS path,
    j #>> '{}' AS whole, j #> '{a,NULL}' AS null_path, j['a'][0] AS subscripts, j[0] AS zero, j -> 'a' -> 0 AS chain,
    jsonb_typeof(j -> 'a'), j ? 'a' AS has, j ?| '{b,NULL,0}' AS has_any, j ?& '{a,NULL}' AS has_all
FROM (VALUES (NULL::jsonb), ('null'), ('1.50'), ('"a"'), ('[]'), ('{}'), ('["a", [], "\\\"", null]'), ('[{"a": 1}, "b"]'),
    ('{"a": [[1], {"]": "}"}], "0": true, "q\"\n": "\u00e9\t"}'), ('{"a": "b", "": 0}')) v (j);
SELECT jsonb_array_length(j -> 0) FROM (VALUES ('[{}]'::jsonb)) v (j);
SELECT jsonb_array_length(j -> 0) FROM (VALUES ('[1]'::jsonb)) v (j);

-- Elements in statements: beside the whole variable, in GROUP BY, and where they are never computed.
DO $$
DECLARE
    a int[] := '{10,20}';
    j jsonb := '{"a": 1}';
    i int := 0;
    r record;
BEGIN
    SELECT a[i + 1] + g % 1 AS first, a[2:] AS slice, count(*), max(array_length(a || g, 1)),
        CASE WHEN i > 0 THEN a[2 / i] END AS guarded, CASE WHEN i > 0 THEN jsonb_array_length(j -> 'a') END AS length
    INTO r FROM generate_series(1, 3) g GROUP BY a[i + 1] + g % 1;
    RAISE NOTICE '%', r;
END$$;

-- Changes in place.
CREATE TYPE pair AS (x int, y text);
DO $$
DECLARE
    grid int[] := array_fill(0, '{150,150}');
    pairs pair[];
    a int[] := '[0:1]={1,2}';
BEGIN
    FOR i IN 1..150 LOOP
        FOR j IN 1..150 LOOP
            grid[i][j] := coalesce(grid[i - 1][j], 0) + j;
        END LOOP;
    END LOOP;
    FOR i IN 1..3000 LOOP
        pairs[i].x := i;
        pairs[i].y := (pairs[i]).x + 1;
    END LOOP;
    a := a || NULL::int[];
    a := a || '{}'::int[];
    a := a || a;
    a := a || '[0:1][0:3]={{5,6,7,8},{9,10,11,12}}'::int[];
    RAISE NOTICE '% % %', grid[150][150], pairs[3000], a;
    grid[151][1] := 0;
END$$;
