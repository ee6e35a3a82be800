-- Payments of customers, with their entries and an audit log.
-- `psql -v n=300000 -f schema.sql`: n payments, 2n entries, 2n audit rows, n/10 customers.
CREATE TABLE customer (id int PRIMARY KEY, email text NOT NULL UNIQUE);
CREATE TABLE payment (id bigserial PRIMARY KEY, customer_id int NOT NULL, status text NOT NULL, amount numeric(12,2), created_at timestamptz NOT NULL, memo text);
CREATE TABLE entry (id bigserial PRIMARY KEY, payment_id bigint NOT NULL, account int NOT NULL, cents int NOT NULL);
CREATE TABLE audit (id bigserial PRIMARY KEY, at timestamptz NOT NULL, customer_id int NOT NULL, action text NOT NULL, detail text);

INSERT INTO customer SELECT g, 'user' || g || '@example.com' FROM generate_series(1, :n / 10) g;
INSERT INTO payment (customer_id, status, amount, created_at, memo)
SELECT 1 + g::bigint * 7919 % (:n / 10), (ARRAY['open', 'paid', 'paid', 'void'])[1 + g % 4], g % 9973 / 7.0, timestamptz '2026-01-01Z' + g::float8 / :n * interval '100 days', md5(g::text) FROM generate_series(1, :n) g;
INSERT INTO entry (payment_id, account, cents) SELECT (g + 1) / 2, g::bigint * 31 % 5000, g % 1000 FROM generate_series(1, 2 * :n) g;
INSERT INTO audit (at, customer_id, action, detail)
SELECT timestamptz '2026-01-01Z' + g::float8 / :n * interval '50 days', 1 + g::bigint * 104729 % (:n / 10), 'action' || g % 9, md5(g::text) FROM generate_series(1, 2 * :n) g;

CREATE INDEX ON payment (customer_id);
CREATE INDEX ON payment (status, created_at);
CREATE INDEX ON entry (payment_id);
CREATE INDEX ON audit (at);
CREATE INDEX ON audit (customer_id, at);
ALTER TABLE payment ADD FOREIGN KEY (customer_id) REFERENCES customer;
ALTER TABLE entry ADD FOREIGN KEY (payment_id) REFERENCES payment ON DELETE CASCADE;
ANALYZE;
