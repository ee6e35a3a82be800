-- Records are compared only if their fields have the same types, as far as the comparison goes.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
SELECT r FROM (VALUES (ROW(1, 2)), (ROW(1, 'a'::text))) v(r) ORDER BY r;
SELECT r FROM (VALUES (ROW(2, 2)), (ROW(1, 'a'::text)), (ROW(3, 1.5)), (NULL)) v(r) ORDER BY r;
SELECT r FROM (VALUES (ROW(1, 2)), (ROW(2::bigint, 2))) v(r) ORDER BY r DESC;
SELECT r FROM (VALUES (ROW(1, 2)), (ROW(1, 2, 3))) v(r) ORDER BY r;
SELECT r FROM (VALUES (ROW(1, 3)), (ROW(1, 2, 3))) v(r) ORDER BY r;
SELECT r FROM (VALUES (ROW(1, NULL::int)), (ROW(1, NULL::text))) v(r) ORDER BY r;
SELECT r FROM (VALUES (ROW(1, ROW(1, 2))), (ROW(1, ROW(1, true)))) v(r) ORDER BY r;
SELECT r FROM (VALUES (ROW(1, ROW(2, 2))), (ROW(1, ROW(1, true)))) v(r) ORDER BY r;
SELECT r FROM (VALUES (ARRAY[ROW(1), ROW(2)]), (ARRAY[ROW(1), ROW(true)])) v(r) ORDER BY r;
SELECT r FROM (VALUES (ARRAY[ROW(2), ROW(2)]), (ARRAY[ROW(1), ROW(true)])) v(r) ORDER BY r;
SELECT r FROM (VALUES (2, ROW(1)), (1, ROW(true))) v(k, r) ORDER BY k, r;
SELECT r FROM (VALUES (1, ROW(1)), (1, ROW(true))) v(k, r) ORDER BY k, r;
SELECT DISTINCT r FROM (VALUES (ROW(1, 2)), (ROW(1, 2::bigint))) v(r);
SELECT count(*) FROM (VALUES (ROW(1, 2)), (ROW(1, 2::bigint))) v(r) GROUP BY r;
SELECT count(DISTINCT r) FROM (VALUES (ROW(1, 2)), (ROW(1, 2::bigint))) v(r);
SELECT k, array_agg(r ORDER BY r) FROM (VALUES (1, ROW(1)), (2, ROW(true))) v(k, r) GROUP BY k ORDER BY k;
SELECT rank() OVER (ORDER BY r) FROM (VALUES (ROW(1)), (ROW(true))) v(r);
SELECT ROW(1, 2) UNION SELECT ROW(1, 'a'::text);
SELECT ROW(1, 2) EXCEPT SELECT ROW(1, 2::bigint);
SELECT ROW(1, 2) EXCEPT SELECT ROW(2, 2::bigint);
SELECT count(*) FROM (SELECT ROW(g) FROM generate_series(1, 3000) g UNION SELECT ROW(true)) u;
SELECT count(*) FROM (SELECT ROW(g, g) FROM generate_series(1, 3000) g UNION SELECT ROW(-g, true) FROM generate_series(1, 3000) g) u;
SELECT DISTINCT ROW(g / 5, '1'::json) FROM generate_series(1, 2) g;
SELECT r FROM (SELECT ROW(g, g) FROM generate_series(1, 3000) g UNION ALL SELECT ROW(2999, true) OFFSET 0) u(r) ORDER BY r;
SELECT count(DISTINCT r) FROM (SELECT ROW(g, g) FROM generate_series(1, 3000) g UNION ALL SELECT ROW(2999, true)) u(r);
SELECT r FROM (SELECT ROW(g, g) FROM generate_series(1, 3000) g UNION ALL SELECT ROW(2999, true)) u(r) ORDER BY r;
