-- A user's operator that matches its operands better than a built-in one applies in the simplest statements too.
\pset format unaligned
\pset tuples_only on
CREATE TABLE person (name varchar(20) PRIMARY KEY, n int);
INSERT INTO person VALUES ('Al', 2);
SELECT * FROM person WHERE name = 'al';
CREATE FUNCTION same(varchar, varchar) RETURNS bool IMMUTABLE LANGUAGE sql AS 'SELECT lower($1) = lower($2)';
CREATE OPERATOR = (function = same, leftarg = varchar, rightarg = varchar);
SELECT * FROM person WHERE name = 'al';
UPDATE person SET n = 3 WHERE name = 'al' RETURNING n;
CREATE FUNCTION answer(int, numeric) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 42';
CREATE OPERATOR + (function = answer, leftarg = int, rightarg = numeric);
SELECT n + 1.5 FROM person WHERE name = 'Al';
DELETE FROM person WHERE name = 'al' RETURNING name;
