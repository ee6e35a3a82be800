-- Kind bpchar_blanks of tests/known_failures.txt.
CREATE TABLE t (c bpchar);
INSERT INTO t VALUES ('a  ');
SELECT octet_length(c) FROM t;
