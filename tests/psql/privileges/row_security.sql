-- Policies bind every statement, and no condition of a user sees a hidden row.
\pset format unaligned
\pset footer off
\set SHOW_CONTEXT never
create database notes;
\c notes
create role author;
create role ann;
create role auditor bypassrls;
grant create on schema public to author, ann;
set role author;
alter default privileges grant all on tables to public;
create table note (id int primary key, tenant int not null default current_setting('app.tenant')::int, body text, frozen bool default false);
create index on note (tenant);
create table reply (id int primary key, note int references note on delete cascade, twice int generated always as (id * 2) stored);
insert into note values (1, 1, '10', false), (2, 1, '20', true), (3, 2, 'hidden', false);
insert into reply values (1, 1), (2, 3);
create view all_notes as select id, body from note;
create view own_notes with (security_invoker) as select id, body from note;
create view first_notes with (security_barrier) as select id, body from note where tenant + 0 = 1;
create function seen(text) returns bool language plpgsql cost 0.001 as $$ begin raise notice 'saw %', $1; return true; end $$;
create function count_notes() returns bigint language sql as 'select count(*) from note';
alter table note enable row level security;
alter table reply enable row level security;
set role ann;
select count(*) from note;
insert into note values (4, 1);
create policy p on note using (true);
set role author;
create policy by_tenant on note using (tenant = current_setting('app.tenant')::int);
create policy not_frozen on note as restrictive for update to ann using (not frozen);
create policy by_note on reply using (exists (select from note where note.id = reply.note));
create policy by_tenant on note using (true);
create policy wrong on note for insert using (true);
create policy wrong on note using (count(*) > 0);
select * from pg_policies order by 2, 3;
set role ann;
set app.tenant = 1;
select * from note where id = 3;
select id from note where seen(body) order by 1;
select id from note, lateral seen(body) order by 1;
select id from note order by 1 for update;
select count_notes(), row_security_active('note'), (select count(*) from all_notes), (select count(*) from own_notes);
copy note (id) to stdout;
\copy note from /dev/null
prepare q as
  select (select array_agg(id order by id) from note where body::int > 0),
    (select count(*) from (select body::int as n from note) s where n = 10),
    (select count(*) from first_notes where body::int > 0),
    (select count(n.id) from generate_series(1, 3) g left join note n on n.id = g and n.body::int > 0),
    (select count(*) from note full join reply on reply.note = note.id),
    (select count(*) from note join (values ('10')) v (t) on t = body where t::int > 0),
    (select sum((select count(*) from note where id = g and body::int > 0)) from generate_series(1, 3) g);
execute q;
set flaredb.columnar = 'force';
select id from note where body::int > 0 order by 1;
select count(*) from (select body::int as n from note) s where n = 10;
select count(*) from first_notes where body::int > 0;
select g, n.id from generate_series(1, 3) g left join note n on n.id = g and n.body::int > 0 order by 1;
select g, (select count(*) from note where id = g and body::int > 0) from generate_series(1, 3) g order by 1;
select * from reply;
update note set tenant = 2 where body::int > 0;
insert into note select g, g from generate_series(8, 9) g;
reset flaredb.columnar;
-- Writes.
insert into note (id) values (4) returning *;
insert into note values (5, 2);
insert into note values (3, 1);
update note set body = '11' returning id;
update note set frozen = true where id = 1;
update own_notes set body = 'x' where id = 3 returning id;
update all_notes set body = 'still hidden' where id = 3 returning id;
insert into note values (3, 1) on conflict (id) do update set body = 'x';
insert into note values (1, 1) on conflict (id) do update set tenant = 2;
with moved as (update note set tenant = 2 returning id) select count(*) from moved;
merge into note using (values (2)) s (id) on note.id = s.id when matched then update set body = 'x';
merge into note using (values (3)) s (id) on note.id = s.id when matched then delete when not matched then insert values (6, 2);
insert into reply values (3, 3);
insert into reply values (3, 4);
update reply set id = id + 10 returning *;
delete from note where id in (3, 4) returning id;
set row_security = off;
select count(*) from note;
reset row_security;
set role auditor;
select id, body from note order by 1;
-- Partitions, the owner, new names, dependencies.
set role author;
create table event (at int, who name default current_user) partition by list (at);
create table event_1 (who name, at int);
alter table event attach partition event_1 for values in (1);
create table event_2 partition of event default;
alter table event enable row level security, force row level security;
create function is_me(name) returns bool language sql stable as 'select $1 = current_user';
create policy mine on event using (is_me(who)) with check (is_me(who) and at < 5);
insert into event_1 values ('ann', 1);
insert into event values (1);
update event set at = 9;
update event set at = 2 returning *;
alter table note rename tenant to team;
alter table note rename to memo;
alter policy not_frozen on memo rename to thawed;
select policyname, qual from pg_policies order by 1;
alter table memo drop frozen;
drop function is_me;
create policy circle on memo using (id in (select note from reply));
set role ann;
select count(*) from memo;
reset role;
drop policy circle on memo;
alter table memo drop frozen cascade;
set role ann;
select count(*) from reply;
\c postgres
drop database notes;
drop role author, ann, auditor;
