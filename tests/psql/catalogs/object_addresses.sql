-- The addresses and identities of objects, and DROP IF EXISTS of kinds that have no objects.
\pset format unaligned
\pset footer off
create database addressed;
\c addressed
create schema "My";
create table "My".t (id serial primary key, b text default 'x' constraint filled check (b <> ''));
create view "My".v as select id from "My".t;
create type "My".mood as enum ('good');
create domain "My".small as int constraint below check (value < 9);
create function "My".f() returns trigger language plpgsql as 'begin end';
create procedure "My".p(int, text[]) language sql as '';
create aggregate "My".total(int) (sfunc = int4pl, stype = int);
create trigger fired before insert on "My".t execute function "My".f();
create policy own on "My".t using (true);
create statistics "My".s on id, b from "My".t;
create text search configuration "My".words (copy = english);
set client_min_messages = error;
create publication tables for table "My".t;
create publication schemas for tables in schema "My";
reset client_min_messages;
alter default privileges in schema "My" grant select on tables to public;
select found.*, parts.object_names, parts.object_args, pg_describe_object(classid, objid, objsubid),
  address = pg_get_object_address(parts.type, parts.object_names, parts.object_args) as returns
from (values
  (1, 'table', '{My,t}'::text[], '{}'::text[]), (2, 'index', '{My,t_pkey}', '{}'), (3, 'sequence', '{My,t_id_seq}', '{}'),
  (4, 'view', '{My,v}', '{}'), (5, 'table column', '{My,t,b}', '{}'), (6, 'default value', '{My,t,b}', '{}'),
  (7, 'table constraint', '{My,t,filled}', '{}'), (8, 'domain constraint', '{"\"My\".small"}', '{below}'),
  (9, 'type', '{"\"My\".mood[]"}', '{}'), (10, 'function', '{My,f}', '{}'), (11, 'procedure', '{My,p}', '{int,text[]}'),
  (12, 'aggregate', '{My,total}', '{int4}'), (13, 'cast', '{int8}', '{int4}'), (14, 'collation', '{default}', '{}'),
  (15, 'language', '{plpgsql}', '{}'), (16, 'operator', '{+}', '{int4,int4}'),
  (17, 'operator class', '{btree,int4_ops}', '{}'), (18, 'operator family', '{btree,integer_ops}', '{}'),
  (19, 'operator of access method', '{btree,integer_ops,1}', '{integer,integer}'),
  (20, 'function of access method', '{btree,integer_ops,2}', '{integer,integer}'), (21, 'rule', '{My,v,_RETURN}', '{}'),
  (22, 'trigger', '{My,t,fired}', '{}'), (23, 'schema', '{My}', '{}'), (24, 'policy', '{My,t,own}', '{}'),
  (25, 'text search configuration', '{My,words}', '{}'), (26, 'text search dictionary', '{simple}', '{}'),
  (27, 'text search parser', '{default}', '{}'), (28, 'text search template', '{simple}', '{}'),
  (29, 'role', '{postgres}', '{}'), (30, 'database', '{addressed}', '{}'), (31, 'tablespace', '{pg_default}', '{}'),
  (32, 'default acl', '{postgres,My}', '{r}'), (33, 'extension', '{plpgsql}', '{}'), (34, 'access method', '{btree}', '{}'),
  (35, 'publication', '{tables}', '{}'), (36, 'publication relation', '{My,t}', '{tables}'),
  (37, 'publication namespace', '{My}', '{schemas}'), (38, 'statistics object', '{My,s}', '{}')
) as given (n, kind, names, arguments), pg_get_object_address(kind, names, arguments) as address,
  pg_identify_object(classid, objid, objsubid) as found, pg_identify_object_as_address(classid, objid, objsubid) as parts
order by n;
select * from pg_identify_object('pg_class'::regclass, 0, 0);
select pg_get_object_address('stone', '{}', '{}');
select pg_get_object_address('table', '{My,v}', '{}');
alter table "My".t drop b cascade;
select * from pg_identify_object('pg_class'::regclass, '"My".t'::regclass, 2);

drop server if exists nothing;
drop server nothing;
drop foreign data wrapper if exists nothing;
drop access method if exists nothing;
drop conversion if exists nowhere.nothing;
drop subscription if exists nothing;
drop trigger if exists nothing on nowhere.t;
SELECT (pg_identify_object(class, 0, 0)).type FROM unnest('{pg_auth_members,pg_parameter_acl}'::regclass[]) AS class;
