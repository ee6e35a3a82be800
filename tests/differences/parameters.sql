-- Parameters that had no representation: arrays of several dimensions, long numerics, names of objects.
CREATE TABLE t (id int4 PRIMARY KEY, a int4[], b numeric, c numeric);
SELECT $1::int4[], array_dims($1); -- binary '{{1,2},{3,4}}'
SELECT $1::int4[], array_dims($1); -- text '[2:3][1:2]={{1,2},{3,4}}'
INSERT INTO t VALUES (1, $1, $2, $3); -- binary '{{1,2},{3,4}}', 'NaN', '3141592653589793238462643383279502.1618033988749894848204586834365638'
INSERT INTO t VALUES (2, $1, $2, $3); -- text '{}', 'NaN', 'Infinity'
SELECT * FROM t ORDER BY id;
SELECT id FROM t WHERE b = $1 ORDER BY id; -- binary 'NaN'
SELECT ROW(1, 'x'::text, NULL::date) FROM t WHERE id = $1; -- binary '1'
SELECT $1::regclass = 't'::regclass, $2::regtype, $3::regproc, $4::regnamespace; -- text 't', 'int4', 'now', 'public'
SELECT $1::regclass; -- text 'nothing'
SELECT $1::regtype; -- text 'nothing'
SELECT $1 IN ($2, $3), $1 IN ($2); -- text int4 '1', int4 '2', int4 '1'
-- Parameters that no place gives a type.
SELECT id FROM t WHERE $2 IS NULL AND id = $1; -- text int4 '2', 'x'
SELECT id FROM t WHERE id = $2; -- text 'x', '1'
SELECT id FROM t WHERE $1 IS NOT NULL AND id = $1; -- text '1'
SELECT id FROM t WHERE id = $1 AND $1 IS NOT NULL; -- text '1'
SELECT $2, 'a', NULL FROM t WHERE id = $1; -- text '1', 'x'
