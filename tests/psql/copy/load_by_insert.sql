-- COPY computes defaults before WHERE, and REFRESH CONCURRENTLY looks for equal rows before it writes.
\set VERBOSITY sqlstate
create table t (id serial, a int);
copy t (a) from stdin where a > 1;
1
2
\.
table t;
create materialized view m as select a from t;
create unique index on m (a);
insert into t (a) values (2);
refresh materialized view concurrently m;
