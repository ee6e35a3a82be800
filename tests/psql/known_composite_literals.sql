-- Kind composite_literals of tests/known_failures.txt.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
CREATE TYPE pair AS (a int, b int);
DO $$DECLARE v pair; BEGIN v := '(1,2)'; END$$;
CREATE TABLE t (p pair DEFAULT '(1,2)');
ALTER TYPE pair ADD ATTRIBUTE c int;
