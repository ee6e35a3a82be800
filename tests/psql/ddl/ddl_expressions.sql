-- An expression in DDL keeps its meaning, however it is spelled and whatever clause follows it.
create schema spelled;
set search_path = spelled;
create table t (
  id int,
  a text default 'a''''b' check (a <> 'x''''y') not null,
  b int default - -1 constraint positive check (b > - -0),
  c text default 'a\''b' collate "C",
  d text generated always as (a || '''''') stored,
  e int[] default array[1, 2] unique deferrable initially deferred,
  f float8 default - 2 ^ 2,
  g text default 'one'
    'two',
  h inet constraint named default inet '10.0.0.1' null,
  i text default $$),$$ /* ) */ || -- ,
    U&'d!0061t' uescape '!'
);
insert into t (id) values (1) returning *;
insert into t (id, a, e) values (2, 'x''y', '{}') returning a;
insert into t (id, a, e) values (3, 'x''''y', '{3}');
alter table t alter a set default E'\'\'', alter b type text using b || ',''''', drop constraint positive, alter b drop default, add j int default - - 2;
insert into t (id, e) values (4, '{4}');
select id, a, b, d, j from t order by id;
create table copied (like t including all);
create table heir () inherits (t);
insert into copied (id) values (5) returning *;
insert into heir (id) values (6) returning *;
-- Checks in forms that only PostgreSQL's grammar reads.
create table c (a int check (a notnull), b int check (b between symmetric 5 and 1), c int check (c operator(pg_catalog.=) any (array[1, 2])));
insert into c values (1, 3, 2);
insert into c values (null, 3, 2);
insert into c values (1, 6, 2);
insert into c values (1, 3, 3);
-- Index keys and predicates.
create table i (a text, b int);
create unique index on only i (replace(a, '''''', ''), (b - -1) desc) where a <> '''''';
insert into i values ('x''''', 1), ('x''', 1), ('''''', 1), ('''''', 1);
insert into i values ('x', 1) on conflict do nothing returning *;
create index async on i ((b) nulls first, a text_pattern_ops) with (fillfactor = 70) tablespace pg_default;
select indexdef from pg_indexes where schemaname = 'spelled' and tablename = 'i' order by 1;
-- Partition keys and bounds.
create table p (a text, b int) partition by list ((a || ''''''));
create table p1 partition of p (b with options default - -3 not null, check (b > 0)) for values in ('a''''', ')') partition by range (b);
create table p11 partition of p1 for values from (- -1) to (maxvalue) with (fillfactor = 50);
insert into p1 (a) values ('a') returning tableoid::regclass, *;
select pg_get_expr(relpartbound, oid) from pg_class where oid in ('p1'::regclass, 'p11'::regclass) order by 1;
set client_min_messages = warning;
drop schema spelled cascade;
