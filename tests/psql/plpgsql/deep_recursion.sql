-- Every build lets a function recurse about as deeply as PostgreSQL does.
CREATE FUNCTION depth(n int) RETURNS int LANGUAGE plpgsql AS $$
BEGIN
    IF n = 0 THEN RETURN 0; END IF;
    RETURN 1 + depth(n - 1);
END$$;
SELECT depth(600);
\set VERBOSITY sqlstate
SELECT depth(1000000);
