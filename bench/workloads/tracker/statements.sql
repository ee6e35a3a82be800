-- Short statements, as pgbench scripts (-D n=SIZE). Each section runs after these lines.
\set t random(1, :n / 4)
\set a random(1, :n / 20)
\set p random(1, :n / 200)
\set k random(1, 90)
-- name: account of a token
SELECT a.id, a.login FROM token t JOIN account a ON a.id = t.account_id WHERE t.hash = sha256(:a::text::bytea) AND t.expires_at > now() AND a.active;
-- name: ticket by slug and number
SELECT t.* FROM ticket t JOIN project p ON p.id = t.project_id WHERE p.slug = 'project-' || :p::int AND t.number = :k AND t.deleted_at IS NULL;
-- name: ticket with two outer joins
SELECT t.title, a.login, b.login FROM ticket t LEFT JOIN account a ON a.id = t.author_id LEFT JOIN account b ON b.id = t.assignee_id WHERE t.id = uid('t', :t);
-- name: board in a mixed order, by a partial index
SELECT id, title, priority FROM ticket WHERE project_id = :p AND status = 'open' AND deleted_at IS NULL ORDER BY priority DESC, created_at LIMIT 25;
-- name: count for a page
SELECT count(*) FROM ticket WHERE project_id = :p AND deleted_at IS NULL;
-- name: page by OFFSET
SELECT id, title FROM ticket WHERE project_id = :p ORDER BY number DESC LIMIT 20 OFFSET 60;
-- name: counts by status with FILTER
SELECT status, count(*), count(*) FILTER (WHERE assignee_id IS NULL), sum(hours) FROM ticket WHERE project_id = :p GROUP BY status ORDER BY status;
-- name: ILIKE within a project
SELECT id, title FROM ticket WHERE project_id = :p AND title ILIKE '%a' || :k::int || '%' ORDER BY created_at DESC LIMIT 10;
-- name: prefix of a login
SELECT login FROM account WHERE login LIKE 'user12%' AND active ORDER BY login LIMIT 10;
-- name: comments with their authors
SELECT c.body, a.full_name FROM comment c JOIN account a ON a.id = c.author_id WHERE c.ticket_id = uid('t', :t) ORDER BY c.created_at;
-- name: labels as an array for a page
SELECT t.number, array_agg(l.name ORDER BY l.name) FROM ticket t LEFT JOIN ticket_label x ON x.ticket_id = t.id LEFT JOIN label l ON l.id = x.label_id WHERE t.project_id = :p AND t.number BETWEEN :k AND :k::int + 9 GROUP BY t.id ORDER BY t.number;
-- name: IN over memberships
SELECT t.id FROM ticket t WHERE t.project_id IN (SELECT project_id FROM member WHERE account_id = uid('a', :a)) AND t.status = 'blocked' AND t.deleted_at IS NULL ORDER BY t.created_at DESC LIMIT 20;
-- name: NOT EXISTS
SELECT t.number FROM ticket t WHERE t.project_id = :p AND NOT EXISTS (SELECT FROM comment c WHERE c.ticket_id = t.id) ORDER BY t.number DESC LIMIT 10;
-- name: UNION of two indexes
SELECT id, title FROM ticket WHERE author_id = uid('a', :a) UNION SELECT id, title FROM ticket WHERE assignee_id = uid('a', :a) ORDER BY title LIMIT 10;
-- name: DISTINCT over a join
SELECT DISTINCT a.login FROM account a JOIN member m ON m.account_id = a.id WHERE m.project_id = :p AND a.active ORDER BY a.login;
-- name: max of a project
SELECT coalesce(max(number), 0) + 1 FROM ticket WHERE project_id = :p;
-- name: a function that checks a permission
SELECT may_write(uid('a', :a), :p);
-- name: a function that returns rows
SELECT title FROM tickets_of(uid('a', :a)) WHERE status = 'open' LIMIT 5;
-- name: newest events over all partitions
SELECT kind, data FROM event WHERE project_id = :p ORDER BY at DESC LIMIT 20;
-- name: events of a month, pruned at run time
SELECT kind, count(*) FROM event WHERE project_id = :p AND at >= timestamptz '2026-01-01Z' + :k::int * interval '3 days' AND at < timestamptz '2026-02-01Z' + :k::int * interval '3 days' GROUP BY kind;
-- name: a range of 500 tickets by time
SELECT count(DISTINCT author_id), avg(hours) FROM ticket WHERE created_at BETWEEN timestamptz '2026-01-01Z' + :t::int * interval '1 min' AND timestamptz '2026-01-01Z' + (:t::int + 500) * interval '1 min';
-- name: update with a version check
UPDATE account SET seen_at = now(), version = version + 1 WHERE id = uid('a', :a) AND version >= 0 RETURNING version;
-- name: insert with two foreign keys
INSERT INTO comment (ticket_id, author_id, body) VALUES (uid('t', :t), uid('a', :a), 'a comment') RETURNING id;
-- name: insert of five rows into partitions
INSERT INTO event (project_id, at, kind) SELECT :p, now(), kind FROM unnest(ARRAY['a', 'b', 'c', 'd', 'e']) kind;
-- name: replace labels in a block
BEGIN;
DELETE FROM ticket_label WHERE ticket_id = uid('t', :t);
INSERT INTO ticket_label VALUES (uid('t', :t), :k), (uid('t', :t), :k::int + 100) ON CONFLICT DO NOTHING;
COMMIT;
-- name: lock, then change under a trigger
BEGIN;
SELECT status FROM ticket WHERE id = uid('t', :t) FOR UPDATE;
UPDATE ticket SET status = CASE status WHEN 'open' THEN 'closed' ELSE 'open' END WHERE id = uid('t', :t);
COMMIT;
-- name: update of ten rows by an index
UPDATE ticket SET priority = (priority + 1) % 5 WHERE project_id = :p AND number BETWEEN :k AND :k::int + 9;
