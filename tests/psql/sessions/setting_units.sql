-- A value with an unknown unit names the valid ones.
SET statement_timeout = '1 day';
SET lock_timeout = '5 MB';
SET work_mem = '1GiB';
SET statement_timeout = '1 d';
SHOW statement_timeout;
