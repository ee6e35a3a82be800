-- JSON fills a domain over a composite type, and the result is checked.
CREATE TYPE span AS (low int, high int);
CREATE DOMAIN rising AS span CHECK ((VALUE).low <= (VALUE).high);
SELECT json_populate_record(NULL::rising, '{"low": 1, "high": 2}');
SELECT jsonb_populate_recordset(ROW(3, 4)::rising, '[{"low": 2}, {"high": 9}]');
SELECT jsonb_populate_record(ROW(3, 4)::rising, '{"low": 5}');
