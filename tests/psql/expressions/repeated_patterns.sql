-- A pattern that is matched against many rows gives the same answers as for the first row.
\pset format unaligned
\pset footer off
create table letter (c text);
insert into letter values (''), ('a'), ('B'), ('c'), ('7'), ('_'), ('-'), (']'), ('.'), (' '), (E'\n'), (E'\\'), (chr(11)), ('é');
create table subject as select x.c || y.c || z.c s from letter x, letter y, letter z;
create table p (id serial, pattern text);
insert into p (pattern) values (''), ('a'), ('^a'), ('b$'), ('^.$'), ('^..?$'), ('^(a|b|)+$'), ('^(?:a*?b)+c?$'), ('a{2}'), ('^.{1,2}$'),
  ('^[a-c]{2,}'), ('^a{0}b'), ('[^a]$'), ('^[^A-C7]+$'), ('[a-]7'), ('^[+-7]'), ('[\]\\]a'), ('\.\-'), ('a]'), ('a}'), ('^\w+$'), ('\W\d'),
  ('^\s'), ('^\S\D'), ('^[\s\d]+$'), ('^[^\W_]+$'), ('^[[:upper:]]'), ('^[^[:lower:]]'), ('^[[:punct:][:space:]]+$'), ('^[[:cntrl:]]'),
  ('^[[:graph:]][[:blank:]]'), ('^[Z-a]'), ('a$|^c'), ('(^a|c$)+'), ('()a'), ('a\b'), ('(.)\1'), ('\ya'), ('(?i)b'), ('a{,2}'), ('[]a]c'), ('é.');
select pattern, (select count(*) from subject where s ~ pattern) matches, (select count(*) from subject where s !~ pattern) others,
  (select count(*) from subject where s ~* pattern) any_case, (select count(*) from subject where s !~* pattern) no_case from p order by id;
select pattern, (select count(*) from subject where s ilike pattern) matches, (select count(*) from subject where s not ilike pattern) others
  from (values ('%b%'), ('A%C'), ('_b'), ('%\\'), ('É%'), ('')) v (pattern);
do $$
declare errors int = 0;
begin
  for i in 1..40 loop
    begin perform from subject where s ~ 'a**'; exception when invalid_regular_expression then errors = errors + 1; end;
  end loop;
  raise notice '% errors', errors;
end $$;
