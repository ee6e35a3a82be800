-- PL/pgSQL computes constants and casts like any other statement.
\set VERBOSITY terse
create view folded as select 'É' ~* 'é' as matches;
do $$ begin raise notice '% %', pg_catalog.lower('É'), (select matches from folded); end $$;
do $$ declare n int; begin select '1_0'::text into n; end $$;
do $$ begin raise notice '%', 2.0 ^ 10; end $$;
