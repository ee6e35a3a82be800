-- Expression, partial and inverted indexes find the rows that PostgreSQL finds, also after the rows have changed.
create schema looked;
set search_path = looked;
create extension pg_trgm;
create type state as enum ('new', 'open', 'done');
create table doc (id int primary key, mail varchar(500), body jsonb, tags text[], sizes int[], state state, gone date, flag bool, owner int);
create function word(n int) returns text language sql immutable
  as $$ select (array['Alpha', 'beta', 'GAMMA ray', 'running dogs', 'a_b%c', '', repeat('long', 60) || 'x', repeat('long', 60) || 'y', null])[n % 9 + 1] $$;
create function body(n int) returns jsonb language sql immutable as $$ select case n % 7
  when 0 then to_jsonb(word(n)) when 1 then jsonb_build_array(word(n), n % 5, jsonb_build_array(word(n / 9)))
  when 2 then '{}' when 3 then jsonb_build_object('n', (n % 5)::numeric(4, 2), 'deep', jsonb_build_object('list', jsonb_build_array(word(n), true)))
  else jsonb_build_object('n', n % 5, 'kind', word(n), coalesce(word(n / 9), 'none'), null) end $$;
create view made as select n, word(n) || word(n / 9) as mail, body(n), array[word(n), word(n / 5)] as tags, nullif(array[n % 4, n % 11], '{0,0}') as sizes,
  (enum_range(null::state))[n % 4] as state, case when n % 3 = 0 then date '2020-01-01' + n end as gone, nullif(n % 5, 0) > 2 as flag, n % 13 as owner
  from generate_series(1, 400) n;
insert into doc select * from made where n <= 200;
create index on doc (lower(mail::text));
create index concurrently on doc using gin (body);
create index on doc using gin (tags, sizes);
create index on doc using gin (mail gin_trgm_ops);
create index on doc using gin (to_tsvector('english', mail));
create index on doc (owner, (id % 50)) where gone is null;
create index on doc (gone) where gone is not null and not flag;
create index on doc (coalesce(body ->> 'kind', 'none'));
create index on doc (state);
create index on doc using hash (mail);
insert into doc select * from made where n > 200;
update doc set (mail, body, tags, gone) = (m.mail, m.body, m.tags, m.gone) from made m where m.n = id + 1 and id % 4 = 0;
update doc set id = id + 1000 where tags @> '{beta}' and id % 2 = 0;
delete from doc where body @> '{"n": 4}' and flag;
alter table doc alter owner type bigint;
alter table doc rename tags to labels;

create function found(condition text) returns text language plpgsql as $$
declare result text;
begin execute 'select count(*) || '' '' || coalesce(sum(id), 0) from doc where ' || condition into result; return result; end $$;
\pset format unaligned
select c, found(c) from unnest(array[
  $$lower(mail) = 'alphabeta'$$, $$lower(mail) = lower(repeat('long', 60) || 'y')$$, $$lower(mail) in ('beta', 'alpha', null)$$, $$lower(mail) = null$$,
  $$lower(mail) > repeat('long', 60) || 'x'$$, $$'beta' >= lower(mail)$$, $$lower(mail) between 'z' and 'a'$$, $$mail = repeat('long', 60) || 'x'$$,
  $$body @> '{"n": 2.0}'$$, $$body @> '{}'$$, $$body @> '[]'$$, $$body @> '"beta"'$$, $$body @> '[["beta"]]'$$, $$body @> '3'$$, $$'{"kind": null}' <@ body$$,
  $$body @> '{"deep": {"list": [true, "Alpha"]}}'$$, $$body @> '{"deep": {}}'$$, $$body <@ '{"n": 1}'$$, $$body ? 'beta'$$, $$body ? ''$$,
  $$body ?| '{deep,Alpha}'$$, $$body ?& '{n,Alpha,null}'$$, $$body ?& '{}'$$, $$body ?| '{}'$$, $$not body ? 'n'$$,
  $$labels @> '{Alpha,beta}'$$, $$labels @> '{}'$$, $$labels @> '{null}'$$, $$labels && '{"",beta}'$$, $$sizes && '{10}' and labels && '{beta}'$$,
  $$sizes <@ '{0,1,2}'$$, $$mail like '%lpha%'$$, $$mail ilike '%gamma R%'$$, $$mail like '%a\_b\%cbet_'$$, $$mail like '%a_'$$, $$mail not like '%lpha%'$$,
  $$mail like '%bxeta' escape 'x'$$, $$'Alpha' like mail$$,
  $$to_tsvector('english', mail) @@ to_tsquery('english', 'run & !dog')$$, $$to_tsvector('english', mail) @@ 'dog:* | beta'::tsquery$$,
  $$to_tsvector('english', mail) @@ '!run | beta'::tsquery$$, $$'run <-> dog'::tsquery @@ to_tsvector('english', mail)$$,
  $$to_tsvector('simple', mail) @@ 'running'::tsquery$$,
  $$owner = 3$$, $$owner = 3 and gone is null$$, $$owner in (3, 4) and id % 50 < 9 and gone is null$$, $$owner = 3 and (gone is null or flag)$$,
  $$owner = 3 and id % 50 < 5000000000 and gone is null$$, $$gone > '2020-06-01' and flag = false$$, $$gone > '2020-06-01' and flag is not true$$,
  $$coalesce(body ->> 'kind', 'none') = 'none'$$, $$state = 'open'$$, $$state > 'new'$$, $$state in ('new', 'done')$$]) c;
-- A row of NULLs from an outer join meets conditions that the real row fails.
select count(*) from generate_series(1, 50) n left join doc on id = n where coalesce(body ->> 'kind', 'none') = 'none' and gone is null;
select count(id) from generate_series(1, 50) n left join doc on id = n and coalesce(body ->> 'kind', 'none') = 'none';
select count(*), count(n) from doc left join generate_series(1, 50) n on id = n and body ? 'n';
select count(*) from doc a join doc b on b.owner = a.owner where a.id = 5 and b.gone is null;
prepare by_mail (text) as select count(*) from doc where lower(mail) = lower($1);
execute by_mail ('BETA');
begin;
insert into doc (id, body) values (5000, '{"own": "write"}');
select id from doc where body @> '{"own": "write"}';
rollback;

-- Each schema has its own type of one name.
create schema looked_too;
create type looked_too.state as enum ('other');
set search_path = looked_too, looked;
create table own (state state, states state[]);
insert into own values ('other', '{other}') returning *;
set client_min_messages = warning;
drop table own, doc;
drop extension pg_trgm;
drop schema looked_too, looked cascade;
