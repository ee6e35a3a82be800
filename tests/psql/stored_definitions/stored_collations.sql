-- A collation reaches into functions in SQL and stored definitions.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
create function by_argument(x text) returns text language sql as 'select lower(x)';
select by_argument('É'), by_argument('É' collate "C");
create table stored (d text, g text generated always as (lower(d collate "C")) stored, h text default lower('É' collate "C"));
insert into stored values ('É') returning *;
select alias, token, lexemes from ts_debug('É—b');
create function not_inlined(x text, y text default 'Ä') returns text language sql as $$ select 1; select by_argument(y) || lower('Ö') $$;
create function listed(x anyelement) returns setof record language sql as 'select 1, lower(x)';
create function each_of(x text) returns setof text language sql stable as 'select lower(x)';
create function standard(x text) returns text return lower(x);
create table c (x text collate "C");
insert into c values ('É');
select not_inlined(x), not_inlined('a'), not_inlined(y => x, x => ''), standard(x), each_of(x) from c;
select l.*, e from c, listed(x) l(a int, b text), each_of(x) e;
create domain by_clause as text check (lower(value collate "C") = value);
create domain by_type as text collate "C" check (value !~ '\w');
select 'É'::by_clause;
select 'É'::by_type;
select 'E'::by_clause;
create table log (x text);
create rule r as on insert to c where lower(new.x collate "C") = 'Ä' do instead insert into log values (lower('Ü' collate "C") || lower('Ü') || new.x);
insert into c values (lower('Ä' collate "C"));
select * from log, c;
create function skip() returns trigger language plpgsql as $$ begin return null; end $$;
create trigger skip before insert on stored for each row when (lower(new.d collate "C") = 'Ö') execute function skip();
insert into stored values ('Ö') returning d;
create trigger skip before update on c for each row when (lower(new.x) = 'Ö') execute function skip();
update c set x = 'Ö' returning x;
explain (costs off) select from c where not_inlined(x) = lower(x);
begin;
create role collations_reader;
grant select on stored to collations_reader;
alter table stored enable row level security;
create policy p on stored using (lower(d collate "C") = 'É');
set role collations_reader;
select d from stored;
rollback;
-- A literal with a COLLATE clause takes its type from the other operand, also in the text of a check or an index.
create table padded (c char(3) constraint lowest check (c >= 'a' collate "C"));
create index padded_late on padded (c) where c > 'm' collate "C";
select pg_get_constraintdef(oid) from pg_constraint where conrelid = 'padded'::regclass;
select pg_get_expr(indpred, indrelid) from pg_index where indexrelid = 'padded_late'::regclass;
drop table padded;
