-- A column of type bpchar without a length keeps trailing blanks, which keys and comparisons ignore.
CREATE TABLE t (c bpchar);
INSERT INTO t VALUES ('a  ');
SELECT octet_length(c) FROM t;
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
create table k (c bpchar primary key, u bpchar unique, f char(3) unique);
insert into k values ('a  ', 'x ', 'p '), (E'a\t', 'y', 'q');
insert into k select 'a ', 'z' from generate_series(1, 1);
insert into k values ('b', 'x   ');
insert into k values ('b', 'w', 'p    ');
\copy k from program 'echo ''"c ","v  ","r "''' (format csv)
select c, u, f, 0 from k where c = 'a';
select u, 0 from k where u = 'x';
select c, 0 from k where f = 'r';
select octet_length(u) from k where u >= 'v ' order by u;
update k set c = 'a ' where c = 'a    ';
select octet_length(c) from k order by c;
prepare p(bpchar) as select octet_length($1), count(*) from k where c = $1;
execute p('c   ');
create table child (c bpchar references k on delete cascade, f bpchar references k (f));
create index on child (c);
insert into child values ('a     ', 'q     '), ('c', 'q');
update k set c = 'c    ' where c = 'c';
delete from k where c = 'a';
select * from child;
create index on t (c) where c is not null;
insert into t values ('a' || repeat(' ', 300) || 'x'), (E'a\t');
select octet_length(c) from t where c = 'a';
select octet_length(c) from t where c >= 'a' order by c;
create table follower (c bpchar references k on update cascade, f bpchar references k (f) on update cascade);
insert into follower values ('c', 'r');
update k set c = 'c  ', f = 's' where c = 'c';
select c, f, 0 from follower;
