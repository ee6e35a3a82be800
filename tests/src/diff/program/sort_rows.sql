-- Rewrites each table of the program in the order of an expression. Tables that are in use, or lack its columns, stay as they are.
CREATE SCHEMA tester;
GRANT USAGE ON SCHEMA tester TO PUBLIC;
CREATE FUNCTION tester.sort_rows(sort_key text) RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET lock_timeout = '1ms' AS $$
DECLARE
  t record;
  unsorted boolean;
BEGIN
  FOR t IN SELECT oid::regclass AS name, relnamespace::regnamespace AS schema FROM pg_class
           WHERE oid >= 16384 AND relkind = 'r' AND NOT pg_is_other_temp_schema(relnamespace) LOOP
    BEGIN
      EXECUTE format('SELECT array_agg(ctid ORDER BY ctid) <> array_agg(ctid ORDER BY %s, id, ctid) FROM ONLY %s', sort_key, t.name)
        INTO unsorted;
      CONTINUE WHEN unsorted IS NOT TRUE;
      EXECUTE format('LOCK TABLE ONLY %s NOWAIT', t.name);
      EXECUTE format('CREATE INDEX sort_rows ON %s ((%s), id)', t.name, sort_key);
      EXECUTE format('CLUSTER %s USING sort_rows', t.name);
      EXECUTE format('DROP INDEX %s.sort_rows', t.schema);
    EXCEPTION WHEN OTHERS THEN
      NULL;
    END;
  END LOOP;
END $$;
