-- What names and whole rows mean across joins, WITH queries and rules.
\pset format unaligned
\pset footer off
\pset null NULL
create table t (a int primary key, b text);
insert into t values (1, 'x'), (2, 'y');
-- The whole row of a join is NULL where an outer join finds no match for it.
select t.a, j, to_json(j) from t left join (t x join t y (a, c) using (a)) j on j.a = t.a + 1 order by 1;
-- A nested set operation compares in its own types.
(select 1 except select 2) union all (select distinct a from t order by 1 desc limit 1) union all select 1.5 order by 1;
select * from t, lateral ((select t.a except select 2) union all select t.a + 0.5) s (c) order by a, c;
-- A chain of WITH queries that each read the one before twice.
select 'with w0 as (select 1 as a)'
    || string_agg(format(', w%s as (select x.a + y.a as a from w%s x, w%2$s y)', n, n - 1), '' order by n)
    || ' select * from w24'
from generate_series(1, 24) n \gexec
-- A rule's WITH query does not capture a reference of the statement that fires the rule.
create table log (s text);
create table entry (s text);
create rule logged as on insert to entry do instead
    insert into log values ((with w as (select 'inner ' as k) select k || new.s from w));
with w as (select 'outer' as k) insert into entry values ((select k from w));
table log;
-- The arguments of EXECUTE are expressions without aggregates or subqueries.
prepare p (int) as select $1 as value;
execute p(length('abc'));
execute p(sum(1));
execute p((select 1));
execute p(true);
