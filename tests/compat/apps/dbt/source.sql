CREATE TABLE orders (id int PRIMARY KEY, customer int, amount numeric(10, 0), state text);
INSERT INTO orders SELECT n, n % 10, n, 'open' FROM generate_series(1, 1000) n;
