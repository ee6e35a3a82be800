-- A foreign key holds while one side loses its precision, in either order.
CREATE TABLE p (id numeric(10) PRIMARY KEY);
CREATE TABLE c (p numeric(10) REFERENCES p);
CREATE INDEX ON c (p);
INSERT INTO p VALUES (1), (2), (3);
INSERT INTO c VALUES (1);
ALTER TABLE p ALTER id TYPE numeric;
DELETE FROM p;
DELETE FROM p WHERE id = 1.0;
ALTER TABLE p ALTER id TYPE numeric(10);
ALTER TABLE c ALTER p TYPE numeric;
INSERT INTO c VALUES (2.00);
INSERT INTO c VALUES (2.01);
\set VERBOSITY terse
COPY c FROM STDIN;
3.0
\.
COPY c FROM STDIN;
3.1
\.
DELETE FROM p WHERE id = 2;
DELETE FROM p WHERE id = 3;
DROP TABLE c, p;

-- From text to citext. The child goes first, and is compared as text until the parent follows.
CREATE EXTENSION citext;
CREATE TABLE users (mail text PRIMARY KEY);
CREATE TABLE posts (mail text REFERENCES users ON UPDATE CASCADE ON DELETE CASCADE);
CREATE INDEX ON posts (mail);
INSERT INTO users VALUES ('Ann'), ('bob');
INSERT INTO posts VALUES ('Ann'), ('bob');
ALTER TABLE users ALTER mail TYPE citext;
ALTER TABLE posts ALTER mail TYPE citext;
INSERT INTO posts VALUES ('ann');
UPDATE users SET mail = 'Bob' WHERE mail = 'bob';
ALTER TABLE users ALTER mail TYPE citext;
INSERT INTO posts VALUES ('ann');
DELETE FROM users WHERE mail = 'ANN';
TABLE posts;

-- From timestamp to timestamptz: one side at a time, and both in a block.
SET TimeZone = 'Europe/Berlin';
CREATE TABLE slots (at timestamp PRIMARY KEY);
CREATE TABLE bookings (at timestamp REFERENCES slots ON UPDATE CASCADE);
INSERT INTO slots VALUES ('2024-01-01 10:00'), ('2024-07-01 10:00');
INSERT INTO bookings SELECT at FROM slots;
BEGIN;
ALTER TABLE slots ALTER at TYPE timestamptz;
ALTER TABLE bookings ALTER at TYPE timestamptz;
DELETE FROM slots;
ROLLBACK;
ALTER TABLE bookings ALTER at TYPE timestamptz USING at AT TIME ZONE 'UTC';
ALTER TABLE bookings ALTER at TYPE timestamptz;
INSERT INTO bookings VALUES ('2024-01-01 09:00+00');
INSERT INTO bookings VALUES ('2024-01-01 10:00+00');
UPDATE slots SET at = at + '1 hour' WHERE at = '2024-07-01 10:00';
BEGIN;
SET LOCAL TimeZone = 'UTC';
INSERT INTO bookings VALUES ('2024-01-01 10:00+00');
ROLLBACK;
ALTER TABLE slots ALTER at TYPE timestamptz;
DELETE FROM slots WHERE at = '2024-01-01 10:00';
SELECT * FROM bookings ORDER BY 1;

-- The online move of a key from int to bigint.
CREATE TABLE orders (id serial PRIMARY KEY, replaces int, note text);
CREATE TABLE items (n int PRIMARY KEY, order_id int REFERENCES orders ON DELETE CASCADE);
INSERT INTO orders (note) VALUES ('a'), ('b');
INSERT INTO items VALUES (1, 1), (2, 2);
ALTER TABLE orders ADD new_id bigint;
CREATE FUNCTION copy_id() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN NEW.new_id = NEW.id; RETURN NEW; END$$;
CREATE TRIGGER copy_id BEFORE INSERT OR UPDATE ON orders FOR EACH ROW EXECUTE FUNCTION copy_id();
UPDATE orders SET new_id = id;
CREATE UNIQUE INDEX CONCURRENTLY orders_new_id ON orders (new_id);
ALTER TABLE items ADD CONSTRAINT items_new_fkey FOREIGN KEY (order_id) REFERENCES orders (new_id) ON DELETE CASCADE NOT VALID;
ALTER TABLE items VALIDATE CONSTRAINT items_new_fkey;
ALTER TABLE orders ADD FOREIGN KEY (replaces) REFERENCES orders (new_id);
INSERT INTO orders (replaces, note) VALUES (1, 'c');
BEGIN;
ALTER TABLE items DROP CONSTRAINT items_order_id_fkey;
ALTER TABLE orders DROP CONSTRAINT orders_pkey, ADD CONSTRAINT orders_pkey PRIMARY KEY USING INDEX orders_new_id;
ALTER SEQUENCE orders_id_seq AS bigint OWNED BY orders.new_id;
ALTER TABLE orders ALTER new_id SET DEFAULT nextval('orders_id_seq');
DROP TRIGGER copy_id ON orders;
ALTER TABLE orders DROP id;
ALTER TABLE orders RENAME new_id TO id;
INSERT INTO items VALUES (3, 3);
COMMIT;
ALTER TABLE items ALTER order_id TYPE bigint;
SELECT conname, conindid::regclass, pg_get_constraintdef(oid) FROM pg_constraint
WHERE conrelid IN ('orders'::regclass, 'items'::regclass) AND contype IN ('f', 'p') ORDER BY 1;
ALTER SEQUENCE orders_id_seq RESTART 3000000000;
INSERT INTO orders (note) VALUES ('d');
INSERT INTO items VALUES (4, 3000000000);
INSERT INTO items VALUES (5, 4);
DELETE FROM orders WHERE id = 1;
DELETE FROM orders WHERE id = 2;
SELECT * FROM items ORDER BY 1;
ALTER TABLE orders DROP CONSTRAINT orders_pkey;

-- Large writes and partitions, with two columns that both differ in type.
CREATE TABLE rates (amount numeric, day timestamptz, PRIMARY KEY (amount, day)) PARTITION BY RANGE (amount);
CREATE TABLE low_rates PARTITION OF rates FOR VALUES FROM (MINVALUE) TO (1000);
CREATE TABLE high_rates PARTITION OF rates DEFAULT;
CREATE TABLE fees (amount numeric(8, 2), day date, FOREIGN KEY (amount, day) REFERENCES rates ON DELETE CASCADE)
    PARTITION BY HASH (amount);
CREATE TABLE even_fees PARTITION OF fees FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE odd_fees PARTITION OF fees FOR VALUES WITH (MODULUS 2, REMAINDER 1);
CREATE INDEX ON even_fees (amount, day);
INSERT INTO rates SELECT g * 0.5, date '2024-01-01' + g % 100 FROM generate_series(1, 2500) g;
INSERT INTO fees SELECT g * 0.5, date '2024-01-01' + g % 100 FROM generate_series(1, 2500) g;
\set VERBOSITY sqlstate
INSERT INTO fees SELECT g * 0.5, date '2024-01-01' + g % 100 FROM generate_series(1, 2501) g;
ALTER TABLE rates DETACH PARTITION low_rates;
DELETE FROM rates WHERE amount > 5;
SELECT count(*) FROM fees;

-- The cast of a cascade rounds the new key to the old one, which leaves the child without a parent.
CREATE TABLE sizes (size numeric PRIMARY KEY);
CREATE TABLE shoes (size int REFERENCES sizes ON UPDATE CASCADE);
BEGIN;
INSERT INTO sizes VALUES (7), (8);
INSERT INTO shoes VALUES (7), (8);
UPDATE sizes SET size = size + 10.0;
SELECT * FROM shoes ORDER BY 1;
UPDATE sizes SET size = 17.2 WHERE size = 17;
ROLLBACK;
