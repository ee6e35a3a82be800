-- Constant folding decides which errors a statement raises, and must not change its rows.
CREATE TABLE folded (id int PRIMARY KEY, a int NOT NULL, b int);
INSERT INTO folded VALUES (1, 2000000000, 0), (2, 5, 0), (3, 5, 1);
SELECT id FROM folded WHERE NOT a * a <= NULL;
SELECT count(*) FROM folded WHERE a / b > 0 OR 1 = 1;
SELECT a * a + NULL FROM folded WHERE id = 1;
SELECT id FROM folded WHERE id = 1 AND a * a > NULL;
UPDATE folded SET b = 7 WHERE a / b > NULL;
SELECT coalesce(a, 1 / 0) FROM folded ORDER BY b;
-- A large series makes the statement run over columns.
SELECT max(n) FROM (SELECT g % 3 AS k, row_number() OVER (PARTITION BY g % 3) AS n FROM generate_series(1, 30000) AS g) AS q;
SELECT n FROM (SELECT a, rank() OVER (ORDER BY a) AS n FROM folded) AS q ORDER BY n;
SELECT a IS NULL, coalesce(a, -1), count(*) FROM folded, generate_series(1, 10000) GROUP BY ROLLUP (a) ORDER BY 2;
SELECT k + 1, count(*) FROM (SELECT 1 AS k FROM folded) AS q GROUP BY ROLLUP (k) ORDER BY 1;
SELECT (id, ROW(nullif(a, a), nullif(b, b))) IS NOT NULL FROM folded WHERE id < 2;
SELECT id FROM folded WHERE NOT 'Ä' || id ILIKE 'ä1' AND NOT 'Ä' || id ~* 'ä2';
DROP TABLE folded;
-- Letters beyond ASCII, without case.
SELECT 'ÄRGER' ~* '^är\D', 'ärger' !~* 'Ä', 'Ä' ILIKE ANY (ARRAY['x', 'ä']), 'Ä'::name ILIKE 'ä', 'ä' NOT ILIKE ALL (ARRAY['Ä']);
-- Aggregates of two variables have the digits of version 15, also for equal inputs.
SELECT regr_avgx(y, x), regr_avgy(x, x), regr_sxx(y, x), corr(y, x), regr_r2(y, x), regr_slope(y, x), regr_intercept(y, x), covar_samp(y, x)
FROM (SELECT 0.1::float8 AS x, g / 7.0::float8 AS y FROM generate_series(1, 7) AS g) AS q;
SELECT regr_syy(g, g) OVER w, regr_sxy(g, -g) OVER w, covar_pop(g, g) OVER w, corr(g, g) OVER w FROM generate_series(1, 3) AS g WINDOW w AS (ORDER BY g);
SELECT float8_regr_accum('{4,140,2900,1290,83075,15050}', 200, 100);
-- The first of two mistakes is reported.
SELECT '\x00' <> '\x6162'::bytea::int4;
