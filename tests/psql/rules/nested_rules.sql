-- Rules for the writes in SQL functions and in WITH.
\pset format unaligned
\pset tuples_only on
CREATE TABLE item (id int PRIMARY KEY, name text);
CREATE TABLE log (id int, event text);
CREATE FUNCTION early(n int) RETURNS void BEGIN ATOMIC SELECT 1; DELETE FROM ONLY item WHERE id = n; END;
CREATE RULE added AS ON INSERT TO item DO ALSO INSERT INTO log VALUES (new.id, 'added');
CREATE RULE removed AS ON DELETE TO item DO ALSO INSERT INTO log VALUES (old.id, 'removed');
CREATE FUNCTION add(n int, name text) RETURNS item LANGUAGE sql AS 'INSERT INTO item SELECT n, x.name FROM (SELECT add.name) x RETURNING *';
CREATE FUNCTION add_row(r item) RETURNS SETOF int BEGIN ATOMIC INSERT INTO item VALUES (r.id, ($1).name), (r.id + 1, 'next') RETURNING id; END;
CREATE FUNCTION lies() RETURNS void STABLE LANGUAGE sql AS 'DELETE FROM item';
SELECT * FROM add(1, 'one');
SELECT add_row((2, 'two'));
SELECT early(3);
\set SHOW_CONTEXT never
SELECT lies();
\set SHOW_CONTEXT errors
SELECT * FROM log ORDER BY 1, 2;
SELECT pg_get_function_sqlbody('early'::regproc);
CREATE VIEW shown AS SELECT DISTINCT id, upper(name) AS name FROM item;
CREATE RULE renamed AS ON UPDATE TO shown DO INSTEAD UPDATE item SET name = lower(new.name) WHERE id = old.id RETURNING item.id, upper(item.name);
CREATE RULE noted AS ON INSERT TO shown DO INSTEAD INSERT INTO log VALUES (new.id, new.name);
CREATE FUNCTION rename(int, text) RETURNS text LANGUAGE sql AS 'UPDATE shown SET name = $2 WHERE id = $1 RETURNING name';
SELECT rename(1, 'First');
WITH wanted AS (SELECT 2 AS id), changed AS (UPDATE shown s SET name = 'Second' FROM wanted w WHERE s.id = w.id RETURNING s.name) SELECT * FROM changed;
WITH gone AS (DELETE FROM log WHERE event = 'removed' RETURNING id) INSERT INTO shown SELECT id, 'moved' FROM gone;
WITH gone AS (DELETE FROM item RETURNING id) SELECT * FROM gone;
WITH gone AS (DELETE FROM log RETURNING id) INSERT INTO item SELECT id + 10 FROM gone;
SELECT * FROM item ORDER BY 1;
SELECT * FROM log ORDER BY 1, 2;
-- An action has the privileges of the view's owner, and the rest of the statement those of the user.
CREATE ROLE nested_rules_user;
GRANT SELECT, UPDATE ON shown TO nested_rules_user;
SET ROLE nested_rules_user;
WITH changed AS (UPDATE shown SET name = 'Mine' WHERE id = 1 RETURNING name) SELECT * FROM changed;
WITH changed AS (UPDATE shown SET name = 'Mine' WHERE id = 1 RETURNING name) SELECT * FROM changed, log;
WITH changed AS (UPDATE shown SET name = (SELECT max(event) FROM log)) SELECT 1;
WITH changed AS (INSERT INTO shown VALUES (9, 'x')) SELECT 1;
SELECT rename(2, 'Yours');
SELECT add(9, 'x');
RESET ROLE;
DROP OWNED BY nested_rules_user;
DROP ROLE nested_rules_user;
