-- `row.*` stands for the row's fields in VALUES, in ROW() and in select lists.
\pset format unaligned
\pset footer off
create table s (a text, "B" text);
create table n (x int, gone int, y date);
alter table n drop gone;
create table log (a text, b text, c text default 'none');
create table audit (id serial, op text, a text, b text);
create function keep() returns trigger language plpgsql as $$ declare r record; begin
  insert into log values (NEW.*);
  if tg_op = 'UPDATE' then r := old; else r := new; end if;
  insert into log values (r.*, 'record');
  insert into log select r.*, row(r.*)::text;
  insert into audit values (default, tg_op, new.*), (default, 'old', (old).*);
  execute format('insert into %I values ($1.*, ''dynamic'')', 'log') using new;
  return new;
end $$;
create trigger k after insert or update on s for each row execute function keep();
create trigger k after insert on n for each row execute function keep();
insert into s values ('x', 'y');
update s set a = 'z';
insert into n values (1, '2020-01-02');
select * from log order by 1, 3;
select * from audit order by id;
truncate log;
select v.* from s, lateral (values (s.*, 1), ('p', 'q', 2)) v;
select v.* from (select *, 3 as k from n) q, lateral (values ((q).*)) v;
values ((row('p', 'q')::s).*);
select row(s.*), row(s.*, 1), (s.*) is null, to_json(s.*), row(s.*) = ('z', 'y'), (a, 'y') in (values (s.*)) from s;
merge into log using s on false when not matched then insert values (s.*, 'merge');
insert into log values ((select s from s).*, default);
create function by_name(r s) returns text language sql as $$ insert into log values (r.*, 'name'); select row(r.*, 1)::text $$;
create function by_number(s) returns void language sql as $$ insert into log values ($1.*, 'number') $$;
create function atomic_body(r s) returns void begin atomic insert into log values ((r).*, 'atomic'); end;
select by_name(s), atomic_body(s) from s;
select by_number(s) from s;
do $$ declare typed s%rowtype; begin
  select * into typed from s;
  insert into log values (typed.*, 'rowtype'), (typed.*, default);
end $$;
create table ruled (a int, b int);
create rule copied as on insert to ruled do also insert into log values (new.*, 'rule');
insert into ruled values (1, 2);
select * from log order by 3, 1;
create view pairs as select v.* from s, lateral (values (s.*)) v;
table pairs;
select from s, lateral (values (1), (s.*)) v;
set flaredb.columnar = 'force';
table pairs;
