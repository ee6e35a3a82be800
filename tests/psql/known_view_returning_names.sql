-- Kind view_returning_names of tests/known_failures.txt.
CREATE TABLE t (a int); CREATE VIEW v AS SELECT * FROM t; ALTER VIEW v RENAME a TO b;
INSERT INTO v VALUES (1) RETURNING *;
