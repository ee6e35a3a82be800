-- Logical decoding: tables enter and leave a publication that stays as it is. No other publication includes them.
\set ECHO none
\ir pgoutput.psql
\set ECHO all
create schema listed;
create schema other;
create table other.visit (day int primary key) partition by list (day);
create table other.early partition of other.visit for values in (1, 2, 3, 4, 5) partition by list (day);
create table other.leaf partition of other.early default;
create publication p for tables in schema listed;

-- A table of the schema, also with new storage.
create table listed.t (id int primary key);
insert into listed.t values (1);
alter table listed.t alter id type bigint;
insert into listed.t values (2);
alter table listed.t set schema other;
insert into other.t values (3);
alter table other.t set schema listed;
insert into listed.t values (4);
drop table listed.t;
select changes('p');

-- A partition follows its ancestors.
alter table other.visit set schema listed;
insert into other.leaf values (2);
alter table listed.visit detach partition other.early;
insert into other.leaf values (3);
alter table listed.visit attach partition other.early for values in (1, 2, 3, 4, 5);
insert into other.leaf values (4);
select changes('p');
