-- The query of CREATE TABLE AS reads the variables and the parameters of its function.
do $$ declare n int := 1; begin create temp table of_variable as select n as v; end $$;
select * from of_variable;
do $$ begin execute 'create temp table of_parameter as select $1 as v' using 2; end $$;
select * from of_parameter;
