-- Migrations, imports and clean-ups. Each runs once, in this order.
-- name: CREATE TABLE AS
CREATE TABLE archive AS SELECT * FROM payment;
-- name: CREATE INDEX
CREATE INDEX ON entry (account);
-- name: ADD CHECK
ALTER TABLE entry ADD CHECK (cents >= 0);
-- name: ALTER COLUMN TYPE
ALTER TABLE entry ALTER cents TYPE numeric(12,2);
-- name: DELETE by a time range
DELETE FROM audit WHERE at < '2026-01-26Z';
-- name: INSERT ... SELECT with a serial key
INSERT INTO audit (at, customer_id, action, detail) SELECT created_at + interval '100 days', customer_id, status, memo FROM payment;
-- name: UPDATE of a column without an index
UPDATE payment SET memo = upper(memo) WHERE id % 2 = 0;
-- name: UPDATE of an indexed column in a block
BEGIN; UPDATE payment SET status = 'settled' WHERE status = 'paid'; COMMIT;
-- name: DELETE with a cascade
DELETE FROM payment WHERE created_at < '2026-01-21Z';
-- name: COPY into a table with rows
COPY payment (customer_id, status, amount, created_at, memo) FROM STDIN;
-- name: ADD FOREIGN KEY
ALTER TABLE audit ADD FOREIGN KEY (customer_id) REFERENCES customer;
