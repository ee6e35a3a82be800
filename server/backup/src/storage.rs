//! The storage location of backups, on top of the crate `object_store`.

use std::{fmt, fs, os::unix::fs::DirBuilderExt, path::PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, future, stream};
use object_store::{ObjectStore, ObjectStoreExt, PutMode, local::LocalFileSystem, path::Path, prefix::PrefixStore};
use platform::{
    clock::on_thread,
    key_source::{KeySource, MasterKeys},
};
use proto::{Timestamp, clock_history::ClockHistory};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    encryption::{self, EncryptionKey, KEY_COPIES},
    format::{self, FORMAT, FileEntry, LocationReservation, Manifest, RESERVATION, SegmentManifest, StandbyMarker},
    local_file,
    timeline::{self, Span},
};

/// The location that backups are stored in: a local directory, or a prefix in a cloud bucket. It is displayed as the
/// user has named it.
pub struct Storage {
    store: Box<dyn ObjectStore>,
    directory: Option<PathBuf>,
    location: String,
    key: Option<EncryptionKey>,
    /// Whether a write fails unless the location has its [`LocationReservation`]. A schedule would otherwise go on in an empty
    /// directory after a file system was unmounted.
    needs_reservation: bool,
}

impl fmt::Display for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.location)
    }
}

/// The error of an access to the location, as opposed to a missing or damaged file.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct UnreachableLocation(String);

/// Converts an error without its source chain, because the library's messages already include their causes.
fn flatten_error(error: object_store::Error) -> anyhow::Error {
    UnreachableLocation(error.to_string()).into()
}

impl Storage {
    /// Opens a backup location: `DIR`, `s3://…`, `gs://…` or `az://…`. Credentials come from the cloud provider's usual
    /// environment variables. With `create`, a missing local directory is created. With a `key_source`, all files
    /// are encrypted, and `create` gives an empty location its key. Fails if the location has another master key.
    pub async fn open(place: &str, create: bool, key_source: Option<KeySource>) -> anyhow::Result<Storage> {
        let Some(key_source) = key_source else { return Storage::open_without_key(place, create) };
        let master_keys = on_thread(move || key_source.read()).await?;

        let storage = Storage::open_without_key(place, create)?;
        if create {
            storage.create_missing_key_copies(&master_keys).await?;
        }
        let (key, _) = storage.read_key(&master_keys).await?;
        Ok(Storage { key: Some(key), ..storage })
    }

    /// Seals the key of a location with the first of the source's master keys, and returns that one's fingerprint. The
    /// source must also have the master key that seals it now. No other file changes.
    pub async fn rotate_master_key(place: &str, key_source: KeySource) -> anyhow::Result<String> {
        let master_keys = on_thread(move || key_source.read()).await?;
        let storage = Storage::open_without_key(place, false)?;
        let (key, generation) = storage.read_key(&master_keys).await?;

        let file = key.seal(&master_keys, generation + 1)?;
        for path in KEY_COPIES {
            storage.put(path, file.clone()).await?;
        }
        Ok(master_keys.fingerprint().to_string())
    }

    /// Returns the location's key, and the generation of its newest copy.
    async fn read_key(&self, master_keys: &MasterKeys) -> anyhow::Result<(EncryptionKey, u64)> {
        let copies = self.read_key_copies().await?;
        ensure!(
            copies.iter().any(|copy| !copy.is_empty()),
            "{self} has no file named key: it is not encrypted, has no backup yet, or is not the place that was meant"
        );
        EncryptionKey::unseal(master_keys, &copies, &self.location)
    }

    /// Returns the files with the location's sealed key. A missing one is empty.
    async fn read_key_copies(&self) -> anyhow::Result<Vec<Vec<u8>>> {
        let mut copies = Vec::new();
        for path in KEY_COPIES {
            copies.push(self.get_stored(path).await?.map(Vec::from).unwrap_or_default());
        }
        Ok(copies)
    }

    /// Gives an empty location a key, and completes the copies of a key whose creation was interrupted.
    async fn create_missing_key_copies(&self, master_keys: &MasterKeys) -> anyhow::Result<()> {
        let [first_path, second_path] = KEY_COPIES;
        if self.file_size(second_path).await?.is_some() {
            return Ok(());
        }

        let is_empty = self.ids().await?.is_empty() && self.file_size(RESERVATION).await?.is_none();
        if is_empty {
            // Of two commands that begin at once, only one may choose the key.
            let file = EncryptionKey::random()?.seal(master_keys, 1)?;
            match self.store.put_opts(&first_path.into(), file.into(), PutMode::Create.into()).await {
                Ok(_) | Err(object_store::Error::AlreadyExists { .. }) => self.sync(first_path).await?,
                Err(error) => return Err(flatten_error(error)),
            }
        }

        let (key, generation) = self.read_key(master_keys).await?;
        self.put(second_path, key.seal(master_keys, generation)?).await
    }

    fn open_without_key(place: &str, create: bool) -> anyhow::Result<Storage> {
        let storage = |store: Box<dyn ObjectStore>, directory| Storage {
            store,
            directory,
            location: place.to_owned(),
            key: None,
            needs_reservation: false,
        };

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
            let store = Box::new(LocalFileSystem::new_with_prefix(&directory).map_err(flatten_error)?);
            return Ok(storage(store, Some(directory)));
        }

        let (bucket, prefix) = interchange::open_bucket(place).map_err(|error| anyhow!("{}", error.message))?;
        let store = Box::new(PrefixStore::new(bucket, prefix));
        Ok(storage(store, None))
    }

    /// Returns whether the files are encrypted.
    pub(crate) fn is_encrypted(&self) -> bool {
        self.key.is_some()
    }

    /// Fails if a schedule of another cluster than `cluster`, or with another key, has reserved the location.
    pub(crate) async fn check_cluster(&self, cluster: u64) -> anyhow::Result<()> {
        if self.file_size(RESERVATION).await?.is_some() {
            let reservation = format::decode_reservation(&self.get(RESERVATION).await?).context(RESERVATION)?;
            ensure!(reservation.cluster == cluster, "{self} belongs to another cluster's schedule: use a new place");
        }
        Ok(())
    }

    /// Reserves the location for the schedule of the cluster `cluster`. Fails if it has files of another cluster or of
    /// another key.
    pub(crate) async fn reserve_for(&self, cluster: u64) -> anyhow::Result<()> {
        self.check_cluster(cluster).await?;
        if self.file_size(RESERVATION).await?.is_none() {
            for id in self.ids().await? {
                let manifest = self.manifest(id).await?;
                ensure!(manifest.cluster == cluster, "{self} has backups of another cluster: use a new place");
            }
        }
        self.put_json(RESERVATION, &LocationReservation { format: FORMAT, cluster }).await
    }

    /// Returns the location for use by the schedule of the cluster `cluster`, which must have reserved it. Fails
    /// unless it can be written, so that no node reads a backlog of changes in vain.
    pub(crate) async fn for_schedule(self, cluster: u64) -> anyhow::Result<Storage> {
        self.require_reservation().await?;
        self.check_cluster(cluster).await?;
        self.put_json(RESERVATION, &LocationReservation { format: FORMAT, cluster }).await?;
        Ok(Storage { needs_reservation: true, ..self })
    }

    async fn require_reservation(&self) -> anyhow::Result<()> {
        ensure!(
            self.file_size(RESERVATION).await?.is_some(),
            "{RESERVATION} is missing in {self}: all nodes must see the same files there"
        );
        Ok(())
    }

    /// Returns the paths of all files in a folder.
    pub(crate) async fn list_paths(&self, folder: &str) -> anyhow::Result<Vec<String>> {
        let files = self.store.list(Some(&folder.into()));
        files.map_ok(|file| file.location.to_string()).try_collect().await.map_err(flatten_error)
    }

    /// The ids of all backups, oldest first.
    pub async fn ids(&self) -> anyhow::Result<Vec<u64>> {
        let paths = self.list_paths(format::MANIFESTS).await?;
        let mut ids = Vec::from_iter(paths.iter().filter_map(|path| format::manifest_id(path)));
        ids.sort_unstable();
        Ok(ids)
    }

    /// The spans of all segments of the change log, in ascending order.
    pub(crate) async fn list_segments(&self) -> anyhow::Result<Vec<Span>> {
        self.list_segments_from(Timestamp::ZERO).await
    }

    /// Like [`Self::list_segments`], without those that begin before `since`. A bucket does not even send their names.
    pub(crate) async fn list_segments_from(&self, since: Timestamp) -> anyhow::Result<Vec<Span>> {
        let offset = Path::from(format::segment_path_prefix(since));
        let files = self.store.list_with_offset(Some(&format::LOG.into()), &offset);
        let paths: Vec<String> =
            files.map_ok(|file| file.location.to_string()).try_collect().await.map_err(flatten_error)?;
        let mut spans = Vec::from_iter(paths.iter().filter_map(|path| format::segment_span(path)));
        spans.sort_unstable();
        Ok(spans)
    }

    /// The last timestamp in the change log, or zero if there is no log.
    pub(crate) async fn log_end(&self) -> anyhow::Result<Timestamp> {
        Ok(self.list_segments().await?.iter().map(|segment| segment.until).max().unwrap_or(Timestamp::ZERO))
    }

    /// The ids of all backups, oldest first, each with the latest time to which the change log brings it forward.
    pub async fn windows(&self) -> anyhow::Result<Vec<(u64, Option<Timestamp>)>> {
        let ids = self.ids().await?;
        let log = timeline::merge_spans(self.list_segments().await?);
        Ok(ids.into_iter().map(|id| (id, timeline::latest_restorable_ts(&log, Timestamp(id)))).collect())
    }

    /// Returns the later of the clock histories in the newest backup and in the end of the change log. Fails if one of
    /// these manifests cannot be read, because an older history may lack a jump.
    pub async fn clock_history(&self) -> anyhow::Result<ClockHistory> {
        let mut history = ClockHistory::default();
        if let Some(id) = self.ids().await?.pop() {
            history = self.manifest(id).await?.clock_history;
        }

        let Some(last) = self.list_segments().await?.into_iter().max_by_key(|span| span.until) else {
            return Ok(history);
        };
        let of_log = self.read_segment(last).await?.clock_history;
        Ok(if of_log.revision() > history.revision() { of_log } else { history })
    }

    /// Reads the manifest of the backup `id`.
    pub async fn manifest(&self, id: u64) -> anyhow::Result<Manifest> {
        let path = format::manifest_path(id);
        let manifest: Manifest = self.get_json(&path).await?;
        ensure!(manifest.id == id, "{path} describes another backup");
        Ok(manifest)
    }

    /// Reads the manifest of a segment of the change log.
    pub(crate) async fn read_segment(&self, span: Span) -> anyhow::Result<SegmentManifest> {
        let path = format::segment_path(span);
        let segment: SegmentManifest = self.get_json(&path).await?;
        ensure!((segment.since, segment.until) == (span.since.0, span.until.0), "{path} describes another segment");
        Ok(segment)
    }

    /// A file's content, with its checksum verified.
    pub(crate) async fn read_file(&self, entry: &FileEntry) -> anyhow::Result<Bytes> {
        let content = self.get(&entry.name).await?;
        ensure!(entry.matches(&content), "{} is damaged: its checksum is wrong", entry.name);
        Ok(content)
    }

    /// Stores a file of a backup unless the storage has it already. Returns the bytes written.
    pub(crate) async fn put_file(&self, entry: &FileEntry, content: Bytes) -> anyhow::Result<u64> {
        let path = &entry.name;
        let stored_bytes = entry.bytes + if self.is_encrypted() { encryption::OVERHEAD_BYTES } else { 0 };
        let is_there = match self.directory {
            // Verify a local file's checksum: nothing else protects it, and reading it costs no network traffic.
            Some(_) => self.read_file(entry).await.is_ok(),
            None => self.file_size(path).await.is_ok_and(|size| size == Some(stored_bytes)),
        };
        if is_there { self.sync(path).await.map(|()| 0) } else { self.put(path, content).await.map(|()| entry.bytes) }
    }

    pub(crate) async fn put_manifest(&self, manifest: &Manifest) -> anyhow::Result<()> {
        self.put_json(&format::manifest_path(manifest.id), manifest).await
    }

    pub(crate) async fn put_segment(&self, segment: &SegmentManifest) -> anyhow::Result<()> {
        let span = Span { since: Timestamp(segment.since), until: Timestamp(segment.until) };
        self.put_json(&format::segment_path(span), segment).await
    }

    /// Stores the marker of the standby with the cluster id `cluster`.
    pub(crate) async fn put_standby_marker(&self, cluster: u64, marker: &StandbyMarker) -> anyhow::Result<()> {
        self.put_json(&format::standby_marker_path(cluster), marker).await
    }

    /// Reads the markers of all standbys, each with its path.
    pub(crate) async fn standby_markers(&self) -> anyhow::Result<Vec<(String, StandbyMarker)>> {
        let mut markers = Vec::new();
        for path in self.list_paths(format::STANDBYS).await? {
            let marker = format::decode_standby_marker(&self.get(&path).await?).with_context(|| path.clone())?;
            markers.push((path, marker));
        }
        Ok(markers)
    }

    async fn put_json(&self, path: &str, manifest: &impl Serialize) -> anyhow::Result<()> {
        self.put(path, format::encode(manifest)?.into()).await
    }

    /// Stores a file durably.
    pub(crate) async fn put(&self, path: &str, content: Bytes) -> anyhow::Result<()> {
        if self.needs_reservation {
            self.require_reservation().await?;
        }
        let file = encryption::seal(self.key.as_ref(), path, content)?;
        match self.directory.clone() {
            Some(directory) => {
                let name = path.to_owned();
                let written = on_thread(move || local_file::write(&directory, &name, &file)).await;
                written.with_context(|| format!("{path} cannot be written"))?;
            }
            None => {
                self.store.put(&path.into(), file.into()).await.map_err(flatten_error)?;
            }
        }
        self.sync(path).await
    }

    /// Deletes files. Those that are already gone are no error.
    pub(crate) async fn delete(&self, paths: Vec<String>) -> anyhow::Result<()> {
        let paths = stream::iter(paths).map(|path| Ok(Path::from(path))).boxed();
        let deletions = self.store.delete_stream(paths).map(|outcome| match outcome {
            Ok(_) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(flatten_error(error)),
        });
        deletions.try_for_each(|()| future::ok(())).await
    }

    /// Returns the stored size of a file in bytes, or `None` if it is missing.
    async fn file_size(&self, path: &str) -> anyhow::Result<Option<u64>> {
        match self.store.head(&path.into()).await {
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            found => Ok(Some(found.map_err(flatten_error)?.size)),
        }
    }

    async fn get_json<M: Serialize + DeserializeOwned>(&self, path: &str) -> anyhow::Result<M> {
        format::decode(&self.get(path).await?).with_context(|| path.to_owned())
    }

    async fn get(&self, path: &str) -> anyhow::Result<Bytes> {
        let Some(file) = self.get_stored(path).await? else { bail!("{path} is missing in {self}") };
        encryption::open(self.key.as_ref(), path, file)
    }

    /// Returns a file as it is stored, or `None` if it is missing.
    async fn get_stored(&self, path: &str) -> anyhow::Result<Option<Bytes>> {
        match self.store.get(&path.into()).await {
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            found => Ok(Some(found.map_err(flatten_error)?.bytes().await.map_err(flatten_error)?)),
        }
    }

    /// Makes a local file and its directories durable. `object_store` syncs nothing.
    async fn sync(&self, path: &str) -> anyhow::Result<()> {
        let Some(file) = self.directory.as_ref().map(|directory| directory.join(path)) else { return Ok(()) };
        let synced = on_thread(move || file.ancestors().take(3).try_for_each(|path| fs::File::open(path)?.sync_all()));
        synced.await.with_context(|| format!("{path} cannot be synced"))
    }
}
