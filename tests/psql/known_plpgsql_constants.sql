-- PL/pgSQL computes constants and casts like any other statement.
\set VERBOSITY sqlstate
\pset format unaligned
\set VERBOSITY terse
do $$ begin raise notice '% % %', (1, null::int) in ((1, null::int), (2, 2)), 2.0 ^ 10, pg_catalog.lower('É'); end $$;
do $$ declare n int; begin select '1_0'::text into n; end $$;
