-- The function of an index key runs with the settings of the writer.
\set VERBOSITY sqlstate
set timezone = 'Asia/Tokyo';
create function day_of(timestamptz) returns date immutable language sql as 'select $1::date';
create table events (at timestamptz);
create unique index on events (day_of(at));
insert into events values ('2024-01-02 01:00');
select count(*) from events where day_of(at) = '2024-01-02';
insert into events values ('2024-01-02 23:00');
