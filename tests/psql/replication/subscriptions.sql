-- The statements about subscriptions that need no publisher. tests/compat/subscription.py has the others.
CREATE ROLE subscriptions_user;
CREATE ROLE subscriptions_admin SUPERUSER;
CREATE SUBSCRIPTION s CONNECTION 'dbname=x' PUBLICATION p, q, p WITH (connect = false);
CREATE SUBSCRIPTION s CONNECTION 'dbname=x' PUBLICATION p WITH (connect = false, enabled);
CREATE SUBSCRIPTION s CONNECTION 'dbname=x' PUBLICATION p WITH (slot_name = NONE, enabled = false);
CREATE SUBSCRIPTION s CONNECTION 'dbname=x' PUBLICATION p WITH (connect = false, slot_name = 'Upper');
CREATE SUBSCRIPTION s CONNECTION 'dbname=x' PUBLICATION p WITH (binary, binary = false);
CREATE SUBSCRIPTION s CONNECTION 'dbname=x' PUBLICATION p WITH (origin = other);
BEGIN;
CREATE SUBSCRIPTION s CONNECTION 'dbname=x' PUBLICATION p;
ROLLBACK;
BEGIN;
CREATE SUBSCRIPTION s CONNECTION 'dbname=x' PUBLICATION p WITH (connect = false);
ROLLBACK;
CREATE SUBSCRIPTION s CONNECTION 'dbname=x password=secret' PUBLICATION p WITH (connect = false, disable_on_error);
CREATE SUBSCRIPTION s CONNECTION 'dbname=x' PUBLICATION p WITH (connect = false);
SELECT count(*) FROM pg_replication_origin JOIN pg_subscription s ON roname = 'pg_' || s.oid WHERE subname = 's';
ALTER SUBSCRIPTION s ADD PUBLICATION q, "R" WITH (refresh = false);
ALTER SUBSCRIPTION s ADD PUBLICATION q WITH (refresh = false);
ALTER SUBSCRIPTION s DROP PUBLICATION p WITH (refresh = false);
ALTER SUBSCRIPTION s DROP PUBLICATION q, "R" WITH (refresh = false);
ALTER SUBSCRIPTION s SET PUBLICATION p;
ALTER SUBSCRIPTION s REFRESH PUBLICATION;
ALTER SUBSCRIPTION s SET (synchronous_commit = never);
ALTER SUBSCRIPTION s SET (synchronous_commit = local, streaming, slot_name = other);
ALTER SUBSCRIPTION s SKIP (lsn = '0/0');
ALTER SUBSCRIPTION s SKIP (lsn = '1/2A');
ALTER SUBSCRIPTION s RENAME TO subscriptions_feed;
COMMENT ON SUBSCRIPTION subscriptions_feed IS 'the shop';
ALTER SUBSCRIPTION subscriptions_feed OWNER TO subscriptions_admin;
\dRs+
SELECT obj_description(oid, 'pg_subscription'), pg_describe_object(tableoid, oid, 0), subslotname
    FROM pg_subscription WHERE subname = 'subscriptions_feed';
SELECT subname, pid, received_lsn, apply_error_count, sync_error_count
    FROM pg_stat_subscription JOIN pg_stat_subscription_stats USING (subname) WHERE subname = 'subscriptions_feed';
SELECT pg_stat_reset_subscription_stats(oid) FROM pg_subscription WHERE subname = 'subscriptions_feed';
DROP OWNED BY subscriptions_admin;
DROP ROLE subscriptions_admin;

SET ROLE subscriptions_user;
SELECT subname, subpublications FROM pg_subscription WHERE subname = 'subscriptions_feed';
SELECT subconninfo FROM pg_subscription;
SELECT s FROM pg_subscription s;
SELECT 1 FROM pg_subscription WHERE subconninfo LIKE '%secret%';
COPY pg_subscription TO STDOUT;
CREATE SUBSCRIPTION s CONNECTION 'dbname=x' PUBLICATION p WITH (connect = false);
ALTER SUBSCRIPTION subscriptions_feed ENABLE;
DROP SUBSCRIPTION subscriptions_feed;
SELECT pg_replication_origin_create('mine');
SELECT * FROM pg_show_replication_origin_status();
SELECT * FROM pg_replication_origin_status;
RESET ROLE;

BEGIN;
DROP SUBSCRIPTION subscriptions_feed;
ROLLBACK;
ALTER SUBSCRIPTION subscriptions_feed SET (slot_name = NONE);
ALTER SUBSCRIPTION subscriptions_feed ENABLE;
DROP SUBSCRIPTION subscriptions_feed;
DROP SUBSCRIPTION IF EXISTS subscriptions_feed;
DROP ROLE subscriptions_admin, subscriptions_user;

-- Replication origins.
CREATE TABLE applied (n int PRIMARY KEY);
SELECT pg_replication_origin_create('pg_mine');
SELECT pg_replication_origin_create('subscriptions_origin') = pg_replication_origin_oid('subscriptions_origin');
SELECT pg_replication_origin_oid('subscriptions_origin') > 0, pg_replication_origin_oid('unknown');
SELECT pg_replication_origin_create('subscriptions_origin');
SELECT pg_replication_origin_progress('subscriptions_origin', true), pg_replication_origin_session_is_setup();
SELECT pg_replication_origin_xact_setup('0/10', now());
SELECT pg_replication_origin_session_setup('unknown');
SELECT pg_replication_origin_advance('subscriptions_origin', '0/20');
SELECT pg_replication_origin_session_setup('subscriptions_origin');
SELECT pg_replication_origin_session_setup('subscriptions_origin');
BEGIN;
SELECT pg_replication_origin_xact_setup('0/30', now());
INSERT INTO applied VALUES (1);
ROLLBACK;
SELECT pg_replication_origin_session_reset(), pg_replication_origin_advance('subscriptions_origin', '0/20'), pg_replication_origin_session_setup('subscriptions_origin');
-- A transaction that writes nothing does not advance the origin.
SELECT pg_replication_origin_xact_setup('0/40', now());
SELECT pg_replication_origin_session_progress(true);
INSERT INTO applied VALUES (1);
SELECT pg_replication_origin_session_progress(true);
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT pg_replication_origin_xact_setup('A/50', now());
UPDATE applied SET n = 2;
COMMIT;
BEGIN;
SELECT pg_replication_origin_xact_setup('0/1', now());
DELETE FROM applied;
COMMIT;
SELECT pg_replication_origin_xact_reset(), pg_replication_origin_session_reset();
SELECT remote_lsn FROM pg_replication_origin_status WHERE external_id = 'subscriptions_origin';
SELECT pg_replication_origin_advance('subscriptions_origin', '0/5');
SELECT remote_lsn FROM pg_show_replication_origin_status() WHERE external_id = 'subscriptions_origin';
SELECT pg_replication_origin_drop('subscriptions_origin');
BEGIN;
SELECT pg_replication_origin_create('subscriptions_origin') > 0;
SELECT pg_replication_origin_progress('subscriptions_origin', true);
ROLLBACK;
SELECT pg_replication_origin_drop('subscriptions_origin');
-- The view also needs the privilege for its function.
SET ROLE pg_read_all_data;
SELECT * FROM pg_replication_origin_status;
RESET ROLE;
