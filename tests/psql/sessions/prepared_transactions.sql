-- PREPARE TRANSACTION within one session. tests/schedules has the locks.
\set VERBOSITY sqlstate
\set QUIET off
CREATE TABLE t (k int PRIMARY KEY, v text UNIQUE DEFERRABLE INITIALLY DEFERRED);
BEGIN;
INSERT INTO t VALUES (1, 'kept');
SAVEPOINT s;
INSERT INTO t VALUES (2, 'undone');
ROLLBACK TO s;
SET application_name = 'stays';
SELECT pg_current_xact_id() AS xid \gset
PREPARE TRANSACTION 'xa_first';
SHOW application_name;
TABLE t;
SELECT gid, owner = current_user AS mine, database = current_database() AS here, prepared <= now() AS past,
    transaction = :'xid'::xid8::xid AS same_id FROM pg_prepared_xacts;
SELECT pg_xact_status(:'xid');
SELECT mode, granted FROM pg_locks WHERE pid IS NULL AND relation = 't'::regclass
    AND database = (SELECT oid FROM pg_database WHERE datname = current_database());
SELECT gid, mode FROM pg_locks JOIN pg_prepared_xacts ON transactionid = transaction;

-- The identifier is taken, and only a statement of its own finishes the transaction.
BEGIN;
INSERT INTO t VALUES (3, 'second');
PREPARE TRANSACTION 'xa_first';
BEGIN;
COMMIT PREPARED 'xa_first';
ROLLBACK;
SELECT 1 \; COMMIT PREPARED 'xa_first';
DO $$ BEGIN EXECUTE 'COMMIT PREPARED ''xa_first'''; END $$;
CREATE FUNCTION prepares() RETURNS void LANGUAGE sql AS $$ PREPARE TRANSACTION 'xa_none' $$;
CREATE FUNCTION commits() RETURNS void LANGUAGE sql AS $$ COMMIT $$;
SELECT prepares();
SELECT commits();
CREATE ROLE xa_stranger;
SET ROLE xa_stranger;
COMMIT PREPARED 'xa_first';
BEGIN;
PREPARE TRANSACTION 'xa_own';
ROLLBACK PREPARED 'xa_own';
RESET ROLE;
DROP ROLE xa_stranger;
COMMIT PREPARED 'xa_first';
COMMIT PREPARED 'xa_first';
ROLLBACK PREPARED 'xa_first';
SELECT pg_xact_status(:'xid');
TABLE t;

-- Nothing is prepared outside a block, in a failed one, or with a violated constraint.
PREPARE TRANSACTION 'xa_none';
BEGIN;
SELECT 1 / 0;
PREPARE TRANSACTION 'xa_none';
BEGIN;
INSERT INTO t VALUES (4, 'kept');
PREPARE TRANSACTION 'xa_none';
BEGIN;
NOTIFY channel;
PREPARE TRANSACTION 'xa_none';
BEGIN;
DECLARE c CURSOR WITH HOLD FOR SELECT 1;
PREPARE TRANSACTION 'xa_none';
CREATE TEMP TABLE scratch (n int);
BEGIN;
INSERT INTO scratch VALUES (1);
PREPARE TRANSACTION 'xa_none';
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT pg_export_snapshot() IS NOT NULL AS is_exported;
PREPARE TRANSACTION 'xa_none';
SELECT repeat('x', 200) AS long \gset
BEGIN;
PREPARE TRANSACTION :'long';
SELECT count(*) FROM pg_prepared_xacts;

-- Many rows, and an empty identifier.
BEGIN;
INSERT INTO t SELECT n, n FROM generate_series(10, 3009) n;
DELETE FROM t WHERE k = 1;
PREPARE TRANSACTION '';
SELECT count(*) FROM t;
COMMIT PREPARED '';
SELECT count(*), min(k) FROM t;
BEGIN READ ONLY;
SELECT count(*) FROM t;
PREPARE TRANSACTION 'xa_reader';
COMMIT PREPARED 'xa_reader';
BEGIN;
UPDATE t SET v = v || '!';
PREPARE TRANSACTION 'xa_undone';
ROLLBACK PREPARED 'xa_undone';
SELECT count(*) FROM t WHERE v LIKE '%!';
