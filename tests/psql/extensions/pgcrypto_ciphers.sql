-- The ciphers of pgcrypto.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE EXTENSION pgcrypto;
SELECT encrypt('a secret', 'key', 'aes'), encrypt('0123456789abcdef', '0123456789abcdef01234567', 'aes-ecb/pad:none'), encrypt('', 'k', 'aes');
SELECT encrypt_iv('a secret', '0123456789abcdef0123456789abcdef', 'vector', 'aes-cbc/pad:pkcs');
SELECT convert_from(decrypt_iv(encrypt_iv('a longer secret than a block', 'key', 'iv', 'aes'), 'key', 'iv', 'aes'), 'UTF8');
SELECT encrypt('short', 'key', 'aes/pad:none');
SELECT decrypt('\x00', 'key', 'aes');
SELECT encrypt('a', 'key', 'nothing');
SELECT armor('some bytes'), armor('', ARRAY['Version'], ARRAY['1']);
SELECT dearmor(armor(decode(repeat('ab', 70), 'hex'))) = decode(repeat('ab', 70), 'hex');
SELECT * FROM pgp_armor_headers(armor('x', ARRAY['a', 'b'], ARRAY['1', '2']));
SELECT dearmor('no armor');
SELECT pgp_sym_decrypt(pgp_sym_encrypt('é' || repeat('x', 70000), 'pw', o), 'pw') = 'é' || repeat('x', 70000)
FROM unnest(ARRAY['', 'cipher-algo=aes256, compress-algo=1', 'compress-algo=2, sess-key=1', 's2k-mode=0, disable-mdc=1', 's2k-mode=1, s2k-digest-algo=md5']) o;
SELECT pgp_sym_decrypt_bytea(pgp_sym_encrypt_bytea('\x00ff', 'pw'), 'pw');
SELECT pgp_sym_decrypt(pgp_sym_encrypt_bytea('\x00ff', 'pw'), 'pw');
SELECT pgp_sym_encrypt('a', 'pw', 'nothing=1');
SELECT pgp_sym_decrypt('\x00', 'pw');
-- Messages that PostgreSQL has encrypted.
SELECT pgp_sym_decrypt('\xc30d04070302ad1fdbd496d9729e7ad2400196487870cb216148fda76c71c74c19e4568ec734b6832192d322e637d4defc7b8948be7176480d44b06f6de25edf1bfc9b701b38c525ecf1f76fef05726a0c', 'pw');
SELECT pgp_sym_decrypt('\xc30d040903023dc95555e076e52465d245019672a80d7ad54423fcc102c031e0936dc6b2c4634be59539efd56d7d1f40e1c8d26f7faa9d36b49aa9f57850f13e4f1146c894421ba16cd5ca97e193580c08b7c6a64478', 'pw');
SELECT pgp_sym_decrypt('\xc31d04070102eeb389d64df253b1988d7ed3c0806b89fdc3c9a831b14701aed24b0143a88295ed493e9bc9ea10dac5092e843d0f0be5df8c946531128800746dba4ef60497ccb2eb3acafe7f5b0f6493e7f2a434af05533dd98083e4d37d1702870140567bf5dd109f7ca21a', 'pw');
SELECT pgp_sym_decrypt('\xc30d040803025b9ed1eb676d060e7ac929d1b5d28d3d48fecf98a4fb427c25c8981f33619216bf808dbf6b06bc947ffcc901d7a2ad86efe5d3ad', 'pw');
SELECT pgp_sym_decrypt('\xc30d04070302e3b53b055449d3587ed23201184dd6a565dc5faeadda31cb7f038c48cd87df5b7d8cf0577a9c5bf333989e2444743f0bb0a4bf344198eccc7a9a26c681', 'other');
SELECT encrypt('foo', '0123456789', '3des'), encode(decrypt_iv('\x50735067b073bb93', '0123456', 'abcd', '3des'), 'escape');
SELECT pgp_sym_decrypt(pgp_sym_encrypt('Secret.', 'key', 'cipher-algo=3des, sess-key=1'), 'key');
SELECT crypt('', '$1$Szzz0yzz'), crypt('a password of more than sixteen bytes', '$1$ab$'), crypt('é', '$1$0123456789');
SELECT h = crypt('secret', h), length(h) FROM crypt('secret', gen_salt('md5')) h;
