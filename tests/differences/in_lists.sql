-- Two IN lists on one column: the literals are parameters of a plan that is kept, and the optimizer took two parameters for different values.
CREATE TABLE t (id int4 PRIMARY KEY, a int4);
INSERT INTO t VALUES (1, 1), (2, 2), (3, NULL);
SELECT id FROM t WHERE id IN (2) AND id IN (2) ORDER BY id;
SELECT id FROM t WHERE id IN (2) AND id IN (3) ORDER BY id;
SELECT id FROM t WHERE id IN (3) AND id IN (3) ORDER BY id;
SELECT id FROM t WHERE a IN (1, 2) AND a NOT IN (2) ORDER BY id;
SELECT id FROM t WHERE a IN (1, 2) AND a NOT IN (3) ORDER BY id;
SELECT id FROM t WHERE a IN (1) AND a NOT IN (2, NULL) ORDER BY id;
SELECT id FROM t WHERE a IN ($1, $2) AND a NOT IN ($3) ORDER BY id; -- binary int4 '1', int4 '2', int4 '2'
SELECT id FROM t WHERE a IN ($1, $2) AND a NOT IN ($3) ORDER BY id; -- binary int4 '1', int4 '2', int4 '3'
SELECT id FROM t WHERE a IN ($1, $2) AND a NOT IN ($3) ORDER BY id; -- text int4 '1', int4 '2', int4 NULL
SELECT id FROM t WHERE a = 1 AND a = 1 ORDER BY id;
SELECT id FROM t WHERE a = 1 AND a = 2 ORDER BY id;
DELETE FROM t WHERE a IN (1) AND a NOT IN (2, NULL);
DELETE FROM t WHERE a IN (1, 2) AND a NOT IN (2);
SELECT * FROM t ORDER BY id;

-- The items of a list are analysed before one is compared.
CREATE TABLE u (id int4 PRIMARY KEY, d date);
SELECT u.id FROM u WHERE (true, d) IN ((1, 'infinity'), ('1999-12-31', min(u.d)));

CREATE TABLE u (id int4 PRIMARY KEY, d date);
SELECT u.id FROM u WHERE (true, d) IN ((1, 'infinity'), (false, d)) AND min(u.d) IS NULL;

-- A correlated subquery is compared by itself, like a column.
CREATE TABLE u (id int4 PRIMARY KEY, g couple);
SELECT id FROM u WHERE u.g IN ((SELECT v.g FROM u v WHERE v.id = u.id), '(1,)');
