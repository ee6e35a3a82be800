-- Variables and parameters in CREATE TABLE AS, in VALUES and in EXECUTE of a prepared statement; constants in PL/pgSQL.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
do $$ declare n int := 1; begin create temp table of_variable as select n as v; end $$;
do $$ begin execute 'create temp table of_parameter as select $1 as v, $2' using 2, 'it''s'; end $$;
select * from of_variable, of_parameter;
create table t (a int, b text);
insert into t values (1, 'x'), (2, 'y'), (3, 'z');
create function snapshot(low int, whole t) returns text language plpgsql as $$
declare r record; tag varchar(3) := 'a\b'; nothing date; list int[] := '{5,6}'; n int := 9; count bigint;
begin
  select 1.50 as price into r;
  create table s1 as select -a as n, tag, nothing, r.price, list[2], whole.b, a + n as sum
    from t where a >= $1 group by a, a + n order by n limit low - 1 with data;
  get diagnostics count = row_count;
  create table s2 as select whole.*;
  create table s3 as with gone as (delete from t where a = low returning *) select *, snapshot.low from gone;
  return count || ' ' || found;
end $$;
select snapshot(2, '(8,w)');
select * from s1, s2, s3;
select attname, format_type(atttypid, atttypmod) from pg_attribute where attrelid = 's1'::regclass and attnum > 0 order by attnum;
do $$ declare a int; begin create table ambiguous as select a from t; end $$;
do $$ begin execute 'create table missing as select $1'; end $$;
create function in_sql(a int, n int, r t) returns void language sql as 'create table s4 as select a, n, $1 as first, r.b from t';
select in_sql(7, 8, '(1,q)');
select * from s4 order by a;
-- A parameter's fields in VALUES.
create table log (id int default 0, a int, b text);
create function logged(r t) returns void language plpgsql as $$
begin
  insert into log values (default, $1.*), (1, ($1).*);
  execute 'insert into log values (default, $2.*), ($1, $2.*)' using 2, r;
end $$;
select logged('(4,d)');
select * from log order by id;
\set VERBOSITY terse
prepare one as select 1;
prepare above (int) as select a, $1 from t where a > $1 order by a;
do $$ declare c refcursor; r record; begin
  open c for execute 'execute one'; fetch c into r; raise notice '%', r;
  for r in execute 'execute above (1 - 1)' loop raise notice '%', to_json(r); end loop;
  execute 'execute above (1.4)' into r; raise notice '%', r;
end $$;
do $$ begin execute 'execute above'; end $$;
do $$ begin execute 'execute missing'; end $$;
do $$ declare n int := 1; begin
  raise notice '% % %', (1, null::int) in ((1, null::int), (2, 2)), 2.0 ^ (n + 9), lower('É');
  raise notice '% % %', power(2.0, 10), to_tsvector('simple', 'É'), jsonb_path_exists('"é"', '$ ? (@ like_regex "\\w")');
  if row(n, 'a') not in ((2, 'a'), (1, 'b')) then raise notice '% % %', 2 ^ n, round(1.25, n), extract(day from interval '2 days'); end if;
end $$;
do $$ declare n int := 1; begin create table letters as select N'x' as x, n; end $$;
table letters;
