-- Quoted literals of composite types: in PL/pgSQL, under ALTER TYPE, and with domains inside.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
create type pair as (a int, b int);
create function assigned(x text) returns text language plpgsql as $$
declare v pair; w pair; begin v := '(1,2)'; if v.a = 1 then w = x; end if; v := row(v.b, w.a); return v; end $$;
select assigned('(3,4)'), assigned(null);
select assigned('(3)');
create table r (a int, b text);
create function fixed() returns trigger language plpgsql as $$ begin new := '(7,"a b")'; return new; end $$;
create trigger fixed before insert on r for each row execute function fixed();
insert into r values (1) returning *;
create type nest as (p pair, t text);
create table t (p pair default '(1,2)' check (p <> '(0,0)'::pair), l pair[] default '{"(3,4)"}', n nest default '("(5,6)",x)');
create view v as select '(7,8)'::pair as p;
create function f(p pair default '(9,10)') returns text language sql return p::text;
alter type pair add attribute c int;
insert into t default values returning *;
select p, f() from v;
alter type pair drop attribute a;
insert into t default values returning *;
select p, f() from v;
-- Domains are checked when the literal is read.
create domain amount as int check (value >= 0);
create type price as (a amount, b int);
prepare p as select '(-1,1)'::price;
create table d (p price default '(-1,1)');
create view w as select '{"(-1,1)"}'::price[];
select '{-1}'::amount[] where false;
create table d (id int, p price default '(1,1)', q price default row(-1, 1));
alter table d alter p set default '(-1,1)';
alter table d add x price default '(-1,1)';
insert into d (id) values (1);
copy d (id) from stdin;
1
\.
-- A later constraint leaves a stored literal readable.
create domain small as int;
create type box1 as (s small);
create function g(b box1 default '(5)') returns int language sql return (b).s;
alter domain small add check (value < 3);
select g('(1)');
-- A cast from text to a row or an array is not computed while planning.
select '(5)'::text::box1 where false;
select '{x}'::text::int[] where false;
select '(5)'::text::box1;
