-- A prepared statement keeps its enum values when their labels get other names.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
create type e as enum ('a', 'b');
create table t (id int primary key, v e default 'a');
create view w as select id from t where v = 'b';
insert into t values (1, 'a'), (2, 'b');
prepare reads as select id, 'a', '{a,b}'::e[], (select min(id) from w) from t where v in ('a', 'a') order by 1;
prepare writes(int) as insert into t values ($1, 'a');
execute reads;
alter type e rename value 'a' to 'c''';
execute reads;
execute writes(3);
alter type e add value 'z' before 'b';
alter type e rename value 'b' to 'a';
execute reads;
execute writes(4);
table t order by 1;
alter table t add n int;
execute reads;
