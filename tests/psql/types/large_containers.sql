-- Searches in arrays that are long enough for a hash table.
CREATE TYPE mood AS ENUM ('sad', 'calm', 'glad');
CREATE TYPE pair AS (number int, label char(3));
CREATE TABLE lists AS
SELECT array_agg(n) AS numbers,
       array_agg(n::numeric(8, 2)) AS decimals,
       array_agg(n::text::char(6)) AS padded,
       array_agg(jsonb_build_object('n', n)) AS documents,
       array_agg(ROW(n, 'a')::pair) AS pairs,
       array_agg((enum_range(NULL::mood))[n % 2 + 1]) AS moods
FROM generate_series(1, 100) n;
SELECT numbers @> numbers[20:80], numbers[20:80] @> numbers, numbers[:99] @> numbers, numbers <@ (numbers || NULL::int),
       numbers @> (numbers || NULL::int), numbers[:50] && numbers[51:], numbers[:50] && numbers[50:]
FROM lists;
SELECT decimals @> numbers::numeric[], padded @> numbers::text[]::bpchar[], documents @> documents[2:],
       documents[:99] @> documents, pairs @> pairs[2:], pairs[:50] && pairs[51:], moods @> moods,
       moods @> (moods || 'glad'::mood)
FROM lists;
SELECT array_fill(0::float8, ARRAY[40]) @> array_fill('-0'::float8, ARRAY[40]),
       array_fill('1 day'::interval, ARRAY[40]) @> array_fill('24 hours'::interval, ARRAY[40]);

SELECT array_position('[5:8]={1,NULL,1,2}'::int[], 1, 6), array_position('[5:8]={1,NULL,1,2}'::int[], NULL),
       array_position('{1}'::int[], 1, 9), array_position('{1}'::int[], 1, -9),
       array_positions('[5:8]={1,NULL,1,2}'::int[], 1), array_positions('{}'::int[], 1);
SELECT array_position('{1}'::int[], 1, NULL);
SELECT array_positions('{{1}}'::int[], 1);
SELECT array_remove('[5:7]={1,NULL,1}'::int[], 1), array_remove('{1,1}'::int[], 1), array_remove('{1,NULL}'::int[], NULL),
       array_replace('{{1,NULL},{2,1}}'::int[], 1, NULL), array_replace('{1,NULL}'::int[], NULL, 3);
SELECT array_remove('{{1}}'::int[], 1);
SELECT array_to_string('{NULL,1,NULL,2}'::int[], '-'), array_to_string('{NULL,1}'::int[], '-', '*'),
       array_to_string(ARRAY[true, NULL], '-', NULL), array_to_string(pairs[:2], ' ')
FROM lists;

-- More ranges than are merged at once.
SELECT count(*), min(lower(part)), max(upper(part)), sum(upper(part) - lower(part))
FROM unnest((SELECT range_agg(int4range(n * 37 % 1009 * 3, n * 37 % 1009 * 3 + n % 5)) FROM generate_series(1, 1000) n)) part;
SELECT numrange_of_all = nummultirange(numrange(1, 601)) AS is_one, numrange_of_all + '{[700,800)}' AS with_another
FROM (SELECT nummultirange(VARIADIC array_agg(numrange(n, n + 1) ORDER BY n DESC)) FROM generate_series(1, 600) n)
    merged (numrange_of_all);

-- The parts of a literal are read by their own input functions.
CREATE TYPE class_range AS RANGE (SUBTYPE = regclass, SUBTYPE_OPCLASS = oid_ops);
SELECT '[pg_type,pg_class)'::class_range, '{(1,3], empty, [3,5]}'::int4multirange, '{(1,1),(0,0);NULL}'::box[];
SELECT ' (1,"a""\\") '::pair, '(,)'::pair, '{"(1,)",NULL}'::pair[];
SELECT '(1)'::pair;
SELECT '(1,a,b)'::pair;
SELECT '(1,"a)'::pair;
SELECT '(1,a) b'::pair;
SELECT '{1,b}'::int[];

-- An assignment beyond the ends fills the gap, and a failed one leaves the array.
DO $$
DECLARE
    list int[] := '{1}';
BEGIN
    list[4] := 4;
    list[-1] := -1;
    BEGIN
        list[2000000000] := 0;
    EXCEPTION WHEN program_limit_exceeded THEN
        RAISE NOTICE '%', list;
    END;
END
$$;
