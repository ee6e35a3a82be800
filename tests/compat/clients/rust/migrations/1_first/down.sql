DROP TABLE book, author;
DROP TYPE kind, place;
