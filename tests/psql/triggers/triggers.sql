-- Triggers of views, of TRUNCATE and of constraints; transition tables; switching triggers off.
create schema fired;
set search_path = fired;
create table stock (id int primary key, name text, amount int, worth int generated always as (amount * 10) stored);
create function tell() returns trigger language plpgsql as $$
begin
  raise notice '% % % % depth %', tg_name, tg_when, tg_op, tg_level, pg_trigger_depth();
  return case when tg_level = 'ROW' then coalesce(new, old) end;
end $$;

-- A generated column follows what a BEFORE trigger makes of the row.
create function doubled() returns trigger language plpgsql as $$ begin new.amount := new.amount * 2; return new; end $$;
create trigger doubled before insert or update on stock for each row execute function doubled();
insert into stock values (1, 'pen', 1), (2, 'ink', 2) returning *;
update stock set amount = 5 where id = 1 returning *;
insert into stock values (2, 'ink', 3) on conflict (id) do update set amount = excluded.amount returning *;
drop trigger doubled on stock;

-- INSTEAD OF comes before the view's own way to be updated.
create view shelf as select id, name from stock;
create function shelve() returns trigger language plpgsql as $$
begin
  if tg_op = 'DELETE' then
    update stock set amount = 0 where id = old.id;
    return old;
  elsif new.name is null then
    return null;
  end if;
  new.name := upper(new.name);
  insert into stock values (new.id, new.name, 1) on conflict (id) do update set name = new.name;
  return new;
end $$;
create trigger shelve instead of insert or update or delete on shelf for each row execute function shelve();
create trigger around after insert or delete on shelf execute function tell();
\set QUIET off
insert into shelf values (3, 'nib'), (4, null) returning *;
update shelf set name = name || suffix from (values ('s')) v (suffix) where id = 1 returning shelf.*, suffix;
with gone as (delete from shelf where id = 2 returning name) select * from gone;
\set QUIET on
select * from stock order by id;
select relhastriggers from pg_class where oid = 'shelf'::regclass;
begin read only;
\set VERBOSITY sqlstate
delete from shelf;
\set VERBOSITY default
rollback;

-- Transition tables. Other functions do not see them.
create table journal (entry text);
create table after_rows (id int);
create view plain as select count(*) from after_rows;
create function counted() returns bigint language plpgsql as $$ begin return (select count(*) from after_rows); end $$;
create function note() returns trigger language plpgsql as $$
begin
  insert into journal select format('%s: %s to %s', o.id, o.amount, n.amount) from before_rows o join after_rows n using (id);
  raise notice '% rows; the table has %', (select count(*) from after_rows), counted();
  return null;
end $$;
create trigger note after update on stock referencing old table as before_rows new table as after_rows execute function note();
update stock set amount = amount + 1 where id < 3;
insert into stock values (3, '', 7), (9, '', 9) on conflict (id) do update set amount = excluded.amount;
select * from journal order by 1;
drop trigger note on stock;
create table bins (id int, amount int) partition by range (amount);
create table low partition of bins for values from (0) to (10);
create table high (amount int, id int);
alter table bins attach partition high for values from (10) to (99);
create trigger note after update on bins referencing old table as before_rows new table as after_rows execute function note();
insert into bins values (1, 5), (2, 20);
update bins set amount = amount + 10;
select * from journal order by 1;

-- TRUNCATE.
create function keep() returns trigger language plpgsql as $$
begin raise notice '% with % rows', tg_when, (select count(*) from journal); insert into after_rows values (1); return null; end $$;
create trigger first before truncate on journal execute function keep();
create trigger last after truncate on journal execute function keep();
truncate journal;
table plain;

-- A deferred constraint trigger sees the transaction's last state.
create table posting (entry int, amount int);
create function balanced() returns trigger language plpgsql as $$
begin
  if (select sum(amount) from posting where entry = new.entry) <> 0 then raise 'entry % does not balance', new.entry; end if;
  return null;
end $$;
create constraint trigger balanced after insert on posting deferrable initially deferred for each row execute function balanced();
begin; insert into posting values (1, 5); insert into posting values (1, -5); commit;
insert into posting values (2, 5);
begin; insert into posting values (3, 5); set constraints balanced immediate; rollback;
begin; savepoint s; insert into posting values (4, 5); rollback to s; commit;
begin; insert into posting values (5, 5); savepoint s; insert into posting values (5, -5); set constraints all immediate; rollback to s; commit;
begin; insert into posting values (6, 0); alter table posting drop amount; rollback;
select * from posting order by 1, 2;

-- A BEFORE trigger must not change a row that its statement is about to change.
create function meddle() returns trigger language plpgsql as $$
begin if pg_trigger_depth() = 1 then update stock set amount = 99 where id = old.id; end if; return new; end $$;
create trigger meddle before update on stock for each row execute function meddle();
update stock set name = 'lost' where id = 1;
drop trigger meddle on stock;

-- Switches.
create table line (stock int references stock on delete cascade);
create trigger usual after insert on line for each row execute function tell();
create trigger ever after insert on line for each row execute function tell();
create trigger copied after insert on line for each row execute function tell();
alter table line enable always trigger ever, enable replica trigger copied;
alter table line rename to lines;
insert into lines values (1);
set session_replication_role = replica;
insert into lines values (77);
reset session_replication_role;
alter table lines disable trigger all;
insert into lines values (78);
alter table lines enable trigger all;
insert into lines values (79);
create role loader;
set role loader;
set session_replication_role = replica;
reset role;
drop role loader;

-- The action of a foreign key runs as the owner of the child table.
create role tenant;
grant usage on schema fired to tenant;
create table house (id int primary key);
create table room (house int references house on delete cascade);
alter table room owner to tenant;
create function whose() returns trigger language plpgsql as $$ begin raise notice 'as %', current_user; return old; end $$;
create trigger whose before delete on room for each row execute function whose();
insert into house values (1);
insert into room values (1);
delete from house;
select current_user;
drop owned by tenant;
drop role tenant;

-- Built-in trigger functions.
create table page (title text, body text, words tsvector);
create trigger words before insert or update on page for each row execute function tsvector_update_trigger(words, 'pg_catalog.english', title, body);
create trigger z_same before update on page for each row execute function suppress_redundant_updates_trigger();
insert into page values ('Running dogs', 'the dog runs'), ('Cats', null) returning words;
update page set title = 'Cats' returning words;

set client_min_messages = warning;
drop schema fired cascade;
