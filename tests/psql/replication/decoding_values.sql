-- Logical decoding: the forms of values, the options of pgoutput, and positions.
\set ECHO none
\ir pgoutput.psql
\set ECHO all
create table v (
  id int primary key, b bool, small int2, big int8, r real, d float8, n numeric, money numeric(8, 2), c char(4),
  s varchar(9), bytes bytea, day date, at timestamp(3), zoned timestamptz, span interval, u uuid, j json, jb jsonb,
  list int[], ip inet, during int4range, bits varbit, letter "char", lsn pg_lsn, long text);
create type reference as (class regclass, n int);
create table named (class regclass, types regtype[], inside reference, routine regproc, schema regnamespace);
create publication p for table v, named;
prepare fill as insert into v values ($1, true, -2, 1e18, 0.1, 1 / 3.0, 1.50, 1.5, 'ab', 'é', '\x00ff', '2024-02-29',
  '2024-02-29 01:02:03.5', '2024-02-29 01:02:03+00', '1 day 2 hours', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '{"a":  1}',
  '{"a":  1}', '{1,NULL}', '10.0.0.1/8', '[1,5]', '101', 'x', '1/A', repeat('long', 100));
execute fill(1);
insert into v (id) values (2);
insert into named values ('v', '{int4,reference}', ('v', 1), 'changes', 'reader');
select changes('p');
execute fill(3);
select changes('p', 'binary', 'true');

-- Text follows the settings of the reader.
execute fill(4);
set datestyle = german;
set timezone = 'Asia/Tokyo';
set intervalstyle = iso_8601;
set bytea_output = escape;
set extra_float_digits = -3;
set client_encoding = latin1;
select changes('p');
reset all;

-- Invalid calls.
select pg_logical_slot_peek_binary_changes(null, null, null);
select pg_logical_slot_peek_binary_changes('absent', null, null);
select pg_logical_slot_peek_binary_changes('reader', null, null);
select pg_logical_slot_peek_binary_changes('reader', null, null, 'proto_version');
select pg_logical_slot_peek_binary_changes('reader', null, null, 'proto_version', null);
select pg_logical_slot_peek_binary_changes('reader', null, null, variadic null::text[]);
select pg_logical_slot_peek_binary_changes('reader', null, null, 'proto_version', '1');
select pg_logical_slot_peek_binary_changes('reader', null, null, 'proto_version', '4');
select pg_logical_slot_peek_binary_changes('reader', null, null, 'proto_version', 'one');
select pg_logical_slot_peek_changes('reader', null, null, 'proto_version', '1', 'publication_names', 'p');
select pg_logical_slot_get_changes('reader', null, null, 'proto_version', '1', 'publication_names', 'p');
select changes('p,');
select changes('p', 'proto_version', '1');
select changes('p', 'origin', 'any');
select changes('p', 'binary', 'perhaps');
select changes('p', 'streaming', 'on');
select changes('p', 'two_phase', 'on');
create role outsider;
set role outsider;
select pg_logical_slot_peek_binary_changes('reader', null, null);
reset role;

-- Positions. Begin has that of the first change and names the commit; Commit has the end, which lies above it.
create table t (id int primary key);
create table u (id int primary key);
create publication of_t for table t;
create publication of_both for table t, u;
create function peek(slot name, publication text, upto pg_lsn default null, count int default null)
  returns table (n bigint, kind text, lsn pg_lsn, xid text, data bytea) language sql as $$
    select ordinality, chr(get_byte(data, 0)), lsn, xid::text, data from pg_logical_slot_peek_binary_changes(
      slot, upto, count, 'proto_version', '1', 'publication_names', publication) with ordinality $$;
select from pg_create_logical_replication_slot('second', 'pgoutput');
do $$ begin
  for i in 1..4 loop
    insert into u values (i);
    insert into t values (2 * i), (2 * i + 1);
    commit;
  end loop;
end $$;
create temporary table seen as select * from peek('reader', 'of_t');
select string_agg(kind, '' order by n), count(distinct xid) from seen;
select bool_and(lsn > before) from (select lsn, lag(lsn) over (order by n) before from seen where kind in ('I', 'C')) s;
select bool_and(lsn = next) from (select *, lead(lsn) over (order by n) next from seen) s where kind in ('B', 'R');
select bool_and(reader.number(b.data, 2, 8) = reader.number(c.data, 3, 8)),
       bool_and(reader.number(c.data, 3, 8) < c.lsn - '0/0' and reader.number(c.data, 11, 8) = c.lsn - '0/0'),
       bool_and(reader.number(b.data, 18, 4)::text = xid and xid in (select xmin::text from t)),
       bool_and(timestamptz '2000-01-01 00:00+00' + reader.number(b.data, 10, 8) * interval '1 us'
                between now() - interval '5 min' and now() + interval '5 s'),
       bool_and(c.lsn <= pg_current_wal_lsn())
  from seen b join seen c using (xid) where b.kind = 'B' and c.kind = 'C';

-- They are the same for another slot and another publication.
select lsn, data from seen where kind in ('I', 'C') except select lsn, data from peek('second', 'of_both');

-- A limit ends the result with a whole transaction, and the slot resumes after it.
select lsn as second_end from seen where kind = 'C' order by n offset 1 limit 1 \gset
select string_agg(kind, '' order by n) from peek('reader', 'of_t', count => 6);
select string_agg(kind, '' order by n) from peek('reader', 'of_t', upto => :'second_end');
select count(*) from pg_logical_slot_get_binary_changes('reader', null, 1, 'proto_version', '1', 'publication_names', 'of_t');
select count(*) from pg_logical_slot_get_binary_changes('reader', :'second_end', null, 'proto_version', '1', 'publication_names', 'of_t');
select confirmed_flush_lsn = :'second_end' from pg_replication_slots where slot_name = 'reader';
select count(*), count(seen.n) from peek('reader', 'of_t') left join seen using (lsn, data) where peek.kind <> 'R';
