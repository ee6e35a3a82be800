ALTER TABLE book ADD pages int NOT NULL DEFAULT 7, ALTER title TYPE varchar(80);
UPDATE book SET pages = pages + id;
CREATE UNIQUE INDEX ON book (pages);
