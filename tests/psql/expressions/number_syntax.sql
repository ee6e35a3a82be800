-- Numbers have no underscores and no other bases.
\pset format unaligned
\pset footer off
\set VERBOSITY sqlstate
create type pair as (s text, n int);
create domain count as int;
create table t (id int primary key, a int[], s text);
select '{1_000,0x1F}'::int[];
select '[1,1_0)'::int4range;
select '{[1,0b11)}'::nummultirange;
select '{"(a,0o7)"}'::pair[];
select '1_0'::count;
select '(1_0,1)'::pair, '{0x1}'::text[], '{1,NULL}'::text::int[], '{1.25}'::text::numeric(2,1)[] as t1_0;
select * from json_to_record('{"n": "1_0"}') r (n int);
insert into t values (1, '{0x1}');
copy t (id, a) from stdin;
1	{1_0}
\.
insert into t values (1, null, '{1_0}');
select s::int[] from t;
select 0x1F;
select 1_000;
select id from t where id = 0_1;
insert into t values (1_0);
do $$ declare n int; s text := '1_0'; begin n := s; end $$;
set flaredb.columnar = 'force';
select s::bigint[] from t;
-- Settings of old dumps.
set default_with_oids = false;
set default_with_oids = true;
set array_nulls = on;
select set_config('transform_null_equals', 'no', false), current_setting('default_with_oids');
\set VERBOSITY sqlstate
create function later() returns int language sql as 'select 0x1F';
set check_function_bodies = off;
create function later() returns int language sql as 'select 1_000';
reset check_function_bodies;
select later();
drop function later;
