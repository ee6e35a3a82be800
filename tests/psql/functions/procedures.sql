-- Transactions in procedures, cursors of functions, AND CHAIN, ON COMMIT.
create schema called;
set search_path = called;
create table done (n int primary key);
create procedure batches(last int) language plpgsql as $$
begin
  for n in 1..last loop
    insert into done values (n);
    if n % 2 = 1 then commit; else rollback; end if;
  end loop;
end $$;
call batches(5);
select array_agg(n order by n) from done;
-- What was committed stays when the rest fails.
do $$ begin insert into done values (10); commit; insert into done values (11); insert into done values (1); end $$;
select array_agg(n order by n) from done;
do $$ declare began timestamptz := now(); each cursor for select n from done;
begin
  for row in each loop delete from done where n = row.n; commit; end loop;
  call batches(1);
  create table made (n int);
  commit;
  alter table made add m int;
  rollback;
  insert into made select * from done;
  raise notice 'later: %', now() > began;
end $$;
table made;
create function inside() returns void language plpgsql as $$ begin commit; end $$;
\set VERBOSITY terse
select inside();
do $$ begin perform inside(); end $$;
begin; do $$ begin commit; end $$; rollback;
do $$ begin begin commit; exception when division_by_zero then null; end; end $$;
\set VERBOSITY sqlstate
create function broken() returns int language plpgsql as $$ begin if true return 1; end $$;
\set VERBOSITY default

begin isolation level repeatable read, read only;
commit and chain;
select current_setting('transaction_isolation'), current_setting('transaction_read_only');
rollback;
commit and chain;

create function numbers(c refcursor) returns refcursor language plpgsql as $$
begin open c scroll for select n, n::text || '!' as shout from generate_series(1, 5) n; return c; end $$;
create function last_of(c refcursor) returns int language plpgsql as $$ declare r record; begin fetch last from c into r; return r.n; end $$;
begin;
select numbers('one');
fetch 2 from one;
select last_of('one');
fetch backward 2 from one;
move absolute 4 in one;
fetch all from one;
savepoint s;
select numbers('two');
rollback to s;
select numbers('two');
close two;
commit;
fetch one;

create temp table scratch (n int) on commit delete rows;
begin; insert into scratch values (1); select count(*) from scratch; commit;
insert into scratch values (2);
select count(*) from scratch;
begin; create temp table brief on commit drop as select 1 as n; table brief; commit;
select to_regclass('brief');
create function staged() returns bigint language plpgsql as $$
begin create temp table stage (n int) on commit drop; insert into stage values (1), (2); return (select count(*) from stage); end $$;
select staged();
select staged();
create table lasting (n int) on commit drop;

-- RETURN bodies, with the caller's privileges.
create table drawn (id serial, n int, twice int generated always as (n * 2) stored);
create function plus(return int) returns bigint language sql return return + (select count(*) from drawn);
select plus(1);
create role returner;
grant usage on schema called to returner;
set role returner;
do $$ begin perform plus(1); exception when insufficient_privilege then raise notice '%', sqlerrm; end $$;
reset role;
revoke usage on schema called from returner;
drop role returner;
-- Values that a statement has reserved ahead leave no gap.
insert into drawn (n) select unnest(array_fill(1, array[100]));
select max(id), count(distinct id), currval('drawn_id_seq'), (select last_value from drawn_id_seq) from drawn;
do $$ begin for i in 1..40 loop perform nextval('drawn_id_seq'); end loop; perform setval('drawn_id_seq', 500); insert into drawn (n) values (2); end $$;
select max(id), nextval('drawn_id_seq') from drawn;
alter sequence drawn_id_seq maxvalue 540;
do $$ begin for i in 1..38 loop perform nextval('drawn_id_seq'); end loop; end $$;
select last_value from drawn_id_seq;

set client_min_messages = warning;
drop schema called cascade;
