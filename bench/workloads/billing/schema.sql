-- A small billing service with n rows a table, for `./dev bench zones` and tests/sim/tests/it/round_trips.rs. One statement a line.
CREATE TABLE account (id bigint PRIMARY KEY, number bigint NOT NULL UNIQUE, balance bigint NOT NULL);
CREATE TABLE product (id bigint PRIMARY KEY, price bigint NOT NULL);
CREATE TABLE invoice (id bigint PRIMARY KEY, account_id bigint NOT NULL REFERENCES account, product_id bigint NOT NULL REFERENCES product, total bigint NOT NULL);
CREATE TABLE charge (invoice_id bigint REFERENCES invoice, number int, product_id bigint NOT NULL REFERENCES product, PRIMARY KEY (invoice_id, number));
CREATE TABLE payment (id bigserial PRIMARY KEY, account_id bigint NOT NULL REFERENCES account, amount bigint NOT NULL);
CREATE TABLE meter (id bigint PRIMARY KEY, units bigint NOT NULL);
CREATE TABLE job (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, due bigint NOT NULL);
CREATE TABLE contract (id bigint PRIMARY KEY, code bigint NOT NULL UNIQUE, account_id bigint NOT NULL REFERENCES account);
CREATE TABLE seat (contract_id bigint REFERENCES contract ON DELETE CASCADE, number int, PRIMARY KEY (contract_id, number));
CREATE TABLE refund (id bigserial PRIMARY KEY, account_id bigint NOT NULL REFERENCES account DEFERRABLE INITIALLY DEFERRED);
CREATE INDEX ON invoice (account_id, id);
CREATE INDEX ON payment (account_id);
CREATE INDEX ON job (due);
INSERT INTO account SELECT g, g, 1000 FROM generate_series(1, :n) g;
INSERT INTO product SELECT g, g FROM generate_series(1, :n) g;
INSERT INTO invoice SELECT g, 1 + g / 4, g, 10 FROM generate_series(1, :n) g;
INSERT INTO meter SELECT g, 0 FROM generate_series(1, :n) g;
INSERT INTO job (due) SELECT g FROM generate_series(1, :n) g;
-- For up to 100 runs, the contract with a run's id and the one with its code differ. Both have seats, and another account.
INSERT INTO contract SELECT g, g - 100, 200 FROM generate_series(1, :n) g;
INSERT INTO seat SELECT 1 + g / 4, g % 4 FROM generate_series(1, :n) g;
ANALYZE account, product, invoice, meter, job, contract, seat;
