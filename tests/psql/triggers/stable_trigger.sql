\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 2), (3, 3);
CREATE FUNCTION counted() RETURNS trigger STABLE LANGUAGE plpgsql AS 'BEGIN NEW.n := (SELECT count(*) FROM t); RETURN NEW; END';
CREATE TRIGGER counted BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION counted();
INSERT INTO t VALUES (4), (5) RETURNING n;
