-- Kind inherited_defaults of tests/known_failures.txt.
\set VERBOSITY sqlstate
CREATE TABLE a (n int DEFAULT 1); CREATE TABLE b (n int DEFAULT 2);
CREATE TABLE c () INHERITS (a, b);
