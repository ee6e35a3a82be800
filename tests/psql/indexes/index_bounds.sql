-- Conditions on the later keys of an index, keyset pagination with OR, and pages that stop early.
CREATE TABLE job (id int PRIMARY KEY, queue text, priority int, due int, note text);
CREATE INDEX ON job (queue, priority DESC, due);
INSERT INTO job SELECT g, 'q' || g % 2, nullif(g % 5, 4), nullif(g / 10, 7), 'n' || g FROM generate_series(1, 900) g;

-- Each page ends within a run of rejected entries.
SELECT * FROM job WHERE queue = 'q1' AND due <= 1 ORDER BY priority DESC, due, id LIMIT 5;
SELECT * FROM job WHERE queue = 'q1' AND due <= 1 ORDER BY priority, due DESC, id DESC LIMIT 5;
SELECT * FROM job WHERE queue = 'q1' AND due > 87 ORDER BY priority DESC, due, id LIMIT 5;
SELECT id FROM job WHERE queue = 'q0' AND due IN (3, 50, NULL) ORDER BY priority, due DESC, id DESC LIMIT 5;
SELECT id FROM job WHERE queue = 'q0' AND due IS NULL AND id > 72 ORDER BY priority DESC, due, id LIMIT 5;
SELECT id FROM job WHERE queue = 'q0' AND due < (SELECT NULL::int);
SELECT v.*, j.note FROM (VALUES ('q0', 80), ('q1', NULL), ('q1', 2)) v (q, d)
LEFT JOIN LATERAL (SELECT note FROM job WHERE queue = q AND due = d ORDER BY priority DESC LIMIT 2) j ON true ORDER BY 1, 2, 3;

-- The transaction's own entries are tested too.
BEGIN;
UPDATE job SET due = 0 WHERE id = 899;
DELETE FROM job WHERE queue = 'q1' AND due = 1;
SELECT * FROM job WHERE queue = 'q1' AND due <= 1 ORDER BY priority DESC, due, id LIMIT 3;
ROLLBACK;

-- The two values of a keyset may differ, be NULL, or lie outside of the column's type.
SET plan_cache_mode = force_generic_plan;
PREPARE page (bigint, bigint, int) AS
SELECT id, priority FROM job WHERE queue = 'q0' AND (priority < $1 OR (priority = $2 AND due > $3))
ORDER BY priority DESC, due, id LIMIT 3;
EXECUTE page (2, 2, 87);
EXECUTE page (1, 3, 87);
EXECUTE page (3, 0, 87);
EXECUTE page (NULL, 2, 87);
EXECUTE page (2, NULL, 87);
EXECUTE page (NULL, NULL, 87);
EXECUTE page (5000000000, -5000000000, 87);
RESET plan_cache_mode;

-- One outer row: the inner index gives the order of the join.
SELECT j.id FROM job k JOIN job j ON j.id >= k.due WHERE k.id = 500 ORDER BY j.id LIMIT 3;
SELECT j.id FROM job k LEFT JOIN job j ON j.id < k.due WHERE k.id = 70 ORDER BY j.id DESC LIMIT 3;

-- A bound on row_number() ends the subquery, but other window functions still see all rows.
SELECT * FROM (SELECT id, row_number() OVER (ORDER BY id DESC) n, count(*) OVER () FROM job) s WHERE n BETWEEN 2 AND 3;
SELECT * FROM (SELECT row_number() OVER w n, lead(id, 5) OVER w FROM job WINDOW w AS (ORDER BY id)) s WHERE n < 3;
SELECT * FROM (SELECT id, row_number() OVER (ORDER BY id) n FROM job ORDER BY id DESC) s WHERE n <= 2;
SELECT * FROM (SELECT row_number() OVER () n FROM job) s WHERE n < -1;

-- EXISTS in a select list reads for many rows at once.
SELECT id, EXISTS (SELECT FROM job o WHERE o.id < j.due - 6), CASE WHEN NOT EXISTS (SELECT FROM job o WHERE o.id = j.priority) THEN 1 END
FROM job j WHERE id > 77 ORDER BY id LIMIT 5;
DROP TABLE job;

-- A foreign key finds its children by any index that has them all.
CREATE TYPE stage AS ENUM ('b', 'a');
CREATE TABLE owner (name text PRIMARY KEY, amount numeric UNIQUE, stage stage UNIQUE);
CREATE TABLE item (id int PRIMARY KEY, name text REFERENCES owner ON DELETE CASCADE,
    amount numeric REFERENCES owner (amount) ON DELETE SET NULL, stage stage REFERENCES owner (stage) ON DELETE SET NULL);
CREATE INDEX ON item (name) WHERE stage IS NOT NULL;
CREATE INDEX ON item (name DESC, stage) WHERE name IS NOT NULL;
CREATE INDEX ON item (amount);
CREATE INDEX ON item (stage);
INSERT INTO owner VALUES (repeat('x', 300) || 1, 1.0, 'a'), (repeat('x', 300) || 2, 2, 'b');
INSERT INTO item VALUES (1, repeat('x', 300) || 1, 2, NULL), (2, repeat('x', 300) || 2, 1.00, 'a'), (3, NULL, 2.0, 'b');
DELETE FROM owner WHERE stage = 'a';
SELECT id, right(name, 1), amount, stage FROM item ORDER BY id;
DROP TABLE item, owner;
DROP TYPE stage;
