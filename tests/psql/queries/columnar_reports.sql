-- The columnar engine's own kernels, and the places where its row plan takes over.
SET flaredb.columnar = 'force';
CREATE TYPE state AS ENUM ('new', 'paid', 'lost');
CREATE TABLE sale (id int PRIMARY KEY, shop int2, state state, total numeric(8, 2), rate numeric, at timestamptz, day date);
INSERT INTO sale SELECT g, nullif(g % 4, 3), (enum_range(NULL::state))[g % 5], nullif(g * 37 % 101, 9) / 4.0, round((g - 90) / 7.0, g % 4),
       timestamptz '2024-10-26 20:00Z' + g * g * interval '4 min', date '2023-12-20' + g FROM generate_series(1, 200) g;
-- Enums are equal by their labels, and ordered by their positions.
SELECT state, count(*), min(state::text) FROM sale WHERE state <> 'paid' OR state IS NULL GROUP BY 1 ORDER BY 1;
SELECT DISTINCT state FROM sale WHERE state > 'new' AND state IN ('lost', 'paid', 'new') ORDER BY 1 DESC;
-- Periods are those of the session's zone, also for a cached plan and in the hour that comes twice.
PREPARE hours AS SELECT date_trunc('hour', at), count(*) FROM sale WHERE id < 11 GROUP BY 1 ORDER BY 1;
SET timezone = 'Europe/Vienna';
EXECUTE hours;
SET timezone = 'Asia/Kathmandu';
EXECUTE hours;
SELECT date_trunc('month', at), count(*), count(DISTINCT at::date), sum(extract(dow FROM at)) FROM sale GROUP BY 1 ORDER BY 1;
SELECT extract(year FROM day), to_char(date_trunc('quarter', day), 'MM'), count(*) FROM sale GROUP BY 1, 2 ORDER BY 1, 2;
-- Percentiles.
SELECT shop, percentile_cont(0.5) WITHIN GROUP (ORDER BY total), percentile_cont(0.9) WITHIN GROUP (ORDER BY total DESC),
       percentile_disc(0) WITHIN GROUP (ORDER BY id), percentile_disc(0.3) WITHIN GROUP (ORDER BY id DESC) FILTER (WHERE shop > 0)
FROM sale GROUP BY 1 ORDER BY 1;
SELECT percentile_cont(1) WITHIN GROUP (ORDER BY total) FROM sale WHERE total < 0;
SELECT percentile_cont(2) WITHIN GROUP (ORDER BY total) FROM sale;
-- DISTINCT ON keeps whole rows.
SELECT DISTINCT ON (shop) id, state, total, rate FROM sale ORDER BY shop DESC, total DESC, state NULLS FIRST, id;
SELECT sum(total) FROM (SELECT DISTINCT ON (state, shop) shop, total FROM sale ORDER BY shop, state, at DESC) s WHERE total > 5 AND shop < 2;
-- A sum has the greatest scale of its values.
SELECT shop, sum(rate), avg(rate), sum(rate / 3), sum(rate * 1e8), sum(CASE WHEN shop = 1 THEN total ELSE 0 END),
       sum(rate / 1e5) FILTER (WHERE id = 89) FROM sale GROUP BY 1 ORDER BY 1;
-- Only FROM and WHERE run over columns, with columns from inside of a subquery.
SELECT string_agg(label, ',' ORDER BY label) FROM (SELECT a.id || '/' || b.shop AS label FROM sale a JOIN sale b ON a.id = b.id * 40) s;
-- A condition of HAVING moves into that WHERE.
SELECT shop, bit_or(id) FROM sale GROUP BY shop HAVING shop > 1;
-- Fields of jsonb.
CREATE TABLE doc AS SELECT * FROM unnest(ARRAY['{"k": "a\"b\\\n\u0001é"}', '{"a": {"k": 1}, "b": "\", \"k\": 2", "kk": [3, "]"]}',
    '{"k": null}', '{"": [], "k": {"k": [1.50, {}]}, "z": 1}', '{}', '["k"]', '"k"', '{"k": ""}', NULL]::jsonb[]) WITH ORDINALITY d (body, id);
SELECT body -> 'k', quote_nullable(body ->> 'k'), body -> 'k' ->> 'k', body ->> 'kk', body ->> '' FROM doc ORDER BY id;
-- Values that Arrow's decimals cannot hold.
INSERT INTO sale VALUES (201, 9, NULL, 'NaN', 1e40, 'infinity', '-infinity');
SELECT sum(rate) FROM sale;
SELECT id, total FROM sale WHERE id % 200 = 1 ORDER BY id;
SELECT date_trunc('year', at), min(extract(year FROM day)) FROM sale GROUP BY 1 ORDER BY 1;
-- A batch holds a row that PostgreSQL never computes.
SELECT 10 / (id - 3) FROM (SELECT id FROM sale ORDER BY id OFFSET 0) s LIMIT 2;
