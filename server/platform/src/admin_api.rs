//! The messages, clients and servers of the public package `flaredb.admin.v1`.

use std::time::{Duration, UNIX_EPOCH};

pub use generated::*;
pub use prost_types::{Duration as ProtoDuration, Timestamp as ProtoTime};

#[allow(missing_docs, clippy::all, clippy::too_many_lines)]
mod generated {
    tonic::include_proto!("flaredb.admin.v1");
}

/// Returns the field for a duration in ms.
pub fn duration_of_ms(ms: u64) -> Option<ProtoDuration> {
    Duration::from_millis(ms).try_into().ok()
}

/// Returns the field for a time in ms since 1970.
pub fn time_of_ms(unix_ms: u64) -> Option<ProtoTime> {
    UNIX_EPOCH.checked_add(Duration::from_millis(unix_ms)).map(ProtoTime::from)
}

/// Returns the ms of a duration; 0 if it is absent or negative.
pub fn ms_of(duration: Option<ProtoDuration>) -> u64 {
    duration.and_then(|duration| Duration::try_from(duration).ok()).map_or(0, |duration| duration.as_millis() as u64)
}
