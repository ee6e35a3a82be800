-- The function of an index key may read a setting of the session.
SET app.factor = 2;
CREATE FUNCTION scaled(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$BEGIN RETURN $1 * current_setting('app.factor')::int; END$$;
CREATE TABLE t (n int);
CREATE UNIQUE INDEX ON t (scaled(n));
INSERT INTO t VALUES (1);
TABLE t;
