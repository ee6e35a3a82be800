-- Blocks, assignments, conditionals and loops of PL/pgSQL.
\pset format unaligned
\pset tuples_only on
create type pair as (a int, b text);
create domain positive as int check (value > 0);
create function scopes(n int) returns text language plpgsql as $$
<<outside>>
declare n int := n + 1; m constant int not null := n * 10; first alias for $1;
begin
  declare n text := 'inner';
  begin
    return concat_ws(' ', scopes.n, outside.n, n, m, first);
  end;
end outside $$;
select scopes(1);
do $$
declare seen text := ''; part int[]; p pair; a int; b text;
begin
  <<rows>> for i in reverse 9..1 by 2 loop
    for j in 1..3 loop
      continue rows when j = 3;
      exit rows when i < 5;
      seen := seen || i || j || ' ';
    end loop;
  end loop;
  for i in 2147483646..2147483647 loop seen := seen || i || ' '; end loop;
  for i in 1..0 loop end loop;
  raise notice '% %', seen, found;
  foreach part slice 1 in array array[[1, 2], [3, 4]] loop raise notice '%', part; end loop;
  foreach p in array array[(1, 'x'), null]::pair[] loop raise notice '%', p; end loop;
  foreach a, b in array array[(2, 'y')]::pair[] loop raise notice '% %', a, b; end loop;
  <<block>> begin
    while a < 10 loop
      a := a + 1;
      case a when 3, 4 then raise notice 'low'; when 5 then exit block; end case;
    end loop;
  end;
  if a < 5 then null; elsif a = null then null; else raise notice 'else'; end if;
end $$;
do $$ begin case 1 when 2 then null; end case; end $$;
do $$ begin for i in 1..2 by 0 loop end loop; end $$;
do $$ declare x int; begin foreach x in array 1 loop end loop; end $$;
-- Assignments cast by assignment, or else through text.
do $$
declare f boolean := 1; n int := '7'::jsonb; s numeric(4, 1) := 1.25; p pair; ps pair[]; a int[]; j jsonb;
begin
  p := '(1,a)'; p.a := 2.6; ps[2].b := 'z'; a[3] := 3; a[1] := 1; a[5:6] := array[5, 6]; a := a || 7; j['k'][1] := '"v"';
  raise notice '% % % % % % %', f, n, s, p, ps, a, j;
  p := row(4.4, 5);
  raise notice '% % %', p, j['k'][1], (n, null::int) in ((7, null), (8, 1));
end $$;
do $$ declare n positive := 1; begin n := n - 1; end $$;
do $$ declare n int not null := 1; begin n := null; end $$;
do $$ declare s varchar(2); long text := 'abc'; begin s := long; end $$;
do $$ declare p pair := '(1,a)'; begin end $$;
do $$ declare r record; begin r.a := 1; end $$;
do $$ declare p pair; begin p.c := 1; end $$;
do $$ declare n int; begin n := g from generate_series(1, 2) g; end $$;
-- Results.
create function doubled(x anyelement, out once anyelement, out twice anyarray) language plpgsql as $$
declare copy x%type := x; begin once := copy; twice := array[x, copy]; end $$;
select * from doubled(1.5), doubled('a'::text) other;
create function pairs(n int) returns setof pair language plpgsql as $$
begin
  return next (n, 'next'::text);
  return next null;
  return query select g, 'query' from generate_series(1, n) g;
  return query execute 'select $1, $2' using n, found::text;
end $$;
select * from pairs(2);
create function wrong() returns setof pair language plpgsql as $$ begin return query select 1, 2; end $$;
select wrong();
create function endless() returns int language plpgsql as $$ begin end $$;
select endless();
create function fibonacci(n int) returns int language plpgsql as $$
begin return case when n < 2 then n else fibonacci(n - 1) + fibonacci(n - 2) end; end $$;
select fibonacci(12);
-- Integers keep the ranges of their types, and NULL stays NULL.
\set VERBOSITY sqlstate
do $$ declare n int := 2147483647; b bigint; begin b := n + 1; end $$;
do $$ declare n int := 40000; s smallint; begin s := n - 1; end $$;
do $$ declare n int := -2147483648; m int := -1; begin raise notice '%', n % m; n := n / m; end $$;
\set VERBOSITY terse
do $$
declare n int := -7; z int := 0; none int; a int[] := '[2:3]={5,6}'; yes bool := true; t text;
begin
  t := n / 2 * 2::bigint;
  raise notice '% % % % %', t, n % 2, n + none, a[n + 10] + 1, a[1] + 1;
  if z = 0 or 1 / z > 0 then raise notice 'or'; end if;
  if not (n < none) or not yes then raise notice 'never'; elsif yes and n <> z then raise notice 'and'; end if;
end $$;
