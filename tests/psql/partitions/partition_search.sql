-- Routing and pruning search the bounds: lists whose values interleave, several moduli, and branches in either order.
\pset format unaligned
\pset tuples_only on
create table listed (k int) partition by list (k);
create table listed_a partition of listed for values in (9, 1, 5);
create table listed_b partition of listed for values in (2, null, 8);
create table listed_c partition of listed for values in (7, 3);
create table listed_rest partition of listed default;
insert into listed select nullif(k, 0) from generate_series(0, 10) k;
select tableoid::regclass, k from listed order by k;
select n, (select string_agg(tableoid::regclass::text, ',') from listed where k = n) from generate_series(1::bigint, 11) n;
select k from listed where k is null;
select k from listed where k in (8, 4, 1) order by k;
select k from listed where k > 4 and k = any ('{3,5,6,8}') order by k;
select k from listed where k = 5 and k < (select 5);

create table hashed (k int) partition by hash (k);
create table hashed_a partition of hashed for values with (modulus 8, remainder 7);
create table hashed_b partition of hashed for values with (modulus 2, remainder 0);
create table hashed_c partition of hashed for values with (modulus 8, remainder 3);
create table hashed_d partition of hashed for values with (modulus 4, remainder 1);
insert into hashed select generate_series(1, 100);
select tableoid::regclass::text, count(*) from hashed group by 1 order by 1;
select sum((select count(*) from hashed where k = n)) from generate_series(1, 100) n;

create table ranged (k int primary key) partition by range (k);
create table ranged_a partition of ranged for values from (0) to (2);
create table ranged_b partition of ranged for values from (2) to (4);
create table ranged_c partition of ranged for values from (4) to (6);
create table ranged_d partition of ranged for values from (6) to (8);
insert into ranged select generate_series(0, 7);
select k from ranged where k >= 2 and k <= (select 4) order by k;
select k from ranged where k >= 2 and k <= (select 4) order by k desc;
