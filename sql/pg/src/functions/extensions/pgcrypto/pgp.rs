//! OpenPGP messages that are encrypted with a password (RFC 4880): `pgp_sym_encrypt` and `pgp_sym_decrypt`.
//!
//! ```text
//!   session key packet ‖ encrypted packet ( random prefix ‖ [compressed packet] literal packet ‖ [SHA-1 of it all] )
//! ```

use md5::{Digest, Md5};
use miniz_oxide::DataFormat;
use rupg_common::{Error, Result};
use rupg_func::Call;
use rupg_types::Value;
use sha1::Sha1;
use sha2::{Sha256, Sha384, Sha512};

use super::{
    cipher::{Cipher, Direction, crypto_error},
    compression::{compress, decompress},
};
use crate::{
    extensions::{PIECE_BYTES, bytes_argument, digest_of, each_piece, text_argument},
    interrupt,
    parse::parsed::not_yet,
};

/// The packet tags (section 4.3).
const PUBLIC_SESSION_KEY: u8 = 1;
const SESSION_KEY: u8 = 3;
const COMPRESSED: u8 = 8;
const ENCRYPTED: u8 = 9;
const MARKER: u8 = 10;
const LITERAL: u8 = 11;
const PROTECTED: u8 = 18;
/// The header of the packet with the modification detection code, and that packet's whole length (section 5.14).
const CODE_HEADER: [u8; 2] = [0xd3, 0x14];
const CODE_BYTES: usize = 22;
/// The names and numbers of the ciphers (section 9.2).
const CIPHERS: [(&str, u8); 8] =
    [("3des", 2), ("cast5", 3), ("bf", 4), ("blowfish", 4), ("aes", 7), ("aes128", 7), ("aes192", 8), ("aes256", 9)];
/// The names and numbers of the hash functions (section 9.4).
const DIGESTS: [(&str, u8); 6] = [("md5", 1), ("sha1", 2), ("sha-1", 2), ("sha256", 8), ("sha384", 9), ("sha512", 10)];
/// The maximum size of a decompressed message, which keeps a small message from exhausting memory.
const MAX_INFLATED_BYTES: usize = 256 << 20;

fn corrupt_data_error() -> Error {
    crypto_error("Wrong key or corrupt data")
}

fn random_bytes(call: &Call<'_>, count: usize) -> Vec<u8> {
    let mut bytes = vec![0; count];
    call.session.strong_random(&mut bytes);
    bytes
}

/// The options of the third argument (PostgreSQL manual, F.28.3.8).
struct Options {
    cipher: u8,
    compression: u8,
    compression_level: u8,
    converts_line_ends: bool,
    omits_code: bool,
    has_session_key: bool,
    is_unicode: bool,
    s2k_mode: u8,
    s2k_count: Option<usize>,
    s2k_digest: u8,
    s2k_cipher: Option<u8>,
}

impl Options {
    fn parse(list: &str) -> Result<Self> {
        let mut options = Options {
            cipher: 7,
            compression: 0,
            compression_level: 6,
            converts_line_ends: false,
            omits_code: false,
            has_session_key: false,
            is_unicode: false,
            s2k_mode: 3,
            s2k_count: None,
            s2k_digest: 2,
            s2k_cipher: None,
        };

        let illegal = || crypto_error("Illegal argument to function");
        for option in list.to_ascii_lowercase().split_terminator(',') {
            let (name, value) = option.split_once('=').ok_or_else(illegal)?;
            let code_named = |all: &[(&str, u8)], description: &str| {
                let code = all.iter().find(|(candidate, _)| *candidate == value.trim()).map(|(_, number)| *number);
                code.ok_or_else(|| crypto_error(format!("Unsupported {description} algorithm")))
            };
            match (name.trim(), value.trim().parse::<usize>().unwrap_or(0)) {
                ("cipher-algo", _) => options.cipher = code_named(&CIPHERS, "cipher")?,
                ("s2k-cipher-algo", _) => options.s2k_cipher = Some(code_named(&CIPHERS, "cipher")?),
                ("s2k-digest-algo", _) => options.s2k_digest = code_named(&DIGESTS, "digest")?,
                ("compress-algo", number @ 0..=3) => options.compression = number as u8,
                ("compress-level", number @ 0..=9) => options.compression_level = number as u8,
                ("s2k-mode", number @ (0 | 1 | 3)) => options.s2k_mode = number as u8,
                ("s2k-count", number @ 1024..=65_011_712) if options.s2k_mode == 3 => options.s2k_count = Some(number),
                ("convert-crlf", number) => options.converts_line_ends = number != 0,
                ("disable-mdc", number) => options.omits_code = number != 0,
                ("sess-key", number) => options.has_session_key = number != 0,
                ("unicode-mode", number) => options.is_unicode = number != 0,
                (name, _) if name == "debug" || name.starts_with("expect-") => {
                    return Err(not_yet(&format!("the PGP option {name}")));
                }
                _ => return Err(illegal()),
            }
        }
        Ok(options)
    }
}

/// Returns the key length of a cipher.
fn key_length(cipher: u8) -> Result<usize> {
    match cipher {
        3 | 4 | 7 => Ok(16),
        2 | 8 => Ok(24),
        9 => Ok(32),
        _ => Err(corrupt_data_error()),
    }
}

fn cipher_of(cipher: u8, key: &[u8]) -> Result<Cipher> {
    match cipher {
        2 => Cipher::triple_des(key),
        3 => Cipher::cast5(key),
        4 => Cipher::blowfish(key),
        _ => Cipher::aes(key),
    }
}

/// Returns the number of bytes that an iterated key derivation hashes, from its one-byte code (section 3.7.1.3).
fn s2k_byte_count(code: u8) -> usize {
    (16 + usize::from(code & 15)) << (6 + (code >> 4))
}

/// Hashes `count` bytes of the repeated `seed`, with one more leading zero for each further block of the key.
fn derive_key<D: Digest>(seed: &[u8], count: usize, length: usize) -> Result<Vec<u8>> {
    let mut key = Vec::new();
    let mut zeros = Vec::new();
    let run = seed.repeat(1 + PIECE_BYTES / seed.len().max(1));
    while key.len() < length {
        let mut digest = D::new();
        digest.update(&zeros);
        for offset in (0..count).step_by(run.len().max(1)) {
            each_piece(&run[..run.len().min(count - offset)], |piece| digest.update(piece))?;
        }
        key.extend_from_slice(&digest.finalize());
        zeros.push(0_u8);
    }

    key.truncate(length);
    Ok(key)
}

fn take<'a>(input: &mut &'a [u8], count: usize) -> Result<&'a [u8]> {
    input.split_off(..count).ok_or_else(corrupt_data_error)
}

/// Reads a big-endian number of `count` bytes.
fn read_number(input: &mut &[u8], count: usize) -> Result<usize> {
    Ok(take(input, count)?.iter().fold(0, |number, byte| (number << 8) | usize::from(*byte)))
}

fn read_byte(input: &mut &[u8]) -> Result<u8> {
    read_number(input, 1).map(|number| number as u8)
}

/// Reads the start of a session key packet, up to the end of its string-to-key specifier (section 5.3). Returns its
/// cipher and the key that it derives from the password.
fn password_key(packet: &mut &[u8], password: &[u8]) -> Result<(u8, Vec<u8>)> {
    let version = read_byte(packet)?;
    let cipher = read_byte(packet)?;
    let mode = read_byte(packet)?;
    let digest = read_byte(packet)?;
    if version != 4 || !matches!(mode, 0 | 1 | 3) {
        return Err(corrupt_data_error());
    }

    let seed = [take(packet, if mode == 0 { 0 } else { 8 })?, password].concat();
    let count = if mode == 3 { s2k_byte_count(read_byte(packet)?).max(seed.len()) } else { seed.len() };
    let derive = match digest {
        1 => derive_key::<Md5>,
        2 => derive_key::<Sha1>,
        8 => derive_key::<Sha256>,
        9 => derive_key::<Sha384>,
        10 => derive_key::<Sha512>,
        _ => return Err(crypto_error("Unsupported digest algorithm")),
    };
    Ok((cipher, derive(&seed, count, key_length(cipher)?)?))
}

/// Frames a packet in the new format (section 4.2.2).
fn write_packet(tag: u8, body: &[u8]) -> Vec<u8> {
    let length = match body.len() {
        length @ 0..192 => vec![length as u8],
        length @ 192..8384 => ((length - 192) as u16 + 0xc000).to_be_bytes().to_vec(),
        length => [&[0xff][..], &(length as u32).to_be_bytes()[..]].concat(),
    };
    [&[0xc0 | tag][..], &length[..], body].concat()
}

/// Reads a packet in the old or the new format, and returns its tag and body.
fn read_packet(input: &mut &[u8]) -> Result<(u8, Vec<u8>)> {
    interrupt::step(1)?;
    let header = read_byte(input)?;
    if header >> 6 == 0b10 {
        let length = if header & 3 == 3 { input.len() } else { read_number(input, 1 << (header & 3))? };
        return Ok(((header >> 2) & 15, take(input, length)?.to_vec()));
    }

    if header >> 6 != 0b11 {
        return Err(corrupt_data_error());
    }

    let mut body = Vec::new();
    loop {
        let (length, is_partial) = match read_number(input, 1)? {
            first @ 0..192 => (first, false),
            first @ 192..224 => (((first - 192) << 8) + read_number(input, 1)? + 192, false),
            255 => (read_number(input, 4)?, false),
            first => (1 << (first & 31), true),
        };
        interrupt::step(1)?;
        body.extend_from_slice(take(input, length)?);
        if !is_partial {
            return Ok((header & 63, body));
        }
    }
}

/// Applies the cipher as the packet without a modification detection code requires: the feedback restarts after the
/// prefix, which `data` must contain (section 13.9).
fn apply_resync_cfb(cipher: &Cipher, direction: Direction, data: &mut [u8]) -> Result<()> {
    let (prefix, rest) = data.split_at_mut(cipher.block_bytes + 2);
    let before = prefix.to_vec();
    cipher.apply_cfb(direction, &[], prefix)?;
    cipher.apply_cfb(direction, if direction == Direction::Encrypt { &prefix[2..] } else { &before[2..] }, rest)
}

/// Returns the literal packet for the first argument, inside a compressed packet if the options ask for one.
fn plaintext_packet(call: &Call<'_>, arguments: &[Value], is_text: bool, options: &Options) -> Result<Vec<u8>> {
    /// The seconds from 1970 to 2000, where the session's clock starts.
    const EPOCH_SECONDS: i64 = 946_684_800;

    let converted = (is_text && options.converts_line_ends).then(|| text_argument(arguments, 0).replace('\n', "\r\n"));
    let data = converted.as_ref().map_or(bytes_argument(arguments, 0), String::as_bytes);
    let format = match (is_text, options.is_unicode) {
        (false, _) => b'b',
        (true, false) => b't',
        (true, true) => b'u',
    };
    let time = (call.session.clock() / 1_000_000 + EPOCH_SECONDS) as u32;
    let literal = write_packet(LITERAL, &[&[format, 0][..], &time.to_be_bytes()[..], data].concat());

    let compressed = match (options.compression, options.compression_level) {
        (0, _) | (_, 0) => return Ok(literal),
        (1, level) => compress(&literal, DataFormat::Raw, level)?,
        (2, level) => compress(&literal, DataFormat::Zlib, level)?,
        _ => return Err(crypto_error("Unsupported compression algorithm")),
    };
    Ok(write_packet(COMPRESSED, &[&[options.compression][..], &compressed[..]].concat()))
}

/// Implements `pgp_sym_encrypt` and `pgp_sym_encrypt_bytea`.
pub(super) fn encrypt(call: &Call<'_>, arguments: &[Value], is_text: bool) -> Result<Value> {
    let options = Options::parse(text_argument(arguments, 2))?;
    let key_cipher = options.s2k_cipher.filter(|_| options.has_session_key).unwrap_or(options.cipher);

    let mut head = vec![4, key_cipher, options.s2k_mode, options.s2k_digest];
    head.extend(random_bytes(call, if options.s2k_mode == 0 { 0 } else { 8 }));
    if options.s2k_mode == 3 {
        let count_code = options.s2k_count.and_then(|count| (0..=u8::MAX).find(|code| s2k_byte_count(*code) >= count));
        // The default is a random count from 65,536 to 253,952.
        head.push(count_code.unwrap_or_else(|| 96 + (random_bytes(call, 1)[0] & 31)));
    }

    let (_, mut key) = password_key(&mut head.as_slice(), bytes_argument(arguments, 1))?;
    if options.has_session_key {
        let session_key = random_bytes(call, key_length(options.cipher)?);
        let mut wrapped = [&[options.cipher][..], &session_key[..]].concat();
        cipher_of(key_cipher, &key)?.apply_cfb(Direction::Encrypt, &[], &mut wrapped)?;
        head.extend(wrapped);
        key = session_key;
    }

    let cipher = cipher_of(options.cipher, &key)?;
    let mut body = random_bytes(call, cipher.block_bytes);
    // The random prefix ends with a copy of its last two bytes, by which decryption detects a wrong key.
    body.extend_from_within(cipher.block_bytes - 2..);
    body.extend(plaintext_packet(call, arguments, is_text, &options)?);

    let encrypted = if options.omits_code {
        apply_resync_cfb(&cipher, Direction::Encrypt, &mut body)?;
        write_packet(ENCRYPTED, &body)
    } else {
        body.extend(CODE_HEADER);
        let code = digest_of::<Sha1>(&[&body])?;
        body.extend_from_slice(&code);
        cipher.apply_cfb(Direction::Encrypt, &[], &mut body)?;
        write_packet(PROTECTED, &[&[1][..], &body[..]].concat())
    };
    Ok(Value::Bytea([write_packet(SESSION_KEY, &head), encrypted].concat()))
}

/// Returns the cipher of a message's data, given the body of its session key packet.
fn data_cipher(mut packet: &[u8], password: &[u8]) -> Result<Cipher> {
    let (number, key) = password_key(&mut packet, password)?;
    let cipher = cipher_of(number, &key)?;
    let mut wrapped = packet.to_vec();
    cipher.apply_cfb(Direction::Decrypt, &[], &mut wrapped)?;
    match wrapped.split_first() {
        None => Ok(cipher),
        Some((number, key)) if key_length(*number).is_ok_and(|length| length == key.len()) => cipher_of(*number, key),
        Some(_) => Err(corrupt_data_error()),
    }
}

/// Decrypts and verifies the body of an encrypted packet, and returns the packets inside.
fn decrypt_packet(cipher: &Cipher, tag: u8, mut body: Vec<u8>) -> Result<Vec<u8>> {
    let size = cipher.block_bytes;
    if tag == PROTECTED && body.len() > size + 2 + CODE_BYTES && body.remove(0) == 1 {
        cipher.apply_cfb(Direction::Decrypt, &[], &mut body)?;
        let code = body.split_off(body.len() - (CODE_BYTES - CODE_HEADER.len()));
        if digest_of::<Sha1>(&[&body])?[..] != code[..] || body.split_off(body.len() - CODE_HEADER.len()) != CODE_HEADER
        {
            return Err(corrupt_data_error());
        }
    } else if tag == ENCRYPTED && body.len() > size + 2 {
        apply_resync_cfb(cipher, Direction::Decrypt, &mut body)?;
    } else {
        return Err(corrupt_data_error());
    }

    if body[size - 2..size] != body[size..size + 2] {
        return Err(corrupt_data_error());
    }
    Ok(body.split_off(size + 2))
}

/// Returns the packets in the body of a compressed packet.
fn inflate_packets(body: &[u8]) -> Result<Vec<u8>> {
    match body.split_first() {
        Some((0, data)) => Ok(data.to_vec()),
        Some((1, data)) => decompress(data, DataFormat::Raw, MAX_INFLATED_BYTES),
        Some((2, data)) => decompress(data, DataFormat::Zlib, MAX_INFLATED_BYTES),
        Some((3, _)) => Err(crypto_error("Unsupported compression algorithm")),
        _ => Err(corrupt_data_error()),
    }
}

/// Returns the format letter and the data of the literal packet in `packets`, which may be compressed once.
fn read_literal_packet(mut packets: &[u8]) -> Result<(u8, Vec<u8>)> {
    let (mut tag, mut body) = read_packet(&mut packets)?;
    if tag == COMPRESSED {
        let inflated = inflate_packets(&body)?;
        interrupt::allocate(2 * inflated.len())?;
        (tag, body) = read_packet(&mut inflated.as_slice())?;
    }

    if tag != LITERAL || !packets.is_empty() {
        return Err(corrupt_data_error());
    }

    let mut rest = body.as_slice();
    let format = read_byte(&mut rest)?;
    let name_bytes = read_number(&mut rest, 1)?;
    // Skip the file name and the time.
    take(&mut rest, name_bytes + 4)?;
    Ok((format, rest.to_vec()))
}

/// Implements `pgp_sym_decrypt` and `pgp_sym_decrypt_bytea`.
pub(super) fn decrypt(arguments: &[Value], is_text: bool) -> Result<Value> {
    let options = Options::parse(text_argument(arguments, 2))?;
    let mut message = bytes_argument(arguments, 0);

    let mut cipher = None;
    let mut plaintext = None;
    while !message.is_empty() {
        match read_packet(&mut message)? {
            (MARKER, _) => {}
            (PUBLIC_SESSION_KEY, _) => return Err(not_yet("a PGP message for a public key")),
            (SESSION_KEY, body) if cipher.is_none() => cipher = Some(data_cipher(&body, bytes_argument(arguments, 1))?),
            // As in PostgreSQL, only the first password of a message is tried.
            (SESSION_KEY, _) => {}
            (tag, body) if plaintext.is_none() => {
                plaintext = Some(decrypt_packet(cipher.as_ref().ok_or_else(corrupt_data_error)?, tag, body)?)
            }
            _ => return Err(corrupt_data_error()),
        }
    }

    let (format, data) = read_literal_packet(&plaintext.ok_or_else(corrupt_data_error)?)?;
    if !is_text {
        return Ok(Value::Bytea(data));
    }

    if !matches!(format, b't' | b'u') {
        return Err(crypto_error("Not text data"));
    }
    let not_text = || pg_error!(CHARACTER_NOT_IN_REPERTOIRE, "invalid byte sequence for encoding \"UTF8\"");
    let text = String::from_utf8(data).ok().filter(|text| !text.contains('\0')).ok_or_else(not_text)?;
    Ok(Value::Text(if options.converts_line_ends { text.replace("\r\n", "\n") } else { text }))
}
