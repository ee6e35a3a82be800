-- A log of page views in one wide table, and the queries of web analytics over it, for `./dev compat reports`.
-- The first statement is DuckDB's, and generates the rows. Each further one is a query: pv1, pv2 and so on.
-- A query with OFFSET must have no ties, and none may sum floats whose sum depends on their order.
CREATE TABLE page_view AS
WITH draw AS (
    -- Fractions from 0 to 1. Their powers give a few frequent values and many rare ones.
    SELECT i, list_transform(range(12), lambda k: (hash(md5(i || ':' || k)) % 1000000) / 1000000) AS u
    FROM range(1, getvariable('views') + 1) numbers (i)
), visitor AS (
    SELECT *, floor(u[1] ** 2 * getvariable('views') / 5)::bigint AS person, floor(u[2] ** 3 * 5000)::int AS page FROM draw
)
SELECT
    i AS view_id,
    ((hash(person) >> 1)::bigint - 4611686018427387904) * 2 AS user_id,
    floor(u[3] ** 4 * 200)::int AS site_id,
    timestamp '2026-03-01' + to_seconds(i * 2592000 // getvariable('views') + floor(u[4] * 600)::bigint) AS viewed_at,
    viewed_at::date AS view_date,
    (hash(person, 1) % 4294967296)::bigint - 2147483648 AS client_ip,
    (hash(person, 2) % 90 * (person % 3))::int AS area_id,
    'https://' || ['shop', 'www.news', 'maps', 'www.mail', 'видео'][1 + page % 5] || '.example/' || ['item', 'a_b', '100%'][1 + page % 3] || '/' || page AS url,
    CASE WHEN u[5] < 0.3 THEN '' WHEN u[5] < 0.35 THEN NULL ELSE 'http://www.ref' || floor(u[6] ** 3 * 300)::int || '.example/' || repeat('p', page % 40) END AS referrer,
    ['Sale', 'News', 'Über uns', 'Карта', 'sale '][1 + page % 5] || repeat(' page', page % 4) || ' ' || page % 700 AS title,
    CASE WHEN u[7] < 0.8 THEN '' ELSE ['red', 'cheap', 'новый', 'Best', '東京'][1 + i % 5] || ' thing ' || floor(u[8] ** 3 * 2000)::int END AS search_phrase,
    CASE WHEN u[7] < 0.8 THEN 0 ELSE 1 + i % 7 END::smallint AS engine_id,
    CASE WHEN u[9] < 0.95 THEN 0 ELSE 1 + i % 13 END::smallint AS campaign_id,
    CASE WHEN person % 4 = 0 THEN 'phone ' || person % 17 END AS device,
    [360, 1024, 1366, 1920, 32767][1 + person % 5]::smallint AS screen_width,
    u[10] < 0.1 AS is_refresh,
    CASE WHEN u[11] < 0.9 THEN floor(u[11] ** 4 * 20000)::int END AS load_ms,
    CASE WHEN u[12] < 0.05 THEN (u[4] * 900 - 50)::decimal(9, 2) END AS revenue,
    floor(u[6] * 64)::double / 64 AS scroll_depth
FROM visitor;

SELECT count(*) FROM page_view;
SELECT count(*) FROM page_view WHERE campaign_id <> 0;
SELECT sum(campaign_id), count(load_ms), avg(screen_width), avg(load_ms), sum(revenue), avg(revenue) FROM page_view;
SELECT sum(user_id), avg(user_id), min(user_id), max(user_id) FROM page_view;
SELECT count(DISTINCT user_id) FROM page_view;
SELECT count(DISTINCT search_phrase), count(DISTINCT referrer), count(DISTINCT device) FROM page_view;
SELECT min(view_date), max(view_date), min(viewed_at), max(viewed_at), min(title), max(title) FROM page_view;
SELECT campaign_id, count(*) FROM page_view WHERE campaign_id <> 0 GROUP BY 1 ORDER BY 2 DESC;
SELECT area_id, count(DISTINCT user_id) AS users FROM page_view GROUP BY 1 ORDER BY users DESC LIMIT 10;
SELECT area_id, sum(campaign_id), count(*) AS views, avg(screen_width), count(DISTINCT user_id) FROM page_view GROUP BY 1 ORDER BY views DESC LIMIT 10;
SELECT device, screen_width, count(DISTINCT user_id) AS users FROM page_view GROUP BY 1, 2 ORDER BY users DESC LIMIT 20;
SELECT search_phrase, count(*) AS views FROM page_view WHERE search_phrase <> '' GROUP BY 1 ORDER BY views DESC LIMIT 50;
SELECT engine_id, search_phrase, count(DISTINCT user_id) AS users FROM page_view WHERE search_phrase <> '' GROUP BY 1, 2 ORDER BY users DESC LIMIT 10;
SELECT user_id, count(*) FROM page_view GROUP BY 1 ORDER BY 2 DESC LIMIT 10;
SELECT user_id, extract(minute FROM viewed_at), search_phrase, count(*) FROM page_view GROUP BY 1, 2, 3 ORDER BY 4 DESC LIMIT 10;
SELECT view_id, url FROM page_view WHERE user_id = (SELECT user_id FROM page_view WHERE view_id = 77);
SELECT count(*) FILTER (WHERE url LIKE '%news%'), count(*) FILTER (WHERE url LIKE '%/a\_b/_'), count(*) FILTER (WHERE url LIKE '%0\%/%') FROM page_view;
SELECT count(*) FROM page_view WHERE title ILIKE 'über%' OR title ILIKE '%SALE%' OR search_phrase LIKE '__ thing%';
SELECT search_phrase, min(url), max(title), count(*) AS views FROM page_view WHERE url LIKE '%видео%' AND search_phrase <> '' GROUP BY 1 ORDER BY views DESC LIMIT 10;
SELECT site_id, min(referrer), count(*) AS views, count(DISTINCT user_id) FROM page_view WHERE title LIKE '%Sale%' AND referrer NOT LIKE '%ref1%' GROUP BY 1 ORDER BY views DESC LIMIT 10;
SELECT * FROM page_view WHERE url LIKE '%maps%' ORDER BY viewed_at LIMIT 10;
SELECT search_phrase FROM page_view WHERE search_phrase <> '' ORDER BY view_date DESC LIMIT 10;
SELECT search_phrase FROM page_view WHERE search_phrase <> '' ORDER BY search_phrase DESC LIMIT 10;
SELECT view_id, load_ms FROM page_view ORDER BY load_ms DESC NULLS LAST, revenue NULLS FIRST LIMIT 25;
SELECT site_id, avg(length(url)) AS letters, avg(octet_length(url)), count(*) FROM page_view GROUP BY 1 HAVING count(*) > 100 ORDER BY letters DESC LIMIT 25;
SELECT regexp_replace(referrer, '^https?://(?:www\.)?([^/]+)/.*$', '\1') AS host, avg(length(referrer)) AS letters, count(*), min(referrer)
FROM page_view WHERE referrer <> '' GROUP BY 1 HAVING count(*) > 50 ORDER BY letters DESC LIMIT 25;
SELECT sum(screen_width), sum(screen_width + 1), sum(screen_width + 2), sum(screen_width * 3), sum(screen_width - 40000), sum(screen_width / 7) FROM page_view;
SELECT engine_id, client_ip, count(*) AS views, sum(is_refresh::int), avg(screen_width) FROM page_view WHERE search_phrase <> '' GROUP BY 1, 2 ORDER BY views DESC LIMIT 10;
SELECT view_id, client_ip, count(*) AS views, bool_or(is_refresh), avg(load_ms) FROM page_view GROUP BY 1, 2 ORDER BY views DESC LIMIT 10;
SELECT 1 AS one, url, count(*) AS views FROM page_view GROUP BY 1, url ORDER BY views DESC LIMIT 10;
SELECT client_ip, client_ip - 1, client_ip % 256, count(*) AS views FROM page_view GROUP BY 1, 2, 3 ORDER BY views DESC LIMIT 10;
SELECT title, count(*) AS views FROM page_view WHERE site_id = 0 AND view_date BETWEEN '2026-03-05' AND '2026-03-20' AND NOT is_refresh GROUP BY 1 ORDER BY views DESC LIMIT 10;
SELECT url, count(*) AS views FROM page_view WHERE site_id IN (0, 1, 62) AND view_date >= '2026-03-02' GROUP BY 1 ORDER BY views DESC, url LIMIT 10 OFFSET 100;
SELECT engine_id, campaign_id, CASE WHEN engine_id = 0 AND campaign_id = 0 THEN referrer ELSE '' END AS source, url, count(*) AS views
FROM page_view WHERE site_id = 0 GROUP BY 1, 2, 3, 4 ORDER BY views DESC, 1, 2, 3, 4 LIMIT 10 OFFSET 1000;
SELECT date_trunc('minute', viewed_at) AS minute, count(*) FROM page_view WHERE view_date IN ('2026-03-14', '2026-03-15') GROUP BY 1 ORDER BY 1 LIMIT 10 OFFSET 100;
SELECT view_date, sum(scroll_depth), avg(scroll_depth), max(scroll_depth), round(stddev_samp(load_ms), 6) FROM page_view GROUP BY 1 ORDER BY 1;
SELECT device, percentile_disc(0.95) WITHIN GROUP (ORDER BY load_ms), percentile_cont(0.5) WITHIN GROUP (ORDER BY load_ms) FROM page_view GROUP BY 1 ORDER BY 1;
SELECT extract(dow FROM view_date) AS weekday, engine_id, grouping(engine_id), count(*), sum(revenue) FROM page_view GROUP BY ROLLUP (1, 2) ORDER BY 1, 2;
SELECT view_date, sum(sum(revenue)) OVER (ORDER BY view_date), rank() OVER (ORDER BY count(*) DESC) FROM page_view GROUP BY 1 ORDER BY 1;
SELECT count(*) FILTER (WHERE pause IS NULL OR pause > interval '30 minutes') AS visits, max(pause)
FROM (SELECT viewed_at - lag(viewed_at) OVER (PARTITION BY user_id ORDER BY viewed_at, view_id) AS pause FROM page_view) pauses;
SELECT DISTINCT ON (site_id) site_id, view_id, url FROM page_view ORDER BY site_id, viewed_at DESC, view_id;
SELECT later.view_date - first.day AS days, count(DISTINCT user_id)
FROM (SELECT user_id, min(view_date) AS day FROM page_view GROUP BY 1) first JOIN page_view later USING (user_id) GROUP BY 1 ORDER BY 1;
SELECT count(DISTINCT user_id) FROM page_view searcher
WHERE search_phrase <> '' AND NOT EXISTS (SELECT FROM page_view buyer WHERE buyer.user_id = searcher.user_id AND buyer.revenue > 0);
SELECT count(*) FROM page_view WHERE referrer NOT IN (SELECT referrer FROM page_view WHERE campaign_id = 3);
SELECT count(*), count(a.load_ms), count(b.load_ms)
FROM (SELECT load_ms FROM page_view WHERE campaign_id = 1) a FULL JOIN (SELECT load_ms FROM page_view WHERE campaign_id = 2) b ON a.load_ms = b.load_ms;
