-- A collation reaches into PL/pgSQL.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
create function by_clause(x text) returns text language plpgsql as $$ begin return lower(x collate "C"); end $$;
create function by_argument(x text) returns text language plpgsql as $$ begin return lower(x); end $$;
select by_clause('É'), by_argument('É' collate "C");
