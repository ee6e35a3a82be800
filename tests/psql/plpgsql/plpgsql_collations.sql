-- Collations in PL/pgSQL: of the call, of variables, and of the fields of rows.
\set VERBOSITY sqlstate
\pset format unaligned
\pset tuples_only on
create function by_clause(x text) returns text language plpgsql as $$ begin return lower(x collate "C"); end $$;
create function by_argument(x text) returns text language plpgsql as $$ begin return lower(x); end $$;
select by_clause('É'), by_argument('É' collate "C");
create function less(a text, b text default 'B') returns text language plpgsql as $$
declare copy text := a; fixed text collate "C" := a;
begin return concat_ws(' ', a < b, copy < b, fixed < 'B', (select max(x) from (values (a), (b)) v (x))); end $$;
select less('a' collate "en-x-icu"), less('a' collate "C", 'B');
create collation caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
create table person (mail text collate caseless, name text collate "en-x-icu");
insert into person values ('a@b', 'adam');
select less(name) from person;
create function changed() returns trigger language plpgsql as $$
begin new.name := concat(new.mail = old.mail, new.name < 'Zoe'); return new; end $$;
create trigger changed before update on person for each row execute function changed();
update person set mail = 'A@B' returning name;
create function copies() returns text language plpgsql as $$
declare r record; p person; m person.mail%type := 'x'; c text collate "C" := 'a'; e text collate "en-x-icu" := 'B';
begin
  select * into r from person;
  select * into p from person;
  begin
    perform c < e;
  exception when indeterminate_collation then
    return concat_ws(' ', r.mail = 'a@b', p.mail = 'a@b', m = 'X', c < e collate "en-x-icu");
  end;
end $$;
select copies();
create function bad() returns void language plpgsql as $$ declare n int collate "C"; begin end $$;
create function bad() returns void language plpgsql as $$ declare t text collate missing; begin end $$;
