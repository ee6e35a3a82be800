-- Stored expressions that are written again under other names, and the conversions of JSON operands.
create domain positive as int;
create table amounts ("Odd name" positive, value int);
insert into amounts values (1, -1), (null, -1);
alter domain positive add check (case value when 0 then false else value > 0 end);
alter domain positive add check (value > 1);
alter domain positive set not null;
-- A changed type makes a check choose another overload.
create function small(int) returns bool immutable return $1 < 10;
create function small(bigint) returns bool immutable return $1 < 100;
create table sizes (n int check (small(n)), word text);
create unique index on sizes (small(n), (n + 1), (word::varchar), lower(word));
select attname from pg_attribute where attrelid = 'sizes_small_expr_word_lower_idx'::regclass order by attnum;
create index repeated on sizes (word, (word::varchar), (n + 1), (n + 2));
select attname from pg_attribute where attrelid = 'repeated'::regclass order by attnum;
alter table sizes alter n type bigint;
insert into sizes values (50, 'a');
insert into sizes values (50, 'a');
-- A row filter follows the renames of its columns.
set client_min_messages = error;
create publication some_sizes for table sizes where (n > 1 and word <> 'n');
alter table sizes rename n to "N";
select rowfilter from pg_publication_tables where pubname = 'some_sizes';
drop publication some_sizes;
-- The deparser leaves out the conversions.
create view converted as
select json('1'::text) as a, json_array('\x31'::bytea format json encoding utf8) as b, '\x31'::bytea is json as c,
       json_value('{"a": 1}'::varchar, '$.a + $x[0]' passing array[1] as x) as d;
select * from converted;
select pg_get_viewdef('converted');
do $$
declare
    nested text;
begin
    execute 'select ' || repeat('json_serialize(json(', 12) || '''1''' || repeat('))', 12) into nested;
    raise exception 'nested: %', nested;
end
$$;
