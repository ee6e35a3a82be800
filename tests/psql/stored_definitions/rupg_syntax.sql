-- A rule is shown in its normal form, and the keywords of SQL/JSON are ordinary names.
\set VERBOSITY sqlstate
create table t (a int);
create rule r as on update to t do instead nothing;
select pg_get_ruledef(oid) from pg_rewrite where rulename = 'r';
create function json_value(jsonb, text) returns int language sql as 'select 1';
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
select json_value('{}', 'a'), JSON_VALUE ('1', 'b') + 1;
create function json_table(int) returns setof int language sql as 'select json_value(null, null) + $1';
create function json_query(system_user int) returns int language plpgsql as $$ begin return (select max(x) from json_table(system_user) x); end $$;
create table system_user (system_user int default json_query(1) check (system_user > json_value('1', '')));
create view v as select system_user, json_query(system_user) from system_user;
insert into system_user default values;
create table copied as select * from v where json_query(1) = 2;
copy (select system_user, json_query from copied) to stdout (format csv);
select json_exists('1', '$');
\set VERBOSITY terse
select json_query(1), missing;
drop function json_query(int) cascade;
