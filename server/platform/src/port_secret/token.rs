//! A random token in a file that only its owner can read.

use std::{
    fs::{self, File, Metadata},
    io::{self, Read, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use ring::{
    hmac,
    rand::{SecureRandom, SystemRandom},
};

/// The size of a token, of a nonce and of a signature, in bytes.
pub(super) const BYTES: usize = 32;

/// A token. Its file has it in hexadecimal digits, so that it fits into a header.
pub(super) struct Token {
    key: hmac::Key,
    /// The signature of the digits, by which they are compared in constant time.
    digits: hmac::Tag,
}

pub(super) fn random_bytes() -> io::Result<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    SystemRandom::new().fill(&mut bytes).map_err(|_| io::Error::other("the system gives no random numbers"))?;
    Ok(bytes)
}

impl Token {
    fn new(digits: &str) -> Token {
        let key = hmac::Key::new(hmac::HMAC_SHA256, digits.as_bytes());
        Token { digits: hmac::sign(&key, digits.as_bytes()), key }
    }

    /// Replaces the file at `path` by one with a new token. It is not synced: a start replaces a lost one.
    pub fn create(path: &Path) -> io::Result<Token> {
        // A new file has this process's user and a known mode. Removing the old one first makes room on a full disk.
        if let Err(error) = fs::remove_file(path)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(error);
        }

        let digits = hex::encode(random_bytes()?);
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
        file.write_all(format!("{digits}\n").as_bytes())?;
        Ok(Token::new(&digits))
    }

    /// Reads a token, and returns it with the owner and the mode of its file.
    pub fn read(path: &Path) -> io::Result<(Token, Metadata)> {
        // A stranger may have chosen the path, so it must neither lead to another file nor block.
        let file = File::options().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)?;
        let metadata = file.metadata()?;

        let mut text = String::new();
        if metadata.is_file() {
            file.take(4 * BYTES as u64).read_to_string(&mut text)?;
        }
        let digits = text.trim_end();
        hex::decode_to_slice(digits, &mut [0; BYTES]).map_err(|_| io::Error::other("the file holds no secret"))?;
        Ok((Token::new(digits), metadata))
    }

    pub fn sign(&self, message: &[u8]) -> hmac::Tag {
        hmac::sign(&self.key, message)
    }

    pub fn has_signed(&self, message: &[u8], signature: &[u8]) -> bool {
        hmac::verify(&self.key, message, signature).is_ok()
    }

    /// Returns whether the value of an `Authorization` header is this token (RFC 6750, section 2.1).
    pub fn is_bearer_of(&self, authorization: &str) -> bool {
        let Some((scheme, digits)) = authorization.split_once(' ') else { return false };
        scheme.eq_ignore_ascii_case("bearer") && self.has_signed(digits.trim().as_bytes(), self.digits.as_ref())
    }
}
