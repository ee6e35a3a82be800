-- Client encodings. This file is UTF-8, so other encodings see its characters as several of their own.
SELECT e, convert_to(t, e), convert_from(convert_to(t, e), e), length(convert_to(t, e), e)
FROM (VALUES ('SJIS', '表ｱ髙～¥'), ('EUC_JP', '表ｱ髙丂'), ('EUC_CN', '汉―'), ('EUC_KR', '한㉾'), ('UHC', '똠'), ('GBK', '漢'),
  ('BIG5', '漢ぁ'), ('GB18030', '汉€ḿ😀'), ('KOI8U', 'ї╝'), ('LATIN9', '€')) v (e, t);
SELECT convert('\x955c', 'SJIS', 'UTF8'), convert('\xe8a1a8', 'UTF8', 'shift_jis'), pg_encoding_to_char(35);
SELECT convert_to('한', 'SJIS');
SELECT convert_from('\x95', 'SJIS');
SELECT convert_from('\xf040', 'SJIS');
SELECT convert_from('\x4100', 'GBK');
SET client_encoding = 'ebcdic';
CREATE TABLE t (id int, s text);
SET client_encoding = 'iso-8859-1';
SELECT pg_client_encoding(), length('é') AS "é", 'é' AS same, 'é'::bytea;
INSERT INTO t VALUES (1, 'é');
COPY t FROM STDIN;
2	ü
\.
COPY t FROM STDIN (ENCODING 'UTF8');
3	€
\.
SELECT 'é'::int;
SELECT s FROM t WHERE id = 3;
COPY (SELECT s AS "é" FROM t WHERE id < 3 ORDER BY id) TO STDOUT (FORMAT csv, HEADER);
COPY (SELECT s FROM t WHERE id = 3) TO STDOUT (ENCODING 'UTF8');
BEGIN;
SET LOCAL client_encoding = 'WIN1252';
SELECT ascii('€'), length('€');
SELECT 'Á';
ROLLBACK;
SHOW client_encoding;
SET NAMES 'sql_ascii';
SELECT current_setting('client_encoding'), length('é');
RESET client_encoding;
SELECT * FROM t ORDER BY id;
COPY t FROM STDIN (ENCODING 'WIN1252');
4	a
5	Á
\.
\copy t from program 'echo 6,é' (FORMAT csv, ENCODING 'GBK')
SELECT s FROM t WHERE id > 3;
COPY (SELECT '¥') TO STDOUT (ENCODING 'SJIS');
