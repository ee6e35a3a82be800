//! The storage location of backups, on top of the crate `object_store`.

use std::{fs, os::unix::fs::DirBuilderExt, path::PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use bytes::Bytes;
use futures::TryStreamExt;
use object_store::{
    ObjectStore, ObjectStoreExt, aws::AmazonS3Builder, azure::MicrosoftAzureBuilder, gcp::GoogleCloudStorageBuilder,
    local::LocalFileSystem, path::Path, prefix::PrefixStore,
};
use platform::clock::on_thread;

use super::format::{FileEntry, Manifest};

/// The location that backups are stored in: a local directory, or a prefix in a cloud bucket.
pub struct Storage {
    store: Box<dyn ObjectStore>,
    directory: Option<PathBuf>,
    place: String,
}

fn manifest_path(id: u64) -> String {
    format!("manifests/{id:020}.json")
}

/// Converts an error without its source chain, because the library's messages already include their causes.
fn flat(error: object_store::Error) -> anyhow::Error {
    anyhow!("{error}")
}

impl Storage {
    /// Opens a backup location: `DIR`, `s3://…`, `gs://…` or `az://…`. Credentials come from the cloud provider's usual
    /// environment variables. With `create`, a missing local directory is created.
    pub fn open(place: &str, create: bool) -> anyhow::Result<Storage> {
        if !place.contains("://") {
            if create {
                // Restrict access, because a backup holds all rows and all password verifiers.
                fs::DirBuilder::new()
                    .recursive(true)
                    .mode(0o700)
                    .create(place)
                    .with_context(|| format!("{place} cannot be made"))?;
            }
            let directory = fs::canonicalize(place).with_context(|| format!("{place} cannot be opened"))?;
            let store = Box::new(LocalFileSystem::new_with_prefix(&directory).map_err(flat)?);
            return Ok(Storage { store, directory: Some(directory), place: place.to_owned() });
        }
        let url = url::Url::parse(place).with_context(|| format!("{place} is no URL"))?;
        let bucket: Box<dyn ObjectStore> = match url.scheme() {
            "s3" => Box::new(AmazonS3Builder::from_env().with_url(place).build().map_err(flat)?),
            "gs" => Box::new(GoogleCloudStorageBuilder::from_env().with_url(place).build().map_err(flat)?),
            "az" => Box::new(MicrosoftAzureBuilder::from_env().with_url(place).build().map_err(flat)?),
            other => bail!("{other}:// is not known: name a directory, or use s3://, gs:// or az://"),
        };
        let store = Box::new(PrefixStore::new(bucket, Path::from_url_path(url.path())?));
        Ok(Storage { store, directory: None, place: place.to_owned() })
    }

    /// The ids of all backups, oldest first.
    pub async fn ids(&self) -> anyhow::Result<Vec<u64>> {
        let listed: Vec<_> = self.store.list(Some(&"manifests".into())).try_collect().await.map_err(flat)?;
        let mut ids = Vec::from_iter(
            listed.iter().filter_map(|file| file.location.filename()?.strip_suffix(".json")?.parse().ok()),
        );
        ids.sort_unstable();
        Ok(ids)
    }

    /// Reads the manifest of the backup `id`, or of the newest backup.
    pub async fn manifest(&self, id: Option<u64>) -> anyhow::Result<Manifest> {
        let id = match id {
            Some(id) if self.ids().await?.contains(&id) => id,
            Some(id) => bail!("there is no backup {id} in {}: see flaredb backup list", self.place),
            None => self.ids().await?.pop().with_context(|| format!("there is no backup in {}", self.place))?,
        };
        Manifest::decode(&self.get(&manifest_path(id)).await?).with_context(|| manifest_path(id))
    }

    /// A file's content, with its checksum verified.
    pub(super) async fn file(&self, entry: &FileEntry) -> anyhow::Result<Bytes> {
        let content = self.get(&entry.path()).await?;
        ensure!(entry.matches(&content), "{} is damaged: its checksum is wrong", entry.path());
        Ok(content)
    }

    /// Stores a file unless the storage has it already. Returns the bytes written.
    pub(super) async fn put_file(&self, entry: &FileEntry, content: Bytes) -> anyhow::Result<u64> {
        let path = entry.path();
        let is_there = match self.directory {
            // Verify a local file's checksum: nothing else protects it, and reading it costs no network traffic.
            Some(_) => self.file(entry).await.is_ok(),
            None => self.store.head(&path.as_str().into()).await.is_ok_and(|known| known.size == entry.bytes),
        };
        if !is_there {
            self.store.put(&path.as_str().into(), content.into()).await.map_err(flat)?;
        }
        self.sync(&path).await?;
        Ok(if is_there { 0 } else { entry.bytes })
    }

    pub(super) async fn put_manifest(&self, manifest: &Manifest) -> anyhow::Result<()> {
        let path = manifest_path(manifest.id);
        self.store.put(&path.as_str().into(), manifest.encode()?.into()).await.map_err(flat)?;
        self.sync(&path).await
    }

    async fn get(&self, path: &str) -> anyhow::Result<Bytes> {
        match self.store.get(&path.into()).await {
            Err(object_store::Error::NotFound { .. }) => bail!("{path} is missing in {}", self.place),
            found => found.map_err(flat)?.bytes().await.map_err(flat),
        }
    }

    /// Makes a local file and its directories durable. `object_store` syncs nothing.
    async fn sync(&self, path: &str) -> anyhow::Result<()> {
        let Some(file) = self.directory.as_ref().map(|directory| directory.join(path)) else { return Ok(()) };
        let synced = on_thread(move || file.ancestors().take(3).try_for_each(|path| fs::File::open(path)?.sync_all()));
        synced.await.with_context(|| format!("{path} cannot be synced"))
    }
}
