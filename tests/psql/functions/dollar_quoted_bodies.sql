-- The first and the last word of a function's body touch its dollar quotes.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TABLE log (entry text); CREATE TABLE t (id int PRIMARY KEY, n int);
CREATE FUNCTION record() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO log VALUES (TG_NAME || TG_OP); RETURN NULL; END';
CREATE TRIGGER at_once AFTER INSERT OR DELETE ON t FOR EACH ROW EXECUTE FUNCTION record();
CREATE CONSTRAINT TRIGGER at_commit AFTER UPDATE ON t INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION record();
CREATE FUNCTION put() RETURNS void LANGUAGE sql AS $$INSERT INTO t VALUES (1, 1)$$;
CREATE FUNCTION change() RETURNS void LANGUAGE sql AS $body$UPDATE t SET n = 2$body$;
CREATE FUNCTION remove() RETURNS void LANGUAGE sql AS $$DELETE FROM t$$;
SELECT put();
SELECT change();
SELECT remove();
DO $$BEGIN EXECUTE $q$INSERT INTO t VALUES (2, 2)$q$; END$$;
TABLE log ORDER BY 1;
