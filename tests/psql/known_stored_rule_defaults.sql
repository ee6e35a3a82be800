-- A rule computes only the defaults of the columns of NEW that it reads.
\set VERBOSITY sqlstate
\pset format unaligned
CREATE TABLE t (a int, id serial);
CREATE TABLE log (a int);
CREATE RULE r AS ON INSERT TO t DO ALSO INSERT INTO log VALUES (NEW.a);
INSERT INTO t VALUES (1);
INSERT INTO t VALUES (2);
TABLE t;
