//! The block ciphers with their modes of operation, and the functions `encrypt` and `decrypt`.

use aes::{
    Aes128, Aes192, Aes256,
    cipher::{Block, BlockCipherDecrypt, BlockCipherEncrypt, KeyInit},
};
use blowfish::Blowfish;
use cast5::Cast5;
use des::{Des, TdesEde3};
use rupg_common::{Error, Result, SqlState};
use rupg_types::Value;

use crate::{
    extensions::{bytes_argument, invalid_parameter_error, text_argument},
    interrupt,
};

/// The slowest cipher takes so many steps for a block.
const STEPS_PER_BLOCK: usize = 64;

/// Returns the error 39000, with which pgcrypto reports bad keys and data.
pub(super) fn crypto_error(message: impl Into<String>) -> Error {
    Error::new(SqlState::EXTERNAL_ROUTINE_INVOCATION_EXCEPTION, message.into())
}

/// Whether data is encrypted or decrypted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Encrypt,
    Decrypt,
}

/// A block cipher with its key.
pub(super) struct Cipher {
    /// The length of a block in bytes.
    pub block_bytes: usize,
    block_function: Box<BlockFunction>,
}

type BlockFunction = dyn Fn(Direction, &mut [u8]);

fn xor(target: &mut [u8], other: &[u8]) {
    target.iter_mut().zip(other).for_each(|(byte, other)| *byte ^= other);
}

/// Truncates `bytes`, or pads them with zeros, to `length`.
fn pad_or_truncate(bytes: &[u8], length: usize) -> Vec<u8> {
    bytes.iter().copied().chain(std::iter::repeat(0)).take(length).collect()
}

impl Cipher {
    fn new<C: KeyInit + BlockCipherEncrypt + BlockCipherDecrypt + 'static>(key: &[u8]) -> Result<Self> {
        let cipher = C::new_from_slice(key).map_err(|_| crypto_error("Cipher cannot be initialized ?"))?;
        let apply = move |direction: Direction, block: &mut [u8]| match <&mut Block<C>>::try_from(block) {
            Ok(block) if direction == Direction::Encrypt => cipher.encrypt_block(block),
            Ok(block) => cipher.decrypt_block(block),
            Err(_) => unreachable!("the modes pass only whole blocks"),
        };
        Ok(Cipher { block_bytes: Block::<C>::default().len(), block_function: Box::new(apply) })
    }

    /// Creates AES with the shortest key length that holds `key`, which is padded with zeros or cut to 256 bits.
    pub(super) fn aes(key: &[u8]) -> Result<Self> {
        match key.len() {
            0..=16 => Self::new::<Aes128>(&pad_or_truncate(key, 16)),
            17..=24 => Self::new::<Aes192>(&pad_or_truncate(key, 24)),
            _ => Self::new::<Aes256>(&pad_or_truncate(key, 32)),
        }
    }

    /// Creates Blowfish with at most 448 bits of `key`.
    pub(super) fn blowfish(key: &[u8]) -> Result<Self> {
        match key.len() {
            // The library requires four bytes. The key schedule repeats the key, so a repeated key is equivalent.
            0..4 => Self::new::<Blowfish>(&key.repeat(4)),
            length => Self::new::<Blowfish>(&key[..length.min(56)]),
        }
    }

    /// Creates Triple DES. The key is padded with zeros or cut to 192 bits.
    pub(super) fn triple_des(key: &[u8]) -> Result<Self> {
        Self::new::<TdesEde3>(&pad_or_truncate(key, 24))
    }

    /// Creates CAST5 with at most 128 bits of `key`.
    pub(super) fn cast5(key: &[u8]) -> Result<Self> {
        // The library requires five bytes. The key schedule pads the key with zeros.
        Self::new::<Cast5>(&pad_or_truncate(key, key.len().clamp(5, 16)))
    }

    /// Applies cipher feedback mode in place. The data may have any length.
    pub(super) fn apply_cfb(&self, direction: Direction, iv: &[u8], data: &mut [u8]) -> Result<()> {
        let mut feedback = pad_or_truncate(iv, self.block_bytes);
        for block in data.chunks_mut(self.block_bytes) {
            interrupt::step(STEPS_PER_BLOCK)?;
            (self.block_function)(Direction::Encrypt, &mut feedback);
            for (byte, stream) in block.iter_mut().zip(&mut feedback) {
                let output = *byte ^ *stream;
                *stream = if direction == Direction::Encrypt { output } else { *byte };
                *byte = output;
            }
        }
        Ok(())
    }

    /// Applies cipher block chaining to whole blocks in place, or electronic codebook mode if there is no `iv`.
    fn apply_cbc_or_ecb(&self, direction: Direction, iv: Option<&[u8]>, data: &mut [u8]) -> Result<()> {
        let mut previous = iv.map(|iv| pad_or_truncate(iv, self.block_bytes));
        for block in data.chunks_exact_mut(self.block_bytes) {
            interrupt::step(STEPS_PER_BLOCK)?;
            match (&mut previous, direction) {
                (None, _) => (self.block_function)(direction, block),
                (Some(previous), Direction::Encrypt) => {
                    xor(block, previous);
                    (self.block_function)(direction, block);
                    previous.copy_from_slice(block);
                }
                (Some(previous), Direction::Decrypt) => {
                    let encrypted = block.to_vec();
                    (self.block_function)(direction, block);
                    xor(block, previous);
                    *previous = encrypted;
                }
            }
        }
        Ok(())
    }
}

/// Splits `algorithm[-mode][/pad:padding]` into the name in lower case, and whether PKCS padding applies.
fn parse_cipher_spec(spec: &str) -> Result<(String, bool)> {
    let refused = |reason: &str| invalid_parameter_error(format!("Cannot use \"{spec}\": {reason}"));
    let mut parts = spec.split('/');
    let name = parts.next().unwrap_or_default().to_ascii_lowercase();

    let mut is_padded = true;
    for option in parts.filter(|option| !option.is_empty()) {
        is_padded = match option.split_once(':') {
            Some(("pad", "pkcs")) => true,
            Some(("pad", "none")) => false,
            Some(("pad", _)) => return Err(refused("No such cipher algorithm")),
            Some(_) => return Err(refused("Unknown option")),
            None => return Err(refused("Badly formatted type")),
        };
    }
    Ok((name, is_padded))
}

/// Implements `encrypt`, `decrypt` and their forms with an initialisation vector. `function` names the one in errors.
pub(super) fn encrypt_or_decrypt(function: &str, direction: Direction, arguments: &[Value]) -> Result<Value> {
    let mut data = bytes_argument(arguments, 0).to_vec();
    let key = bytes_argument(arguments, 1);
    let (iv, spec) = if arguments.len() > 3 {
        (bytes_argument(arguments, 2), text_argument(arguments, 3))
    } else {
        (&[][..], text_argument(arguments, 2))
    };

    let (name, is_padded) = parse_cipher_spec(spec)?;
    let (algorithm, mode) = name.split_once('-').unwrap_or((name.as_str(), "cbc"));
    let cipher = match (algorithm, mode) {
        ("aes" | "rijndael", "cbc" | "ecb") => Cipher::aes(key)?,
        ("bf" | "blowfish", "cbc" | "ecb" | "cfb") => Cipher::blowfish(key)?,
        ("3des" | "des3", "cbc" | "ecb") => Cipher::triple_des(key)?,
        ("des", "cbc" | "ecb") => Cipher::new::<Des>(&pad_or_truncate(key, 8))?,
        ("cast5", "cbc" | "ecb") => Cipher::cast5(key)?,
        _ => return Err(invalid_parameter_error(format!("Cannot use \"{spec}\": No such cipher algorithm"))),
    };
    if mode == "cfb" {
        cipher.apply_cfb(direction, iv, &mut data)?;
        return Ok(Value::Bytea(data));
    }

    let size = cipher.block_bytes;
    let encrypts = direction == Direction::Encrypt;
    let failed =
        || crypto_error(format!("{function} error: {} failed", if encrypts { "Encryption" } else { "Decryption" }));

    if is_padded && encrypts {
        let padding = size - data.len() % size;
        data.resize(data.len() + padding, padding as u8);
    }
    if !data.len().is_multiple_of(size) {
        return Err(failed());
    }

    cipher.apply_cbc_or_ecb(direction, (mode == "cbc").then_some(iv), &mut data)?;

    if is_padded && !encrypts {
        let last = data.last().copied().filter(|last| (1..=size).contains(&usize::from(*last))).ok_or_else(failed)?;
        if data.split_off(data.len() - usize::from(last)).iter().any(|byte| *byte != last) {
            return Err(failed());
        }
    }
    Ok(Value::Bytea(data))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blowfish_agrees_with_its_published_test_vector() {
        let mut block = [0; 8];
        Cipher::blowfish(&[0]).unwrap().apply_cbc_or_ecb(Direction::Encrypt, None, &mut block).unwrap();
        assert_eq!(u64::from_be_bytes(block), 0x4ef9_9745_6198_dd78);
    }
}
