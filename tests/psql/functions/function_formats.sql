-- A function reads and writes values with its own settings.
CREATE FUNCTION shown(f float8, b bytea, t timestamptz, i interval) RETURNS text STABLE LANGUAGE sql
  SET extra_float_digits = -10 SET bytea_output = escape SET timezone = 'Asia/Tokyo' SET datestyle = German SET intervalstyle = iso_8601
  AS $$SELECT concat_ws(' ', f, b, t, i, (SELECT t::date::text))$$;
SELECT shown(f, b, t, i), concat_ws(' ', f, b, t AT TIME ZONE 'UTC', i)
  FROM (VALUES (pi(), 'a'::bytea, '2020-01-01 20:00Z'::timestamptz, '1 day'::interval)) v (f, b, t, i), generate_series(1, 2);
SELECT proconfig FROM pg_proc WHERE proname = 'shown';
CREATE FUNCTION words(t text) RETURNS tsvector SET default_text_search_config = simple LANGUAGE plpgsql AS $$BEGIN RETURN to_tsvector(t); END$$;
SELECT words('the cats');
CREATE FUNCTION changes(f float8, b bytea) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
  SET LOCAL extra_float_digits = -12;
  PERFORM set_config('bytea_output', 'escape', true);
  RETURN f::text || ' ' || b::text;
END$$;
SELECT changes(pi(), 'a');
SELECT pi(), 'a'::bytea;
