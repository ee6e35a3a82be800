//! The copies of an encrypted location's key, each sealed with the operator's master key.
//!
//! ```text
//!   key, key.copy        the first two
//!   keys/RANDOM          those that a rotation or a renewal has written
//! ```
//!
//! The intact copy with the highest generation counts. Without one nothing can be restored, and a bucket's lifecycle rule
//! takes the oldest files first. So each backup sees to it that there are two young ones.

use anyhow::{Context, ensure};
use bytes::Bytes;
use kv::Clock;
use platform::{clock::SystemClock, key_source::MasterKeys};

use super::{
    encryption::{EncryptionKey, random_bytes},
    location::Location,
};

const FIRST_COPIES: [&str; 2] = ["key", "key.copy"];
const LATER_COPIES: &str = "keys";
/// A copy in a bucket is renewed at this age.
const RENEWAL_AGE_MS: u64 = 20 * 3_600_000;

struct SealedCopy {
    path: String,
    is_young: bool,
    /// Empty if the file cannot be read.
    content: Vec<u8>,
}

/// The files with a location's sealed key, as they were read.
pub(crate) struct SealedCopies<'a> {
    location: &'a Location,
    copies: Vec<SealedCopy>,
    /// Why some file could not be read.
    read_error: Option<anyhow::Error>,
}

impl<'a> SealedCopies<'a> {
    pub async fn read(location: &'a Location) -> anyhow::Result<Self> {
        let mut files = location.list(LATER_COPIES).await?;
        for path in FIRST_COPIES {
            files.extend(location.head(path).await?);
        }

        let mut sealed = SealedCopies { location, copies: Vec::new(), read_error: None };
        for file in files {
            let path = file.location.to_string();
            let age_ms = SystemClock.wall_ms().saturating_add_signed(-file.last_modified.timestamp_millis());
            let content = location.get(&path).await.unwrap_or_else(|error| {
                sealed.read_error = Some(error);
                Bytes::new()
            });
            let is_young = !location.is_bucket() || age_ms < RENEWAL_AGE_MS;
            sealed.copies.push(SealedCopy { path, is_young, content: content.into() });
        }
        Ok(sealed)
    }

    pub fn is_empty(&self) -> bool {
        self.copies.is_empty()
    }

    /// Gives a location without copies a new key, unless another command does so at the same time.
    pub async fn create(location: &'a Location, master_keys: &MasterKeys) -> anyhow::Result<Self> {
        let [first_path, second_path] = FIRST_COPIES;
        location.put_if_absent(first_path, EncryptionKey::random()?.seal(master_keys, 1)?).await?;
        location.put_if_absent(second_path, location.get(first_path).await?).await?;
        SealedCopies::read(location).await
    }

    /// Returns the location's key, and the generation of its newest copy.
    pub fn unseal(&self, master_keys: &MasterKeys) -> anyhow::Result<(EncryptionKey, u64)> {
        let location = self.location;
        ensure!(
            !self.is_empty(),
            "{location} has no file named key: it is not encrypted, has no backup yet, or is not the place that was meant. \
             If its files are lost, put them back, or set the schedule again"
        );

        let contents = Vec::from_iter(self.copies.iter().map(|copy| copy.content.clone()));
        let unsealed = EncryptionKey::unseal(master_keys, &contents, &location.to_string());
        match &self.read_error {
            Some(error) => unsealed.with_context(|| format!("{error:#}")),
            None => unsealed,
        }
    }

    /// Sees to it that two young copies of `key` exist. Fails if the location has another master key or key by now.
    pub async fn renew(self, key: &EncryptionKey, master_keys: &MasterKeys) -> anyhow::Result<()> {
        let generation_of = |copy: &SealedCopy| master_keys.unseal(std::slice::from_ref(&copy.content));
        let is_damaged = |copy| matches!(generation_of(copy), Err(platform::key_source::UnsealError::Damaged));
        if self.copies.iter().all(is_damaged) {
            // What could not be read may be a later generation, so it stays.
            return self.add_two(key.seal(master_keys, 1)?).await;
        }

        let (stored_key, generation) = self.unseal(master_keys)?;
        ensure!(stored_key.is_same(key), "{} has another key by now", self.location);
        let is_current = |copy: &&SealedCopy| generation_of(copy).is_ok_and(|file| file.generation == generation);
        let current = Vec::from_iter(self.copies.iter().filter(is_current));
        if current.iter().filter(|copy| copy.is_young).count() >= 2 {
            return Ok(());
        }

        // The bytes are copied, so that only a rotation decides which master key seals the location.
        self.add_two(current[0].content.clone().into()).await?;
        let replaced = current.iter().map(|copy| copy.path.clone()).filter(|path| path.starts_with(LATER_COPIES));
        // A copy that stays does no harm.
        let _ = self.location.delete(replaced.collect()).await;
        Ok(())
    }

    /// Seals the key with the current master key, and deletes the copies that the others open.
    pub async fn rotate(self, master_keys: &MasterKeys) -> anyhow::Result<()> {
        let (key, generation) = self.unseal(master_keys)?;
        self.add_two(key.seal(master_keys, generation + 1)?).await?;

        let deleted = self.location.delete(self.copies.into_iter().map(|copy| copy.path).collect()).await;
        deleted.context(
            "the new key is in use, but the old one still opens a file that cannot be deleted. Run the command again once \
             the bucket's retention has passed",
        )
    }

    async fn add_two(&self, content: Bytes) -> anyhow::Result<()> {
        for _ in 0..2 {
            let path = format!("{LATER_COPIES}/{}", hex::encode(random_bytes::<8>()?));
            self.location.put(&path, content.clone()).await?;
        }
        Ok(())
    }
}
