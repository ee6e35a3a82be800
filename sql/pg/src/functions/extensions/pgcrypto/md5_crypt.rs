//! The password hash of FreeBSD whose salts begin with `$1$`, which `gen_salt('md5')` selects.

use md5::Md5;
use rupg_common::Result;

use crate::extensions::digest_of;

/// The start of each salt and hash.
pub(super) const PREFIX: &str = "$1$";
/// The maximum number of characters of a salt.
const SALT_LETTERS: usize = 8;
/// The digits of the scheme's base 64.
const DIGITS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
/// The order in which the bytes of the digest are written, each group as one number.
const GROUPS: [&[usize]; 6] = [&[0, 6, 12], &[1, 7, 13], &[2, 8, 14], &[3, 9, 15], &[4, 10, 5], &[11]];
const ROUNDS: usize = 1000;

/// Returns the salt for these random bytes.
pub(super) fn salt(random: [u8; SALT_LETTERS]) -> String {
    PREFIX.chars().chain(random.map(|byte| char::from(DIGITS[usize::from(byte % 64)]))).collect()
}

/// Hashes a password. `setting` is a salt or an existing hash, without [`PREFIX`].
pub(super) fn hash(password: &[u8], setting: &str) -> Result<String> {
    let salt = setting.split('$').next().unwrap_or_default();
    let salt = &salt[..salt.floor_char_boundary(SALT_LETTERS)];

    let alternate = digest_of::<Md5>(&[password, salt.as_bytes(), password])?;
    let mut first = [password, PREFIX.as_bytes(), salt.as_bytes()].concat();
    first.extend_from_slice(&alternate.repeat(password.len().div_ceil(alternate.len()))[..password.len()]);
    let bits = std::iter::successors(Some(password.len()), |rest| Some(rest / 2)).take_while(|rest| *rest > 0);
    first.extend(bits.map(|rest| if rest % 2 == 1 { 0 } else { password[0] }));

    let digest = (0..ROUNDS).try_fold(digest_of::<Md5>(&[&first])?, |last, round| {
        let (start, end) = if round % 2 == 1 { (password, &last[..]) } else { (&last[..], password) };
        let salt = if round % 3 == 0 { "" } else { salt };
        digest_of::<Md5>(&[start, salt.as_bytes(), if round % 7 == 0 { &[][..] } else { password }, end])
    })?;

    let letters = GROUPS.iter().flat_map(|group| {
        let number = group.iter().fold(0, |number, at| (number << 8) | usize::from(digest[*at]));
        (0..=group.len()).map(move |place| char::from(DIGITS[(number >> (6 * place)) % 64]))
    });
    Ok(format!("{PREFIX}{salt}${}", String::from_iter(letters)))
}
