-- Primary keys and indexes serve ranges and their order for every type.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
set client_min_messages = warning;
set enable_seqscan = off;
set enable_sort = off;
set enable_bitmapscan = off;
reset client_min_messages;
create type level as enum ('low', 'high', 'asap');
alter type level add value 'mid' before 'high';
create type pair as (a int, gone int, b text);
alter type pair drop attribute gone;
create domain amount as numeric(4,1);
create domain id as int;
-- The rows of a query, and whether its plan neither sorts nor reads a whole table.
create function run(query text, out rows text, out by_index bool) language plpgsql as $$
declare line text;
begin
    execute format('select string_agg(q::text, '' '') from (%s) q', query) into rows;
    by_index := true;
    for line in execute 'explain (costs off) ' || query loop
        by_index := by_index and line !~ 'Sort|Seq Scan';
    end loop;
end $$;
create function try(of text, bound text, variadic all_values text[]) returns setof text language plpgsql as $$
declare c text;
begin
    execute format('create table k (p %s primary key, u %1$s unique, i %1$s); create index on k (i desc)', of);
    execute format('insert into k select v::%s, v::%1$s, v::%1$s from unnest($1) v', of) using all_values;
    foreach c in array '{p,u,i}'::text[] loop
        return next concat_ws(' / ',
            run(format('select %s from k where %1$s > %s order by 1 limit 9', c, bound)),
            run(format('select %s from k where %1$s <= %s order by 1 desc limit 9', c, bound)));
    end loop;
    drop table k;
end $$;
select distinct try('level', $$'mid'$$, 'asap', 'high', 'low', 'mid');
select distinct try('pair', $$'(2,b)'::pair$$, '(10,a)', '(2,b)', '(2,aa)', '(-1,z)', '(2,)');
select distinct try('varbit', $$B'01'$$, '1', '01', '010', '001111111', '');
select distinct try('bit(3)', $$B'01'$$, '100', '010', '001');
select distinct try('int[]', $$'{2}'$$, '{10}', '{2,1}', '{2}', '{-1,5,5}', '{}', '{NULL}');
select distinct try('numeric', '1.5', '10', '1.50', '-3', '0.001', 'NaN');
select distinct try('amount', '1.46', '10', '1.5', '-3', '1.4');
select distinct try('id', '-1::bigint', '10', '-1', '-3', '0');
select distinct try('interval', $$'30 days'$$, '1 mon', '31 days', '-1 hour', '100 hours');
select distinct try('cidr', $$'10.0.0.1/8'::inet$$, '10/8', '9.1/16', '10.1/16', '::1');
select distinct try('jsonb', $$'2.0'$$, '10', '2', 'null', '[1]');
select distinct try('int4range', $$'[2,5)'$$, '[2,5)', '[-1,9)', '[2,)', 'empty');
select distinct try('tsvector', $$'b'$$, 'a b', 'b', 'a', 'c');
create table jobs (id int primary key, queue int, level level);
insert into jobs select g, g % 2, (enum_range(null::level))[g % 5] from generate_series(1, 12) g;
create index on jobs (queue, level, id);
create index on jobs (level desc nulls last, id);
select * from run('select level, id from jobs where queue = 1 order by level, id limit 9');
select * from run('select level, id from jobs order by level desc nulls last, id limit 12');
select * from run('select level, id from jobs order by level nulls first, id desc limit 5');
select * from run($$select level, id from jobs where queue = 1 and (level, id) > ('low', 1) order by level, id limit 3$$);
select level, id from jobs where level in ('low', 'asap', 'high') order by level desc nulls last, id limit 5;
select queue, level, id from jobs where queue in (0, 1) and level between 'mid' and 'high' order by 1, 2, 3 limit 9;
select id from jobs where level > 'mid' or id = 1 order by 1;
select min(level), max(level) from jobs;
prepare urgent(level) as select id from jobs where level > $1 order by level desc nulls last, id limit 3;
set plan_cache_mode = force_generic_plan;
execute urgent('mid');
execute urgent(null);
alter type level add value 'now';
insert into jobs values (13, 1, 'now');
execute urgent('mid');
-- Keys with an enum within them are found again after the enum has changed.
create type graded as (level level, n int);
create table nested (g graded primary key, a level[] unique);
insert into nested values ('(high,1)', '{high}'), ('(low,2)', '{low}');
alter type level add value 'none' before 'low';
select * from nested where g = '(high,1)'::graded;
select * from nested where a > '{none}' order by g;
-- An index that calls a user's function.
create function twice(int) returns int language sql immutable as 'select $1 * 2';
create function third(int) returns int language plpgsql immutable as 'begin return $1 / 3; end';
create table f (id int primary key, n int);
insert into f select g, g from generate_series(1, 9) g;
create index on f (twice(n));
create index on f (third(n));
update f set n = 4 where id = 9;
delete from f where id = 3;
select * from run('select sum(id) from f where twice(n) = 8');
select * from run('select sum(id) from f where third(n) = 1');
create or replace function third(int) returns int language plpgsql immutable as 'begin return 7; end';
delete from f;
select count(*) from f where third(n) = 1;
