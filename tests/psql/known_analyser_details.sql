-- Rare inputs of the analyser and of kernels.
\set VERBOSITY sqlstate
\pset format unaligned
select '{infinity}'::interval[];
select cbrt(2::float8);
select a as x, a as y, a + 1 from (values (1), (2)) t (a) where a = 1 group by rollup (y), x order by 1, 2;
