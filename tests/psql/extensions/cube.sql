-- The extension cube.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE EXTENSION cube;
SELECT '()'::cube, '1,2'::cube, '[(1),(2)]'::cube, ' ( 3 , 1 ) , (1,3) '::cube, '(1,2),(1,2)'::cube, '(0),(-0)'::cube, '[(),()]'::cube;
SELECT '(nan),(nan)'::cube, '+inf,-Infinity,.5,5.,1e3,1e-320'::cube, '{"(1)","(1),(2)"}'::cube[], cube_send('(1)'), cube_send('(1),(2)');
SELECT ''::cube;
SELECT '[(1)]'::cube;
SELECT '(1),(2,3)'::cube;
SELECT '(1),(2),'::cube;
SELECT '-nan'::cube;
SELECT '1e400'::cube;
SELECT cube(1e400);
SELECT cube(ARRAY[1, 1e-400]);
SELECT cube(0.0), cube(ARRAY[0.0, 'Infinity']);
SELECT array_to_string(array_fill(1, ARRAY[101]), ',')::cube;
SELECT cube(1), cube(1, 2), cube(2, 2), cube('{1,2}'::float8[]), cube('{1,2}'::float8[], '{3,2}'), cube(cube(1), 2), cube(cube(1), 2, 3);
SELECT cube(1.5), cube(2::bigint), cube(0.5::real), cube(ARRAY[1, 2]), cube(ARRAY[0.1, 2]), cube(ARRAY[1, 2], ARRAY[3, 4]);
SELECT cube('1,2'), cube('1,2'::text), cube(cube(1, 2), 3), cube('{}'::float8[]);
SELECT cube(array_fill(1::float8, ARRAY[101]));
SELECT cube('{1,NULL}'::float8[]);
SELECT cube('{1,2}'::float8[], '{1}');
SELECT cube_subset('(1,2),(1,4)', '{1,1}'), cube_subset('(1,2),(3,4)', '{2,1}');
SELECT cube_subset('(1,2)', '{0}');
SELECT '(3,4)'::cube -> 5;
SELECT '(3,4)'::cube ~> 0;
CREATE TABLE shapes (k serial PRIMARY KEY, c cube);
INSERT INTO shapes (c) VALUES ('()'), ('0'), ('1'), ('1,0'), ('1,-1'), ('(3,1),(1,3)'), ('(1,1),(3,3)'), ('(-2,0),(2,0.1)'), ('1,2,3,4'), (NULL);
SELECT k, cube_dim(c), cube_is_point(c), cube_size(c), cube_ll_coord(c, 1), cube_ur_coord(c, 2), cube_ll_coord(c, -1), c ~> 2, c ~> (-3),
    cube_enlarge(c, 1, 3), cube_enlarge(c, -1.5, 3) FROM shapes ORDER BY k;
SELECT c -> 1, c -> 4 FROM shapes WHERE cube_dim(c) > 1 ORDER BY k;
SELECT a.k, b.k, a.c && b.c, a.c @> b.c, a.c <@ b.c, a.c = b.c, a.c <-> b.c, a.c <#> b.c, a.c <=> b.c, cube_union(a.c, b.c), cube_inter(a.c, b.c)
    FROM shapes a, shapes b WHERE a.k < b.k AND b.k IN (4, 7, 8, 9) ORDER BY 1, 2;
SELECT array_agg(k ORDER BY c, k), count(DISTINCT c) FROM shapes;
CREATE TABLE keyed (c cube PRIMARY KEY);
INSERT INTO keyed VALUES ('(3,1),(1,3)'), ('1'), ('1,0');
INSERT INTO keyed VALUES ('(1,1),(3,3)');
SELECT c FROM keyed WHERE c = '(1,1),(3,3)';
-- An index finds the same rows as a scan, also among boxes and other numbers of dimensions.
INSERT INTO shapes (c) SELECT cube(ARRAY[n % 13 - 6, n % 17 - 8, n % 19 - 9]::float8[]) FROM generate_series(1, 2000) n;
INSERT INTO shapes (c) VALUES ('nan,1,1'), ('-0,-0,-0'), ('inf,1,1');
CREATE INDEX ON shapes USING gist (c);
ANALYZE shapes;
SELECT array_agg(k ORDER BY k) FROM shapes WHERE c <@ '(0,0,0),(1,1,1)';
SELECT array_agg(k ORDER BY k) FROM shapes WHERE '(0,0,0),(1,1,1)' && c AND k <> 2011;
SELECT array_agg(k ORDER BY k) FROM shapes WHERE c @> '2,2' AND k <> 2011;
SELECT k FROM shapes WHERE k < 2011 ORDER BY c <-> '5,5.1,5.3', k LIMIT 3;
SELECT indexdef FROM pg_indexes WHERE indexname = 'shapes_c_idx';
DROP EXTENSION cube;
DROP EXTENSION cube CASCADE;
