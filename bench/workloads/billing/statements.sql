-- Short statements, one a line, with the round trips that each section may take. The simulator reads only integer columns.
-- :run counts the runs of a section from 1, so each run has rows of its own. :key is an id that no other run of any section has.
-- Every statement finds or changes rows in each run. So a section that deletes rows comes after the others that use them.
-- name: read by key
-- limit: 2.3, aim: 1.2
SELECT balance FROM account WHERE id = :run;
-- name: read by a unique index
-- limit: 2.3, aim: 1.2
SELECT balance FROM account WHERE number = :run;
-- name: page with one join
-- limit: 2.3, aim: 1.2
SELECT i.total, p.price FROM invoice i JOIN product p ON p.id = i.product_id WHERE i.account_id = :run ORDER BY i.id LIMIT 10;
-- name: two joins from a unique index
-- limit: 2.3, aim: 1.2
SELECT a.balance, p.price FROM account a JOIN invoice i ON i.account_id = a.id JOIN product p ON p.id = i.product_id WHERE a.number = :run;
-- name: INSERT with two foreign keys
-- limit: 3.5, aim: 2.3
INSERT INTO invoice VALUES (:key, :run, :run, 10);
-- name: INSERT with a serial key
-- limit: 4.5, aim: 3.3
INSERT INTO payment (account_id, amount) VALUES (:run, 10) RETURNING id;
-- name: INSERT … SELECT of 50 rows with an identity
-- limit: 4.5, aim: 3.3
INSERT INTO job (due) SELECT price + 100000 FROM product WHERE id <= 50;
-- name: UPDATE by key
-- limit: 3.5, aim: 2.3
UPDATE account SET balance = balance + 1 WHERE id = :run;
-- name: UPDATE by key with a filter
-- limit: 3.5, aim: 2.3
UPDATE account SET balance = balance - 1 WHERE id = :run AND balance >= 1;
-- name: UPDATE by a unique index
-- limit: 3.5, aim: 2.3
UPDATE account SET balance = balance + 1 WHERE number = :run;
-- name: UPDATE by a non-unique index
-- limit: 3.5, aim: 2.3
UPDATE invoice SET total = total + 1 WHERE account_id = :run;
-- name: upsert
-- limit: 3.5, aim: 2.3
INSERT INTO meter VALUES (:run, 1) ON CONFLICT (id) DO UPDATE SET units = meter.units + 1;
-- name: DELETE by key
-- limit: 3.5, aim: 2.3
DELETE FROM meter WHERE id = :run;
-- name: take ten jobs with SKIP LOCKED and delete them
-- limit: 3.5, aim: 2.3
DELETE FROM job WHERE id IN (SELECT id FROM job ORDER BY due LIMIT 10 FOR UPDATE SKIP LOCKED) RETURNING id;
-- name: block with a lock, four INSERTs and an UPDATE
-- limit: 12, aim: 8
BEGIN;
SELECT balance FROM account WHERE number = :run FOR UPDATE;
INSERT INTO invoice VALUES (:key, :run, :run, 10);
INSERT INTO charge VALUES (:key, 1, 1);
INSERT INTO charge VALUES (:key, 2, 2);
INSERT INTO payment (account_id, amount) VALUES (:run, 10) RETURNING id;
UPDATE account SET balance = balance - 10 WHERE id = :run;
COMMIT;
-- name: block of twenty INSERTs with foreign keys
-- limit: 33, aim: 22
BEGIN;
INSERT INTO charge VALUES (:run, 1, 1);
INSERT INTO charge VALUES (:run, 2, 2);
INSERT INTO charge VALUES (:run, 3, 3);
INSERT INTO charge VALUES (:run, 4, 4);
INSERT INTO charge VALUES (:run, 5, 5);
INSERT INTO charge VALUES (:run, 6, 6);
INSERT INTO charge VALUES (:run, 7, 7);
INSERT INTO charge VALUES (:run, 8, 8);
INSERT INTO charge VALUES (:run, 9, 9);
INSERT INTO charge VALUES (:run, 10, 10);
INSERT INTO charge VALUES (:run, 11, 11);
INSERT INTO charge VALUES (:run, 12, 12);
INSERT INTO charge VALUES (:run, 13, 13);
INSERT INTO charge VALUES (:run, 14, 14);
INSERT INTO charge VALUES (:run, 15, 15);
INSERT INTO charge VALUES (:run, 16, 16);
INSERT INTO charge VALUES (:run, 17, 17);
INSERT INTO charge VALUES (:run, 18, 18);
INSERT INTO charge VALUES (:run, 19, 19);
INSERT INTO charge VALUES (:run, 20, 20);
COMMIT;
-- name: UPDATE of a unique key
-- limit: 3.5, aim: 2.3
UPDATE contract SET code = :key WHERE id = :run;
-- name: UPDATE of a foreign key
-- limit: 3.5, aim: 2.3
UPDATE contract SET account_id = :run WHERE id = :run;
-- name: upsert by a unique index with a foreign key
-- limit: 3.5, aim: 2.3
INSERT INTO contract VALUES (:key, :run, :run) ON CONFLICT (code) DO UPDATE SET account_id = excluded.account_id;
-- name: DELETE of a parent that cascades
-- limit: 3.5, aim: 2.3
DELETE FROM contract WHERE id = :run;
-- name: UPDATE … FROM a join
-- limit: 3.5, aim: 2.3
UPDATE invoice i SET total = i.total + p.price FROM account a, product p WHERE a.number = :run AND i.account_id = a.id AND p.id = i.product_id;
-- name: WITH that inserts a parent and its children
-- limit: 3.5, aim: 2.3
WITH parent AS (INSERT INTO contract VALUES (:key, :key, :run) RETURNING id) INSERT INTO seat SELECT id, g FROM parent, generate_series(1, 3) g;
-- name: block of four writes that read first
-- limit: 8.5, aim: 6
BEGIN;
UPDATE contract SET account_id = account_id + 1 WHERE code = :run;
UPDATE invoice i SET total = i.total + p.price FROM account a, product p WHERE a.number = :run AND i.account_id = a.id AND p.id = i.product_id;
WITH parent AS (INSERT INTO contract VALUES (:key, :key, :run) RETURNING id) INSERT INTO seat SELECT id, g FROM parent, generate_series(1, 3) g;
DELETE FROM contract WHERE code = :run;
COMMIT;
-- name: block with a lock, four serial keys, an UPDATE
-- limit: 12, aim: 8
BEGIN;
SELECT balance FROM account WHERE number = :run FOR UPDATE;
INSERT INTO payment (account_id, amount) VALUES (:run, 1) RETURNING id;
INSERT INTO payment (account_id, amount) VALUES (:run, 2) RETURNING id;
INSERT INTO payment (account_id, amount) VALUES (:run, 3) RETURNING id;
INSERT INTO payment (account_id, amount) VALUES (:run, 4) RETURNING id;
UPDATE account SET balance = balance + 10 WHERE id = :run;
COMMIT;
-- name: INSERT with a serial and a deferred foreign key
-- limit: 4.5, aim: 3.3
INSERT INTO refund (account_id) VALUES (:run) RETURNING id;
-- name: block of three reads and an UPDATE
-- limit: 9, aim: 6
BEGIN;
SELECT id, total FROM invoice WHERE account_id = :run;
SELECT id, price FROM product WHERE id >= :run ORDER BY id LIMIT 5;
SELECT i.total FROM account a JOIN invoice i ON i.account_id = a.id WHERE a.number = :run;
UPDATE account SET balance = balance + 10 WHERE id = :run;
COMMIT;
-- name: WITH that draws from two sequences
WITH first AS (INSERT INTO payment (account_id, amount) VALUES (:run, 1) RETURNING account_id) INSERT INTO refund (account_id) SELECT (SELECT account_id FROM first) FROM generate_series(1, 5);
