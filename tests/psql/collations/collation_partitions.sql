-- Partitions whose keys are collated texts.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
create collation ci (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
create table names (t text collate "en-x-icu" primary key, n int) partition by range (t);
create table names_a partition of names for values from ('a') to ('H');
create table names_h partition of names for values from ('H') to ('p');
create table names_p partition of names for values from ('p') to (maxvalue);
create table names_rest partition of names default;
\set VERBOSITY sqlstate
create table wrong partition of names for values from ('B') to ('C');
create table wrong partition of names for values from ('9') to ('1');
\set VERBOSITY terse
insert into names select t, n from unnest('{Z,b,Ä,h,H,o,P,p,1,é}'::text[]) with ordinality u (t, n);
select tableoid::regclass, t from names order by t;
select t from names where t >= 'a' order by t desc limit 3;
select t from names where t > 'h' and t < 'P' order by t;
select t from names where t collate "C" < 'a' order by t collate "C";
select t from names where t in ('é', 'P') or t = any ('{h}') order by t;
select min(t), max(t) from names;
create function scanned(query text) returns text language plpgsql as $$
declare
  line text;
  found text[];
begin
  for line in execute 'explain ' || query loop
    found := found || substring(line from ' on (names_[a-z]+)( |$)');
  end loop;
  return (select string_agg(distinct name, ',') from unnest(found) name);
end $$;
select scanned($$ select * from names where t >= 'I' and t < 'K' $$), scanned($$ select * from names where t = 'Ä' $$);
prepare below(text) as select count(*) from names where t < $1;
execute below('I');
update names set t = 'Q' where t = 'b' returning tableoid::regclass;
insert into names_a values ('Z', 0);
alter table names detach partition names_h;
insert into names_h values ('Y', 0);
alter table names attach partition names_h for values from ('H') to ('p');
delete from names_h where t = 'Y';
alter table names attach partition names_h for values from ('H') to ('p');

-- A key with a collation of its own.
create table bytes (t text collate "en-x-icu", u varchar(5)) partition by range (t collate "C", (u::text) collate "C");
create table bytes_upper partition of bytes for values from ('A', minvalue) to ('a', minvalue);
create table swedish (t text) partition by range (lower(t) collate "sv-x-icu");
create table swedish_late partition of swedish for values from ('z') to (maxvalue);
insert into bytes values ('Z', 'a');
insert into bytes values ('b', 'a');
insert into bytes_upper values ('b', 'a');
insert into swedish values ('Ä');
insert into swedish values ('A');
select count(*) from bytes where t > 'b';
select count(*) from swedish where lower(t) collate "sv-x-icu" > 'zz';
select pg_get_partkeydef('swedish'::regclass);
alter table swedish drop t;

-- Nondeterministic collations.
create table listed (t char(3) collate ci) partition by list (t);
create table listed_a partition of listed for values in ('abc', 'a');
create table listed_rest partition of listed default;
\set VERBOSITY sqlstate
create table wrong partition of listed for values in ('ABC');
insert into listed values ('ABC'), ('A'), ('b');
select tableoid::regclass, t from listed where t in ('aBc', 'a', 'B') order by t;
select t from listed where t collate "C" <> 'abc' and t collate "C" <> 'a' order by t;
create table hashed (t text collate "en-x-icu") partition by hash (t);
create table hashed_0 partition of hashed for values with (modulus 2, remainder 0);
create table hashed_1 partition of hashed for values with (modulus 2, remainder 1);
insert into hashed values ('a'), ('b'), ('C'), ('d');
select tableoid::regclass, t from hashed where t >= 'b' order by t;
-- A shown constraint has the key's collation on its constants.
create table shown (a text collate "C", b text) partition by range (a, b collate "POSIX");
create table shown_1 partition of shown for values from ('a', 'b') to ('c', 'd');
create table shown_list (a text collate "C") partition by list (a);
create table shown_2 partition of shown_list for values in ('a', 'b');
select pg_get_partition_constraintdef('shown_1'::regclass), pg_get_partition_constraintdef('shown_2'::regclass);
