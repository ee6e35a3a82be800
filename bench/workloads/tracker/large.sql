-- Statements over whole tables. Each runs once, in this order.
-- name: join on uuid with groups
SELECT a.login, count(*) FROM comment c JOIN ticket t ON t.id = c.ticket_id JOIN account a ON a.id = t.author_id GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10;
-- name: anti join
SELECT count(*) FROM ticket t WHERE NOT EXISTS (SELECT FROM comment c WHERE c.ticket_id = t.id);
-- name: rank within each project
SELECT sum(number) FROM (SELECT number, row_number() OVER (PARTITION BY project_id ORDER BY hours DESC, number) place FROM ticket) s WHERE place <= 3;
-- name: events by week over partitions
SELECT date_trunc('week', at), kind, count(*), count(DISTINCT project_id) FROM event GROUP BY 1, 2 ORDER BY 1, 2;
-- name: string_agg in order
SELECT sum(length(names)) FROM (SELECT string_agg(l.name, ',' ORDER BY l.name) names FROM ticket_label x JOIN label l ON l.id = x.label_id GROUP BY x.ticket_id) s;
-- name: search in all bodies
SELECT count(*) FROM comment WHERE body ~ 'abc[0-9]{2}';
-- name: a function with a query for each row
SELECT count(*) FROM ticket WHERE may_write(author_id, project_id);
-- name: archive by CREATE TABLE AS
CREATE TABLE archive AS SELECT t.*, a.login FROM ticket t JOIN account a ON a.id = t.author_id WHERE t.status = 'closed';
-- name: counters from a subquery
UPDATE project p SET open_tickets = (SELECT count(*) FROM ticket t WHERE t.project_id = p.id AND t.status = 'open');
-- name: backfill of a column without an index
UPDATE comment SET body = upper(body) WHERE id % 2 = 0;
-- name: change of a status under a trigger
UPDATE ticket SET status = 'closed' WHERE status = 'blocked';
-- name: retention over partitions
DELETE FROM event WHERE at < '2026-05-01Z' AND kind <> 'kind0';
-- name: purge with two cascades
DELETE FROM ticket WHERE number <= 10;
