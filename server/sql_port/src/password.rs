//! Checks a password that a client has sent as it is, as the web console and Flight SQL require.

use std::{num::NonZeroU32, sync::Arc};

use gateway::login::{RequiredCredential, Verifier};
use platform::clock::on_thread;
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;

/// The maximum SCRAM iteration count. A password verifier with a higher count is rejected. The server does the hashing
/// for these logins, so a huge count would let a user tie up its CPU.
const ITERATIONS_MAX: usize = 100_000;

/// Returns whether `password` is the credential required of `user`. `permits` limits the number of concurrent checks.
pub async fn matches(permits: &Arc<Semaphore>, user: &str, password: String, required: RequiredCredential) -> bool {
    let Ok(permit) = Arc::clone(permits).acquire_owned().await else { return false };
    let name = user.to_owned();
    let check = move || match required {
        RequiredCredential::None | RequiredCredential::Certificate => true,
        RequiredCredential::External(_) => false,
        RequiredCredential::Password(verifier) => matches_verifier(&password, &verifier),
        RequiredCredential::Md5Password(hash) => hash.matches(&password, &name),
    };
    // Move the semaphore permit into the hashing thread, because that thread keeps running if the client disconnects.
    on_thread(move || (check(), permit)).await.0
}

/// Derives SCRAM's StoredKey from the password (RFC 5802, section 3), and compares it with the verifier's.
fn matches_verifier(password: &str, verifier: &Verifier) -> bool {
    if verifier.iterations > ITERATIONS_MAX {
        return false;
    }
    let Some(iterations) = NonZeroU32::new(verifier.iterations as u32) else { return false };
    let [stored_key, _] = scram::keys(password, &verifier.salt, iterations);
    // Hashes are compared, so that the time of the comparison reveals nothing about the key.
    Sha256::digest(stored_key) == Sha256::digest(&verifier.stored_key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_checked_against_postgresqls_verifier() {
        let pencil = "SCRAM-SHA-256$4096:j1uwClq3o7JskftfXS0AzQ==$wDceMF7ZhrRHVpQ8j6tes4Ev56tSrCdx8RmAxseFWmU=:\
                      v+bZGalKcASN9X/wU6D6XqenxD3hwQVt5efgQJkqtVI=";
        let verifier: Verifier = pencil.parse().unwrap();
        assert!(matches_verifier("pencil", &verifier));
        assert!(!matches_verifier("pen", &verifier) && !matches_verifier("", &verifier));
    }

    #[test]
    fn a_verifier_has_at_most_100_000_iterations() {
        let at_limit = "SCRAM-SHA-256$100000:MDEyMzQ1Njc4OWFiY2RlZg==$P/4bRz0254UffbAveJZMFTMBx+XS9lZqQScV3HcpEGY=:\
                        0cZuASRV6b+FAJJU5gc1W+zFHAEiBwf9weqLfZlocac=";
        let beyond = "SCRAM-SHA-256$100001:MDEyMzQ1Njc4OWFiY2RlZg==$zcLOOVkTLfm1xvjdY5Wgcf/vRK9kDpceU72zQ4L9tio=:\
                      6vlrvpS2tuln3HBj3gIm1drimAZ2stzgVdn/BGtFeDQ=";
        assert!(matches_verifier("pencil", &at_limit.parse().unwrap()));
        assert!(!matches_verifier("pencil", &beyond.parse().unwrap()));
    }
}
