CREATE TYPE kind AS ENUM ('prose', 'verse');
CREATE TYPE place AS (shelf int, side text);
CREATE TABLE author (id serial PRIMARY KEY, name varchar(40) NOT NULL UNIQUE, age int CHECK (age > 0));
CREATE TABLE book (
    id serial PRIMARY KEY, author_id int NOT NULL REFERENCES author ON DELETE CASCADE, title text NOT NULL,
    kind kind NOT NULL DEFAULT 'prose', facts jsonb NOT NULL DEFAULT '{}', tags text[] NOT NULL DEFAULT '{}');
