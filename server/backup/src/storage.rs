//! The files of a backup location by their meaning: manifests, segments of the change log, data files and markers.
//! This layer encodes, encrypts and checks them.

use std::{collections::BTreeMap, fmt};

use anyhow::{Context, ensure};
use bytes::Bytes;
use platform::{
    clock::on_thread,
    key_source::{KeySource, MasterKeys},
};
use proto::{Timestamp, clock_history::ClockHistory};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    encryption::{self, EncryptionKey, KeyMismatch},
    format::{self, FORMAT, FileEntry, LocationReservation, Manifest, RESERVATION, SegmentManifest, StandbyMarker},
    location::Location,
    sealed_key::SealedCopies,
    timeline::{self, Span},
};

/// How many of the newest manifests are tried for what any of them tells.
const NEWEST_TRIED: usize = 8;

/// A backup location with its key. It is displayed as the user has named it.
pub struct Storage {
    location: Location,
    key: Option<(EncryptionKey, KeySource)>,
    /// Whether a write first calls [`Storage::check_mounted`].
    is_of_schedule: bool,
}

impl fmt::Display for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.location.fmt(f)
    }
}

async fn read_master_keys(source: &KeySource) -> anyhow::Result<MasterKeys> {
    let source = source.clone();
    on_thread(move || source.read()).await
}

impl Storage {
    /// Opens a backup location: `DIR`, `s3://…`, `gs://…` or `az://…`. Credentials come from the cloud provider's usual
    /// environment variables. With `create`, a missing local directory is created. With a `key_source`, all files
    /// are encrypted, and `create` gives an empty location its key. Fails if the location has another master key.
    pub async fn open(place: &str, create: bool, key_source: Option<KeySource>) -> anyhow::Result<Storage> {
        let master_keys = match &key_source {
            Some(source) => Some(read_master_keys(source).await?),
            None => None,
        };
        let storage = Storage { location: Location::open(place, create)?, key: None, is_of_schedule: false };

        let mut copies = SealedCopies::read(&storage.location).await?;
        let Some((key_source, master_keys)) = key_source.zip(master_keys) else {
            ensure!(copies.is_empty(), KeyMismatch::Missing(place.to_owned()));
            return Ok(storage);
        };

        if create && copies.is_empty() && storage.ids().await?.is_empty() && !storage.exists(RESERVATION).await? {
            copies = SealedCopies::create(&storage.location, &master_keys).await?;
        }
        let (key, _) = copies.unseal(&master_keys)?;
        Ok(Storage { key: Some((key, key_source)), ..storage })
    }

    /// Seals the key of a location with the first of the source's master keys, and returns that one's fingerprint. The
    /// source must also have the master key that seals it now. No other file changes.
    pub async fn rotate_master_key(place: &str, key_source: KeySource) -> anyhow::Result<String> {
        let master_keys = read_master_keys(&key_source).await?;
        SealedCopies::read(&Location::open(place, false)?).await?.rotate(&master_keys).await?;
        Ok(master_keys.fingerprint().to_string())
    }

    /// Writes the location's sealed key again if its copies are old, damaged or lost.
    pub(crate) async fn renew_key(&self) -> anyhow::Result<()> {
        let Some((key, source)) = &self.key else { return Ok(()) };
        SealedCopies::read(&self.location).await?.renew(key, &read_master_keys(source).await?).await
    }

    /// Returns from where the master key comes, if the files are encrypted.
    pub(crate) fn key_source(&self) -> Option<&KeySource> {
        self.key.as_ref().map(|(_, source)| source)
    }

    /// Returns the location's files as bytes.
    pub(crate) fn location(&self) -> &Location {
        &self.location
    }

    /// Returns the cluster whose schedule writes here. The log tells that too, so the reservation may be lost.
    async fn owner(&self) -> anyhow::Result<Option<u64>> {
        let reservation = self.get(RESERVATION).await.and_then(|file| format::decode_unversioned(&file));
        if let Ok(LocationReservation { cluster, .. }) = reservation {
            return Ok(Some(cluster));
        }
        Ok(self.newest_segment().await?.map(|segment| segment.cluster))
    }

    /// Fails if the schedule of another cluster than `cluster` writes here.
    pub(crate) async fn check_cluster(&self, cluster: u64) -> anyhow::Result<()> {
        let is_own = self.owner().await?.is_none_or(|owner| owner == cluster);
        ensure!(is_own, "{self} belongs to another cluster's schedule: use a new place");
        Ok(())
    }

    /// Reserves the location for the schedule of the cluster `cluster`. Fails if it has files of another cluster, or
    /// cannot be written.
    pub async fn reserve_for(&self, cluster: u64) -> anyhow::Result<()> {
        self.check_cluster(cluster).await?;
        if self.exists(RESERVATION).await? {
            return self.probe().await;
        }

        for id in self.ids().await? {
            let is_own = match self.manifest(id).await {
                Err(error) if format::is_foreign(&error) => return Err(error),
                manifest => manifest.ok().is_none_or(|manifest| manifest.cluster == cluster),
            };
            ensure!(is_own, "{self} has backups of another cluster: use a new place");
        }
        self.put_json(RESERVATION, &LocationReservation { format: FORMAT, cluster }).await
    }

    /// Returns the location for use by the schedule of the cluster `cluster`, which must have reserved it. Fails
    /// unless it can be written, so that no node reads a backlog of changes in vain.
    pub(crate) async fn for_schedule(self, cluster: u64) -> anyhow::Result<Storage> {
        let storage = Storage { is_of_schedule: true, ..self };
        storage.check_cluster(cluster).await?;
        storage.probe().await?;
        Ok(storage)
    }

    /// Fails if this is a directory without a trace of its schedule, as after its file system was unmounted.
    pub(crate) async fn check_mounted(&self) -> anyhow::Result<()> {
        let is_mounted = self.location.is_bucket() || self.exists(RESERVATION).await? || !self.ids().await?.is_empty();
        ensure!(
            is_mounted,
            "{RESERVATION} is missing in {self}: all nodes must see the same files there. If they are gone for good, set the schedule again"
        );
        Ok(())
    }

    /// Writes a file that nobody reads.
    async fn probe(&self) -> anyhow::Result<()> {
        let path = format!("{}/{}", format::PROBES, hex::encode(encryption::random_bytes::<8>()?));
        self.put(&path, Bytes::from_static(b"\n")).await?;
        // The retention deletes one that stays.
        let _ = self.location.delete(vec![path]).await;
        Ok(())
    }

    pub(crate) async fn exists(&self, path: &str) -> anyhow::Result<bool> {
        Ok(self.location.head(path).await?.is_some())
    }

    /// The ids of all backups, oldest first.
    pub async fn ids(&self) -> anyhow::Result<Vec<u64>> {
        let paths = self.location.paths(format::MANIFESTS).await?;
        let mut ids = Vec::from_iter(paths.iter().filter_map(|path| format::manifest_id(path)));
        ids.sort_unstable();
        Ok(ids)
    }

    /// The spans of all segments of the change log, in ascending order.
    pub(crate) async fn list_segments(&self) -> anyhow::Result<Vec<Span>> {
        self.list_segments_from(Timestamp::ZERO).await
    }

    /// Like [`Self::list_segments`], without those that begin before `since`.
    pub(crate) async fn list_segments_from(&self, since: Timestamp) -> anyhow::Result<Vec<Span>> {
        let paths = self.location.paths_after(format::LOG, &format::segment_path_prefix(since)).await?;
        let mut spans = Vec::from_iter(paths.iter().filter_map(|path| format::segment_span(path)));
        spans.sort_unstable();
        Ok(spans)
    }

    /// The last timestamp in the change log, or zero if there is no log.
    pub(crate) async fn log_end(&self) -> anyhow::Result<Timestamp> {
        Ok(self.list_segments().await?.iter().map(|segment| segment.until).max().unwrap_or(Timestamp::ZERO))
    }

    /// Fails if data files show that the change log has gone on beyond `end`, although no segment does. A crash leaves
    /// only files of the segment that begins there.
    pub(crate) async fn check_log_ends_at(&self, end: Timestamp) -> anyhow::Result<()> {
        let paths = self.location.paths_after(format::CHANGES, &format!("{}/{:020}", format::CHANGES, end.0)).await?;
        let Some(last_start) = paths.iter().filter_map(|path| format::file_timestamp(path)).max() else {
            return Ok(());
        };

        // The log is listed afterwards, because it may be growing.
        let is_whole = last_start <= end || last_start <= self.log_end().await?;
        ensure!(is_whole, "the end of the change log is missing: {self} has later files in changes/ than in log/");
        Ok(())
    }

    /// The ids of all backups, oldest first, each with the latest time to which the change log brings it forward.
    pub async fn windows(&self) -> anyhow::Result<Vec<(u64, Option<Timestamp>)>> {
        let ids = self.ids().await?;
        let log = timeline::merge_spans(self.list_segments().await?);
        Ok(ids.into_iter().map(|id| (id, timeline::latest_restorable_ts(&log, Timestamp(id)))).collect())
    }

    /// Returns the newest manifest of a backup that can be read. Fails if that of a newer one is of another key or
    /// version.
    pub(crate) async fn newest_manifest(&self) -> anyhow::Result<Option<Manifest>> {
        for id in self.ids().await?.into_iter().rev().take(NEWEST_TRIED) {
            match self.manifest(id).await {
                Ok(manifest) => return Ok(Some(manifest)),
                Err(error) if format::is_foreign(&error) => return Err(error),
                Err(_) => {}
            }
        }
        Ok(None)
    }

    /// Returns the newest segment whose manifest can be read.
    async fn newest_segment(&self) -> anyhow::Result<Option<SegmentManifest>> {
        for span in self.list_segments().await?.into_iter().rev().take(NEWEST_TRIED) {
            if let Ok(segment) = self.read_segment(span).await {
                return Ok(Some(segment));
            }
        }
        Ok(None)
    }

    /// Returns the newest clock history that can be read. It has the jumps before all times that can be restored.
    pub async fn clock_history(&self) -> anyhow::Result<ClockHistory> {
        let of_backup = self.newest_manifest().await?.map(|manifest| manifest.clock_history);
        let of_log = self.newest_segment().await?.map(|segment| segment.clock_history);
        Ok(of_log.into_iter().chain(of_backup).max_by_key(ClockHistory::revision).unwrap_or_default())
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

    pub(crate) async fn put_manifest(&self, manifest: &Manifest) -> anyhow::Result<()> {
        self.put_json(&format::manifest_path(manifest.id), manifest).await
    }

    pub(crate) async fn put_segment(&self, segment: &SegmentManifest) -> anyhow::Result<()> {
        let span = Span { since: Timestamp(segment.since), until: Timestamp(segment.until) };
        self.put_json(&format::segment_path(span), segment).await
    }

    /// Stores a marker of the standby with the cluster id `cluster`, in the place of its earlier ones.
    pub(crate) async fn put_standby_marker(&self, cluster: u64, marker: &StandbyMarker) -> anyhow::Result<()> {
        let path = format::standby_marker_path(cluster, marker);
        let mut earlier = self.standby_marker_paths().await?.remove(&cluster).unwrap_or_default();
        if earlier.extract_if(.., |earlier| *earlier == path).count() == 0 {
            self.put_json(&path, marker).await?;
        }

        // Only the newest counts. The schedule deletes the oldest, which a bucket's retention lets go first.
        let _ = self.location.delete(earlier.pop().into_iter().collect()).await;
        Ok(())
    }

    /// Returns the paths of each standby's markers, oldest first.
    pub(crate) async fn standby_marker_paths(&self) -> anyhow::Result<BTreeMap<u64, Vec<String>>> {
        let mut paths = self.location.paths(format::STANDBYS).await?;
        paths.sort_by_key(|path| (path.len(), path.clone()));

        let mut by_standby = BTreeMap::<u64, Vec<String>>::new();
        for path in paths {
            if let Some(cluster) = format::standby_of_marker(&path) {
                by_standby.entry(cluster).or_default().push(path);
            }
        }
        Ok(by_standby)
    }

    /// Returns the marker at `path`. Its name has it too, unless release 0.2 wrote it.
    pub(crate) async fn standby_marker(&self, path: &str) -> anyhow::Result<StandbyMarker> {
        match format::standby_marker_in_name(path) {
            Some(marker) => Ok(marker),
            None => format::decode_unversioned(&self.get(path).await?).with_context(|| path.to_owned()),
        }
    }

    async fn put_json(&self, path: &str, manifest: &impl Serialize) -> anyhow::Result<()> {
        self.put(path, format::encode(manifest)?.into()).await
    }

    /// Stores a file durably, under a name that no other attempt has had.
    pub(crate) async fn put(&self, path: &str, content: Bytes) -> anyhow::Result<()> {
        if self.is_of_schedule {
            self.check_mounted().await?;
        }
        self.location.put(path, encryption::seal(self.file_key(), path, content)?).await
    }

    async fn get_json<M: Serialize + DeserializeOwned>(&self, path: &str) -> anyhow::Result<M> {
        format::decode(&self.get(path).await?).with_context(|| path.to_owned())
    }

    async fn get(&self, path: &str) -> anyhow::Result<Bytes> {
        encryption::open(self.file_key(), path, self.location.get(path).await?)
    }

    fn file_key(&self) -> Option<&EncryptionKey> {
        self.key.as_ref().map(|(key, _)| key)
    }
}
