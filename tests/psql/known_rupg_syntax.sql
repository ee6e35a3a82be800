-- A rule is shown in its normal form, and the keywords of SQL/JSON are ordinary names.
\set VERBOSITY sqlstate
create table t (a int);
create rule r as on update to t do instead nothing;
select pg_get_ruledef(oid) from pg_rewrite where rulename = 'r';
create function json_value(jsonb, text) returns int language sql as 'select 1';
