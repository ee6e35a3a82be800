//! The login sessions of one node's web console, with their secrets and expiry.

use std::{collections::HashMap, time::Duration};

use sha2::{Digest, Sha256};

/// The maximum number of console logins. At the limit, a new login evicts an existing one, taken from the SQL role with
/// the most logins.
const LOGINS_MAX: usize = 1_024;
/// A login ends after this time without a request.
const IDLE_MAX: Duration = Duration::from_secs(30 * 60);
/// A console login expires at this age, even if the browser keeps sending requests.
const AGE_MAX: Duration = Duration::from_secs(12 * 3_600);

/// The two random secrets of a console login, a cookie and a token. The browser sends both with each API request.
#[derive(Clone, Copy)]
pub struct Secrets<'a> {
    /// The value of the session cookie, which scripts cannot read.
    pub cookie: &'a str,
    /// The secret token that the browser sends in a request header. Pages of other origins cannot read it.
    pub token: &'a str,
}

impl Secrets<'_> {
    /// Logins are looked up by a hash, so the time of a lookup reveals nothing about the secrets.
    fn lookup_hash(self) -> [u8; 32] {
        Sha256::new().chain_update(Sha256::digest(self.cookie)).chain_update(self.token).finalize().into()
    }
}

struct Entry<T> {
    role: String,
    login: T,
    created_at: Duration,
    last_used_at: Duration,
}

impl<T> Entry<T> {
    fn is_valid(&self, now: Duration) -> bool {
        now.saturating_sub(self.last_used_at) < IDLE_MAX && now.saturating_sub(self.created_at) < AGE_MAX
    }
}

/// The active console logins, looked up by a hash of their secrets. All `now` arguments of the methods must come from
/// the same monotonic clock.
pub struct Logins<T>(HashMap<[u8; 32], Entry<T>>);

impl<T> Default for Logins<T> {
    fn default() -> Self {
        Logins(HashMap::new())
    }
}

impl<T> Logins<T> {
    /// Adds a login of `role`.
    pub fn insert(&mut self, secrets: Secrets<'_>, role: &str, login: T, now: Duration) {
        self.0.retain(|_, entry| entry.is_valid(now));

        if self.0.len() >= LOGINS_MAX {
            let mut counts = HashMap::<&str, usize>::new();
            for entry in self.0.values() {
                *counts.entry(&entry.role).or_default() += 1;
            }
            let victim =
                self.0.iter().max_by_key(|(_, e)| (counts[e.role.as_str()], now.saturating_sub(e.last_used_at)));
            if let Some(key) = victim.map(|(key, _)| *key) {
                self.0.remove(&key);
            }
        }

        self.0
            .insert(secrets.lookup_hash(), Entry { role: role.to_owned(), login, created_at: now, last_used_at: now });
    }

    /// Returns the login with these secrets, unless it has expired, and resets its idle timeout.
    pub fn get(&mut self, secrets: Secrets<'_>, now: Duration) -> Option<&T> {
        let entry = self.0.get_mut(&secrets.lookup_hash()).filter(|entry| entry.is_valid(now))?;
        entry.last_used_at = now;
        Some(&entry.login)
    }

    /// Ends a login.
    pub fn remove(&mut self, secrets: Secrets<'_>) {
        self.0.remove(&secrets.lookup_hash());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANN: Secrets<'_> = Secrets { cookie: "ab", token: "c" };

    #[test]
    fn a_login_needs_both_secrets_and_expires() {
        let mut logins = Logins::default();
        logins.insert(ANN, "ann", 1, Duration::ZERO);
        assert_eq!(logins.get(Secrets { token: "", ..ANN }, Duration::ZERO), None);
        assert_eq!(logins.get(Secrets { cookie: "a", token: "bc" }, Duration::ZERO), None);
        assert_eq!(logins.get(ANN, IDLE_MAX), None);
        let minutes = (0..).map(|minute| Duration::from_secs(60 * minute));
        assert_eq!(minutes.take_while(|now| logins.get(ANN, *now).is_some()).count(), 12 * 60);
    }

    #[test]
    fn many_logins_of_one_role_do_not_end_those_of_another() {
        let mut logins = Logins::default();
        logins.insert(ANN, "ann", 1, Duration::ZERO);
        for n in 0..LOGINS_MAX + 10 {
            logins.insert(Secrets { cookie: &n.to_string(), token: "" }, "bob", 2, Duration::from_secs(1));
        }
        assert_eq!(logins.0.len(), LOGINS_MAX);
        assert_eq!(logins.get(ANN, Duration::from_secs(1)), Some(&1));
    }
}
