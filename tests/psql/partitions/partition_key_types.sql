-- Rows are routed, and partitions pruned, by the comparison and the hash of the key's type.
CREATE TABLE t (j jsonb) PARTITION BY LIST (j);
CREATE TABLE t1 PARTITION OF t FOR VALUES IN ('1.0');
INSERT INTO t VALUES ('1');
CREATE TYPE mood AS ENUM ('good');
CREATE TABLE h (m mood) PARTITION BY HASH (m);
CREATE TABLE h0 PARTITION OF h FOR VALUES WITH (MODULUS 1, REMAINDER 0);
INSERT INTO h VALUES ('good');
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
create table t2 partition of t for values in ('1.00');
create table t2 partition of t for values in ('{"a": 2.0}', '10', '9', null);
insert into t values ('{"a": 2}'), ('9'), (null) returning tableoid::regclass;
select j from t where j = '1.000';
select j from t where j > '2' order by j;
create table r (j jsonb) partition by range (j);
create table r1 partition of r for values from ('2') to ('10');
create table r2 partition of r default;
insert into r values ('3'), ('10.0'), ('"x"'), (null) returning tableoid::regclass;
create type size as enum ('s', 'm', 'l', 'xl', 'xxl');
create table e (s size, a size[], primary key (s, a)) partition by hash (s, a);
create table e0 partition of e for values with (modulus 3, remainder 0);
create table e1 partition of e for values with (modulus 3, remainder 1);
create table e2 partition of e for values with (modulus 3, remainder 2);
alter type size add value 'xs' before 's';
insert into e select s, array[s] from unnest(enum_range(null::size)) s;
alter type size add value 'ml' after 'm';
alter type size rename value 'l' to 'large';
alter type size rename to fit;
insert into e select s, array[s] from unnest(enum_range(null::fit)) s on conflict do nothing returning s;
select s from e where s = 'large' and a = '{large}';
create table w (n text, a int[]) partition by list (lower(n));
create table w1 (a int[], n text) partition by range (a);
alter table w attach partition w1 for values in ('é');
create table w11 partition of w1 for values from ('{2}') to ('{10,1}');
insert into w values ('É', '{10}') returning tableoid::regclass, *;
select * from w where a >= '{9}';
\set VERBOSITY default
insert into w values ('É', '{10,1}');
insert into w1 values ('{3}', repeat('ä', 40));
