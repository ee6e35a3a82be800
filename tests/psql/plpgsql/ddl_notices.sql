-- The level that counts for a notice of DDL is that of the function which runs it.
CREATE FUNCTION loud() RETURNS int LANGUAGE plpgsql AS $$
BEGIN
  DROP TABLE IF EXISTS missing;
  RETURN 1;
END$$;
CREATE FUNCTION quiet() RETURNS int LANGUAGE sql SET client_min_messages = warning AS 'SELECT loud()';
SELECT loud();
SELECT quiet();
-- The same holds while an event trigger watches.
CREATE FUNCTION watch() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
CREATE EVENT TRIGGER watch ON ddl_command_end EXECUTE FUNCTION watch();
SELECT loud();
SELECT quiet();
