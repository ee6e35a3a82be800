-- A prepared or cached write through views follows each change of privileges, policies, rules and triggers.
\set VERBOSITY sqlstate
\pset format unaligned
\pset footer off
create role cached_writes_owner; create role cached_writes_user; create role cached_writes_other;
grant all on schema public to cached_writes_owner, cached_writes_user, cached_writes_other;
set role cached_writes_owner;
create table t(a int, b text); insert into t values (1,'x'),(2,'y');
create table log(a int); create table acl(a int); insert into acl values (1);
create view v as select * from t; create view v2 as select * from v;
grant all on v2 to cached_writes_user;
set role cached_writes_user;
prepare p as update v2 set b = b returning a;
create function f() returns bigint language plpgsql as $$declare n bigint; begin update v2 set b = b; get diagnostics n = row_count; return n; end$$;
create function g() returns bigint language sql as $$with u as (update v2 set b = b returning 1) select count(*) from u$$;
\set run 'set role cached_writes_user; execute p; select f(); select g(); update v2 set b = b where a > 0 returning a; reset role;'
:run
revoke update on v2 from cached_writes_user;
:run
grant update on v2 to cached_writes_user;
:run
alter view v set (security_invoker);
:run
alter view v reset (security_invoker);
alter view v owner to cached_writes_other;
:run
alter view v owner to cached_writes_owner;
create or replace view v as select * from t where a = 2;
:run
create or replace view v as select * from t;
alter table t enable row level security; alter table t force row level security;
:run
create policy q on t using (a in (select a from acl));
:run
revoke all on acl from cached_writes_owner;
:run
grant all on acl to cached_writes_owner;
alter policy q on t using (a = 2);
:run
alter role cached_writes_owner bypassrls;
:run
create rule r as on update to t do also insert into log values (old.a);
:run
select count(*) from log;
revoke all on log from cached_writes_owner;
:run
alter table t disable rule r;
:run
create rule r as on update to v do instead nothing;
:run
drop rule r on v;
create function tf() returns trigger language plpgsql as $$begin return null; end$$;
create trigger tt instead of update on v for each row execute function tf();
:run
drop owned by cached_writes_owner, cached_writes_user, cached_writes_other cascade; drop role cached_writes_owner, cached_writes_user, cached_writes_other;
