-- Kind set_function_runs_whole of tests/known_failures.txt.
CREATE SEQUENCE s;
CREATE FUNCTION draws() RETURNS SETOF bigint LANGUAGE sql AS $$SELECT nextval('s') FROM generate_series(1, 5)$$;
SELECT draws() LIMIT 1;
SELECT currval('s');
