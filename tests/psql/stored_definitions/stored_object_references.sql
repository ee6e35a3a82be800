-- An object that a stored text names does not hide the built-in one of the same name.
CREATE FUNCTION public.lower(text) RETURNS text IMMUTABLE RETURN 'mine';
CREATE VIEW both_lowers AS SELECT 'public.lower(text)'::regprocedure AS mine, lower('A'::text) AS lowered;
TABLE both_lowers;
CREATE FUNCTION never(int, int) RETURNS bool IMMUTABLE RETURN false;
CREATE OPERATOR public.= (FUNCTION = never, LEFTARG = int, RIGHTARG = int);
SET search_path = public, pg_catalog;
CREATE VIEW both_equals AS SELECT NULLIF(1, 1) AS mine, 1 OPERATOR(pg_catalog.=) 1 AS built_in;
CREATE TABLE checked (a int CHECK (NULLIF(a, 1) IS NOT NULL AND a OPERATOR(pg_catalog.=) 1));
INSERT INTO checked VALUES (1);
RESET search_path;
TABLE both_equals;

-- The elements of an array of object names follow a rename.
CREATE TABLE listed (a int, b int);
CREATE VIEW listing AS SELECT '{listed}'::regclass[] AS tables;
ALTER TABLE listed RENAME TO renamed;
TABLE listing;

-- The ordinality of a function stays the last column when its row type grows.
INSERT INTO renamed VALUES (5, 6);
CREATE FUNCTION all_rows() RETURNS SETOF renamed LANGUAGE sql AS 'TABLE renamed';
CREATE VIEW numbered AS SELECT n FROM all_rows() WITH ORDINALITY AS f (x, y, n);
ALTER TABLE renamed ADD c int;
TABLE numbered;
