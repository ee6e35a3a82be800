//! `pgcrypto`: digests, password hashes, random bytes, block ciphers, and OpenPGP messages with a password. The
//! functions for public keys fail with 0A000.

mod armor;
mod bcrypt;
mod cipher;
mod compression;
mod md5_crypt;
mod pgp;

use hmac::{Hmac, KeyInit, Mac};
use md5::Md5;
use rupg_common::{Error, Result};
use rupg_types::Value;
use sha1::Sha1;
use sha2::{Sha224, Sha256, Sha384, Sha512};

use self::cipher::Direction::{Decrypt, Encrypt};
use super::{Extension, bytes_argument, digest_of, each_piece, int_argument, invalid_parameter_error, text_argument};
use crate::parse::parsed::not_yet;

pub(super) const EXTENSION: Extension = Extension {
    name: "pgcrypto",
    version: "1.4",
    comment: "cryptographic functions",
    script: include_str!("pgcrypto.sql"),
    functions: &[
        ("pg_digest", |_, arguments| {
            digest(bytes_argument(arguments, 0), text_argument(arguments, 1)).map(Value::Bytea)
        }),
        ("pg_hmac", |_, arguments| {
            hmac(bytes_argument(arguments, 0), bytes_argument(arguments, 1), text_argument(arguments, 2))
        }),
        ("pg_crypt", |_, arguments| crypt(text_argument(arguments, 0), text_argument(arguments, 1))),
        // The algorithms do not come from OpenSSL, which has that mode.
        ("fips_mode", |_, _| Ok(Value::Bool(false))),
        ("pg_gen_salt", |_, arguments| gen_salt(text_argument(arguments, 0), None)),
        ("pg_gen_salt_rounds", |_, arguments| gen_salt(text_argument(arguments, 0), Some(int_argument(arguments, 1)))),
        ("pg_random_bytes", |_, arguments| gen_random_bytes(int_argument(arguments, 0))),
        ("pg_random_uuid", |_, _| Ok(Value::Uuid(super::uuid_ossp::version_4()))),
        ("pg_encrypt", |_, arguments| cipher::encrypt_or_decrypt("encrypt", Encrypt, arguments)),
        ("pg_decrypt", |_, arguments| cipher::encrypt_or_decrypt("decrypt", Decrypt, arguments)),
        ("pg_encrypt_iv", |_, arguments| cipher::encrypt_or_decrypt("encrypt_iv", Encrypt, arguments)),
        ("pg_decrypt_iv", |_, arguments| cipher::encrypt_or_decrypt("decrypt_iv", Decrypt, arguments)),
        ("pg_armor", |_, arguments| armor::armor(arguments)),
        ("pg_dearmor", |_, arguments| armor::dearmor(arguments)),
        ("pgp_armor_headers", |_, arguments| armor::headers(arguments)),
        ("pgp_sym_encrypt_text", |call, arguments| pgp::encrypt(call, arguments, true)),
        ("pgp_sym_encrypt_bytea", |call, arguments| pgp::encrypt(call, arguments, false)),
        ("pgp_sym_decrypt_text", |_, arguments| pgp::decrypt(arguments, true)),
        ("pgp_sym_decrypt_bytea", |_, arguments| pgp::decrypt(arguments, false)),
    ],
    ..Extension::EMPTY
};

/// The maximum number of bytes that `gen_random_bytes` returns.
const MAX_RANDOM: i32 = 1024;

fn unknown_hash_error(name: &str) -> Error {
    invalid_parameter_error(format!("Cannot use \"{name}\": No such hash algorithm"))
}

fn digest(data: &[u8], name: &str) -> Result<Vec<u8>> {
    match name.to_ascii_lowercase().as_str() {
        "md5" => digest_of::<Md5>(&[data]),
        "sha1" => digest_of::<Sha1>(&[data]),
        "sha224" => digest_of::<Sha224>(&[data]),
        "sha256" => digest_of::<Sha256>(&[data]),
        "sha384" => digest_of::<Sha384>(&[data]),
        "sha512" => digest_of::<Sha512>(&[data]),
        _ => Err(unknown_hash_error(name)),
    }
}

fn hmac(data: &[u8], key: &[u8], name: &str) -> Result<Value> {
    fn of<M: Mac + KeyInit>(data: &[u8], key: &[u8]) -> Result<Vec<u8>> {
        let mut mac = <M as KeyInit>::new_from_slice(key).expect("a key may have any length");
        each_piece(data, |piece| mac.update(piece))?;
        Ok(mac.finalize().into_bytes().to_vec())
    }

    let compute = match name.to_ascii_lowercase().as_str() {
        "md5" => of::<Hmac<Md5>>,
        "sha1" => of::<Hmac<Sha1>>,
        "sha224" => of::<Hmac<Sha224>>,
        "sha256" => of::<Hmac<Sha256>>,
        "sha384" => of::<Hmac<Sha384>>,
        "sha512" => of::<Hmac<Sha512>>,
        _ => return Err(unknown_hash_error(name)),
    };
    compute(data, key).map(Value::Bytea)
}

fn gen_random_bytes(count: i32) -> Result<Value> {
    if !(1..=MAX_RANDOM).contains(&count) {
        return Err(Error::new(rupg_common::SqlState::EXTERNAL_ROUTINE_INVOCATION_EXCEPTION, "Length not in range"));
    }
    let mut bytes = vec![0; count as usize];
    getrandom::fill(&mut bytes).expect("the system gives random bytes");
    Ok(Value::Bytea(bytes))
}

fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the system gives random bytes");
    bytes
}

/// `gen_salt`. Fails with 0A000 for the types that are based on DES or SHA-2.
fn gen_salt(kind: &str, rounds: Option<i32>) -> Result<Value> {
    match kind.to_ascii_lowercase().as_str() {
        "bf" => {}
        "md5" if rounds.is_some_and(|rounds| !matches!(rounds, 0 | 1000)) => {
            return Err(invalid_parameter_error("gen_salt: Incorrect number of rounds"));
        }
        "md5" => return Ok(Value::Text(md5_crypt::salt(random_bytes()))),
        "des" | "xdes" | "sha256crypt" | "sha512crypt" => return Err(not_yet(&format!("gen_salt of type {kind}"))),
        _ => return Err(invalid_parameter_error("gen_salt: Unknown salt algorithm")),
    }

    // 0 means the default cost.
    let rounds = rounds.filter(|rounds| *rounds != 0).unwrap_or(bcrypt::DEFAULT_COST);
    if !bcrypt::COSTS.contains(&rounds) {
        return Err(invalid_parameter_error("gen_salt: Incorrect number of rounds"));
    }
    Ok(Value::Text(bcrypt::salt(rounds, random_bytes())))
}

/// `crypt`: hashes a password. `salt` is a salt, or an existing hash, which begins with its salt.
fn crypt(password: &str, salt: &str) -> Result<Value> {
    if let Some(setting) = salt.strip_prefix(md5_crypt::PREFIX) {
        return md5_crypt::hash(password.as_bytes(), setting).map(Value::Text);
    }

    match salt.split('$').nth(1) {
        Some(kind @ ("2x" | "5" | "6")) => Err(not_yet(&format!("crypt with a salt of the type ${kind}$"))),
        None if salt.len() >= 2 => Err(not_yet("crypt with a salt of the type des or xdes")),
        _ => bcrypt::hash(password.as_bytes(), salt).map(Value::Text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_have_the_hashes_of_postgresql() {
        let salt = "$2a$04$abcdefghijklmnopqrstuv";
        let short = "$2a$04$abcdefghijklmnopqrstuuMFdJu9yVgmagVAIC24fOZkaFqd3s9JC";
        let long = "$2a$04$abcdefghijklmnopqrstuuKiIlCeXB6chNXkLyAo8C7XcLPzh6zUe";
        assert_eq!(crypt("a", salt).unwrap(), Value::text(short));
        assert_eq!(crypt("a", short).unwrap(), Value::text(short));
        assert_eq!(crypt(&"é".repeat(40), salt).unwrap(), Value::text(long));

        let Ok(Value::Text(new)) = gen_salt("bf", Some(4)) else { panic!() };
        assert!(new.starts_with("$2a$04$") && new.len() == 29, "{new}");
    }
}
