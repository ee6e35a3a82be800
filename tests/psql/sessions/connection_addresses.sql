-- The addresses of a session's TCP connection, wherever an expression can stand.
SELECT inet_client_addr(), inet_server_addr(), pg_typeof(inet_client_addr()), pg_typeof(inet_server_port());
SELECT inet_server_port() = current_setting('port')::int AS is_the_port;
SELECT (client_addr, client_port) = (inet_client_addr(), inet_client_port()) AS is_the_client
    FROM pg_stat_activity WHERE pid = pg_backend_pid();

CREATE TABLE visits (id int PRIMARY KEY, address inet DEFAULT inet_client_addr(), port int, server inet,
    CHECK (inet_server_port() IS NOT NULL));
INSERT INTO visits (id) VALUES (1);
INSERT INTO visits (id, port) VALUES (2, inet_client_port());
CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql
    AS $$BEGIN NEW.port := inet_client_port(); NEW.server := inet_server_addr(); RETURN NEW; END$$;
CREATE TRIGGER stamp BEFORE INSERT ON visits FOR EACH ROW EXECUTE FUNCTION stamp();
INSERT INTO visits (id) VALUES (3);
INSERT INTO visits (id, address) VALUES (4, '192.0.2.1');
COPY visits (id) FROM STDIN;
5
\.
ALTER TABLE visits ADD COLUMN added inet DEFAULT inet_server_addr();
SELECT id, address, port = inet_client_port() AS has_port, server, added FROM visits ORDER BY id;

CREATE ROLE regress_visitor;
GRANT SELECT ON visits TO regress_visitor;
ALTER TABLE visits ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON visits USING (address = inet_client_addr());
SET ROLE regress_visitor;
SELECT id FROM visits ORDER BY id;
RESET ROLE;
DROP TABLE visits;
DROP ROLE regress_visitor;
