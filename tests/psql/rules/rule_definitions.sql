-- Rules that write rows are shown in their normal form.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
create table t (a int primary key, b text, c numeric(5,2), d int[]);
create table log (a bigint primary key, b varchar(9), c numeric(5,2), d int[]);
create rule r01 as on update to t do instead nothing;
create rule r02 as on insert to t where a > 1 do also insert into log values (new.a, 'x', '1.5', null);
create rule r03 as on insert to t do insert into log as l (b, a) values (default, new.a + 1), (default, 2);
create rule r04 as on update to t where old.a <> new.a do instead update log set b = new.b || b, c = default where a = old.a and c > 1;
create rule r05 as on delete to t do (delete from log where a = old.a; delete from only log l using t u, t v where l.a = u.a; insert into log default values);
create rule r06 as on delete to t do insert into log select a, 'x' from t where a > old.a order by 1 limit 2;
create rule r07 as on insert to t do insert into log values (new.*) on conflict (a) do update set b = excluded.b where log.c > 0;
create rule r08 as on insert to t do insert into log (a) values (new.a) on conflict on constraint log_pkey do nothing;
create rule r09 as on update to t do update log l set (a, b) = (1, 'z'), d[1] = 2 from t u join t v using (a) where exists (select from t where t.a = l.a);
create rule r10 as on update to t do update log set a = case when a > 0 then 1 else 2 end, b = (select max(b) from t);
create rule r11 as on update to t do with w as (select 1 as x) insert into log (a) overriding system value select x from w on conflict do nothing;
create rule r12 as on update to t do update log set (a, b) = (select 1, 'z'::text);
select pg_get_ruledef(oid) from pg_rewrite where ev_class = 't'::regclass order by rulename;
select pg_get_ruledef(oid, true) from pg_rewrite where rulename in ('r02', 'r05', 'r06', 'r07') order by rulename;
-- A definition makes its rule again.
create extension hstore;
create table h (h hstore, d date);
create rule again as on delete to h do (insert into h values ('a=>1', '2020-01-01'); insert into h select 'b=>2', '2020-01-02');
select pg_get_ruledef(oid) as rule from pg_rewrite where rulename = 'again' \gset
drop rule again on h;
:rule
