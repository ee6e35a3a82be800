-- Letters beyond ASCII change their case as the collation says.
\set VERBOSITY sqlstate
\pset format unaligned
select to_tsvector('simple', 'ÉTÉ'), jsonb_path_exists('"É"', '$ ? (@ like_regex "é" flag "i")');
select upper('é' collate "C"), 'é' collate "C" ~ '\w', lower('ΣΑΣ'), lower('İ');
