-- Kind error_timing of tests/known_failures.txt.
\set VERBOSITY sqlstate
CREATE DOMAIN amount AS int CHECK (VALUE >= 0); CREATE TYPE pair AS (a amount, b int);
PREPARE p AS SELECT '(-1,1)'::pair;
CREATE TABLE t (p pair DEFAULT '(-1,1)');
