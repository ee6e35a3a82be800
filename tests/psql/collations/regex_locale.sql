-- Regular expressions know the cases and classes of letters beyond ASCII.
\pset format unaligned
\pset footer off
select 'É' ~* any (array['é']), 'É' ~ '(?i)é', 'É' ~* '(?c)é', 'É' !~* all (array['é']), not 'É' ~ any ('{(?i)é}');
select 'É' ~* any ('{x,null}'), null ~* any ('{}'), 'É' ~* all (null), 'É'::char(1) ilike any ('{é}');
create table p (id serial, pattern text);
insert into p (pattern) values ('é'), ('[à-ü]+'), ('[^é ]+'), ('\u00e9'), ('\w+'), ('\W'), ('[\W\d]'), ('[^\w-]'), ('\S+'), ('\s'),
  ('[[:upper:]]'), ('[[:alpha:]]+'), ('[[:punct:]]'), ('\m.'), ('.\M'), ('\yt'), ('\Yt'), ('[[:<:]].'), ('***=é-'), ('(?iq)été-'),
  ('(?x) é t # [é'), ('[]é-]'), ('(?e)é+'), ('[А-Я]{2}');
select pattern, regexp_replace(s, pattern, '<\&>', 'g'), regexp_replace(s, pattern, '<\&>', 'gi'), s ~ pattern, substring(s from pattern)
  from p, (values ('Été-ßt 1€ яЖ')) v (s) order by id;
select regexp_match('É.', 'é.', 'iq'), regexp_count('Éé', '(?i)é'), regexp_split_to_array('aÉb', '(?i)é'), 'é' similar to '\w';
select 'éaA' ~* '(a)\1', regexp_matches('Éé', '(?i)é', 'g');
select * from regexp_split_to_table('é,ü', '\W');
create domain word as text check (value ~ '^\w+$' and value = lower(value));
create table t (s text check (s ~* any ('{é,ü}')), w word);
create function say() returns trigger language plpgsql as $$ begin raise notice '% %', 'É' ~* 'é', upper('é'); return new; end $$;
create trigger say before insert on t for each row when (new.s ~ '(?i)é') execute function say();
insert into t values ('É', 'é'), ('Ü', 'ü');
select 'É'::word;
create view v as select s from t where s ~ any ('{(?i)ü}');
table v;
do $$ declare n int; begin execute $q$select count(*) from t where lower(s) = lower('É')$q$ into n; raise notice '%', n; end $$;
set flaredb.columnar = 'force';
select s, s ~ '(?i)é', s ~* all ('{ü,.}') from t order by 1;
