-- Statements whose results must stay those of `check.out`.
SELECT * FROM person ORDER BY id

SELECT * FROM sample ORDER BY k

SELECT k FROM sample WHERE doc @> '{"a": "x"}' AND tags @> '{red}' AND place <@ box '(0,0),(3,3)'

SELECT k FROM sample WHERE k = 1.5

SELECT id FROM event WHERE id IN (2, 4) ORDER BY id

TABLE glad

INSERT INTO person (name) VALUES ('new') RETURNING id > 3, mood

SELECT * FROM note ORDER BY text

SELECT count(*) FROM pg_class, flaredb.check_table(oid) WHERE relkind = 'r' AND relnamespace = 'public'::regnamespace

TABLE flaredb.namespace_grants

SHOW log_min_duration_statement

SET ROLE ann; SELECT name FROM person
