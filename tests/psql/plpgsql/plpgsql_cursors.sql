-- Loops over rows, cursors and large results in PL/pgSQL.
\pset format unaligned
\pset tuples_only on
create table t (id int primary key, n int);
insert into t select g, g from generate_series(1, 2000) g;
-- A loop does not compute the rows behind its last batch, and does not see its own writes.
create function first_of_many() returns bigint language plpgsql as $$
declare r record;
begin
  for r in select generate_series(1, 10000000000) as g loop exit when r.g = 2000; end loop;
  return r.g;
end $$;
select first_of_many();
do $$
declare r t; total int := 0;
begin
  for r in select * from t order by id loop
    total := total + r.n;
    if r.id % 500 = 1 then update t set n = 0 where id = r.id + 499; end if;
  end loop;
  raise notice '% % %', total, r, found;
  for r in select * from t where false loop end loop;
  raise notice '% %', r, found;
  for r in delete from t where id > 1998 returning * loop total := 0; end loop;
  raise notice '%', total;
end $$;
select count(*) from pg_cursors;
do $$ declare r record; begin for r in update t set n = 1 loop end loop; end $$;
\set VERBOSITY sqlstate
do $$ declare r record; begin for r in select * from t loop drop table t; end loop; end $$;
\set VERBOSITY default
-- A loop outlives its transaction.
create table done (id int);
do $$
declare r record;
begin
  for r in select id from t where id <= 30 order by id loop
    insert into done values (r.id);
    if r.id % 10 = 0 then commit; else rollback; end if;
  end loop;
end $$;
select * from done order by id;
do $$ declare r record; begin for r in delete from done returning * loop commit; end loop; end $$;
do $$ begin begin commit; exception when division_by_zero then null; end; end $$;
-- Cursors.
do $$
declare
  between_ids scroll cursor (low int, high int) for select id from t where id between low and high order by id;
  other refcursor; x int; count int;
begin
  open between_ids(high := 7, low := 3);
  fetch last from between_ids into x; raise notice '%', x;
  fetch relative -2 from between_ids into x; raise notice '%', x;
  move forward all in between_ids; get diagnostics count = row_count;
  fetch between_ids into x; raise notice '% % %', count, x, found;
  close between_ids;
  for r in between_ids(1, 2) loop raise notice '%', r; end loop;
  open other for execute 'select $1 + 1' using 4;
  fetch other into x; raise notice '%', x;
  close other;
  fetch other into x;
exception when invalid_cursor_name then raise notice 'closed';
end $$;
create function opened(c refcursor) returns refcursor language plpgsql as $$
declare low int := 1996; begin open c for select id from t where id > low order by id; return c; end $$;
begin;
select opened('rest');
fetch all from rest;
select opened('rest');
rollback;
-- A set larger than the part that is kept in memory.
create function many(n int) returns table (id int, filler text) language plpgsql as $$
begin
  return query select g, repeat('x', 100) from generate_series(1, n) g;
  id := 0; return next;
end $$;
select count(*), sum(id), count(filler), bool_and(id = place % 20001) from many(20000) with ordinality m (id, filler, place);
-- A bound cursor has no name until it is opened, so two of the same name can be open.
do $$
declare c cursor (low int, high int) for select generate_series(low, high) as n; total int := 0;
begin
  raise notice '%', c is null;
  for a in c(high => 3, low := 1) loop
    declare c cursor for values (10), (20);
    begin for b in c loop total := total + a.n * b.column1; end loop; end;
  end loop;
  raise notice '% %', total, c is null;
end $$;
-- Arrays of %TYPE and %ROWTYPE, and the oid of the running function.
create table labels (id int, name varchar(3));
insert into labels values (1, 'one');
do $$
declare
  n int; numbers n%type[] := '{1,2}'; same numbers%type[3][] := '{3}';
  names labels.name%type array := '{a}'; whole labels%rowtype[];
begin
  whole := array(select l from labels l);
  raise notice '% % % %', numbers, same, names, whole;
  names := array['long'];
exception when string_data_right_truncation then raise notice 'too long';
end $$;
create function own_oid() returns oid language plpgsql as $$
declare found_oid oid; begin get diagnostics found_oid = pg_routine_oid; return found_oid; end $$;
select own_oid() = oid as is_same from pg_proc where proname = 'own_oid';
do $$ declare found_oid oid; begin get diagnostics found_oid = pg_routine_oid; raise notice '%', found_oid; end $$;
