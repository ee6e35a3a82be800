-- ANALYZE, what it shows, and joins whose order follows from it.
CREATE TABLE st_town (id int PRIMARY KEY, name text, kind text);
CREATE TABLE st_shop (id int PRIMARY KEY, town int);
CREATE TABLE st_sale (id int PRIMARY KEY, shop int, amount int);
INSERT INTO st_town VALUES (1, 'Ayr', 'port'), (2, 'Bath', 'spa'), (3, 'Deal', 'port'), (4, 'Ely', NULL), (10, 'Hull', 'port');
INSERT INTO st_shop SELECT n, nullif(n % 6, 0) FROM generate_series(1, 60) AS n;
INSERT INTO st_sale SELECT n, nullif(n % 50, 7), n * 37 % 101 FROM generate_series(1, 3000) AS n;
ANALYZE st_town, st_shop;
VACUUM ANALYZE st_sale;
SELECT relname, reltuples, relpages > 0 FROM pg_class WHERE relname IN ('st_town', 'st_shop', 'st_sale') ORDER BY 1;
SELECT attname, null_frac, n_distinct, most_common_vals, most_common_freqs, histogram_bounds FROM pg_stats WHERE tablename = 'st_town' ORDER BY 1;
SELECT attname, null_frac, n_distinct FROM pg_stats WHERE tablename = 'st_sale' ORDER BY 1;

SET flaredb.columnar = 'force';
SELECT t.name, count(*), sum(amount) FROM st_sale a, st_town t, st_shop s WHERE a.shop = s.id AND s.town = t.id AND t.kind = 'port' GROUP BY 1 ORDER BY 1;
SELECT count(*) FROM st_sale a JOIN st_shop s ON a.shop = s.id JOIN st_town t ON a.amount + s.town = t.id AND a.id > t.id * s.id;
SELECT count(*) FROM st_sale a, st_town t, st_town u WHERE t.kind = u.kind;
SELECT count(*), count(a.id), count(s.id) FROM st_sale a LEFT JOIN st_shop s ON a.shop = s.id AND s.town < a.amount;
SELECT count(*), count(a.id), count(s.id) FROM st_sale a RIGHT JOIN st_shop s ON a.shop = s.id;
SELECT count(*), count(a.id), count(s.id) FROM st_sale a FULL JOIN st_shop s ON a.shop = s.id;
SELECT count(*) FROM st_sale a WHERE EXISTS (SELECT FROM st_shop s WHERE s.town = a.shop AND s.id > a.amount);
SELECT count(*) FROM st_sale a WHERE NOT EXISTS (SELECT FROM st_shop s WHERE s.town = a.shop);
SELECT count(*) FROM st_sale a WHERE shop NOT IN (SELECT town FROM st_shop);
SELECT count(*) FROM st_sale a JOIN st_shop s ON a.shop IS NOT DISTINCT FROM s.town JOIN st_town t ON t.id = s.id - 2;
SELECT count(*) FROM st_sale a JOIN st_shop s ON a.shop = s.town JOIN st_town t ON NOT t.id IS DISTINCT FROM s.id - 2;
SELECT t.id, (SELECT max(a.id) FROM st_sale a, st_shop s WHERE a.shop = s.id AND s.town < t.id) FROM st_town t ORDER BY 1;
-- The sample has rows for which the condition fails. The table has none any more.
DELETE FROM st_sale a USING st_shop s WHERE a.amount = s.id - 1 AND s.id < 5;
SELECT count(*) FROM st_sale a, st_shop s WHERE a.shop = s.id AND 100 / amount > 3;
RESET flaredb.columnar;

CREATE ROLE st_reader;
GRANT SELECT (kind) ON st_town TO st_reader;
GRANT SELECT ON st_shop TO st_reader;
ALTER TABLE st_shop ENABLE ROW LEVEL SECURITY;
SET ROLE st_reader;
SELECT tablename, attname FROM pg_stats WHERE tablename LIKE 'st\_%';
ANALYZE st_town;
RESET ROLE;
DROP TABLE st_town, st_shop, st_sale;
DROP ROLE st_reader;
