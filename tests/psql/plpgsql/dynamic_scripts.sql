-- EXECUTE of PL/pgSQL runs each statement of its text. The last statement gives the result.
create schema scripts;
set search_path = scripts;
do $$ begin execute 'create table z (a int); grant select on z to public'; end $$;
select has_table_privilege('public', 'z', 'select');
do $$ begin execute 'insert into z values (1); insert into z values (2); -- end'; end $$;
select * from z order by a;
create function filled() returns bigint language plpgsql as $$
declare total bigint;
begin
  execute 'create sequence s; create temp table y (a int default nextval(''s''), b text);
           insert into y (b) values ('';''), (''x''); select sum(a) + $1 from y;' into total using 10;
  return total;
end $$;
select filled();
\set VERBOSITY sqlstate
do $$ begin execute 'delete from z; select 1 / 0; select 1'; end $$;
do $$ begin execute 'delete from z; commit; select 1'; end $$;
do $$ declare r record; begin for r in execute 'delete from z; select 1' loop end loop; end $$;
select count(*) from z;
set client_min_messages = warning;
drop schema scripts cascade;
