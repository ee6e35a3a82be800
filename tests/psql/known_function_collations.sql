-- A collation reaches into functions.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
create function by_clause(x text) returns text language plpgsql as $$ begin return lower(x collate "C"); end $$;
create function by_argument(x text) returns text language sql as 'select lower(x)';
select by_clause('É'), by_argument('É' collate "C");
create table stored (d text, g text generated always as (lower(d collate "C")) stored, h text default lower('É' collate "C"));
insert into stored values ('É') returning *;
select alias, token, lexemes from ts_debug('É—b');
