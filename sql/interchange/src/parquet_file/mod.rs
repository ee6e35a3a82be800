//! One Parquet file, written and read with the crate `parquet`.
//!
//! That crate verifies the checksums of pages, but writes none. So FlareDB's files have a CRC-32 of the whole file in
//! their footer's key-value metadata. It is computed with its own digits set to zero. Other programs ignore it.

mod column_types;
mod delta;
mod pages;
mod reader;
mod received;
mod thrift;
mod writer;

use std::fmt::Display;

use catalog::error::{SqlError, sql_error};

pub use self::{reader::FileReader, received::ReceivedFile, writer::FileWriter};

/// The beginning of `created_by` in FlareDB's files. A program that rewrites a file may keep its metadata, and so the
/// checksum counts only together with this name.
const CREATOR: &str = "flaredb";
/// The key of the checksum in the footer's metadata.
const CHECKSUM_KEY: &str = "flaredb.checksum";

fn damage(reason: impl Display) -> SqlError {
    sql_error!(BAD_COPY_FILE_FORMAT, "the file is damaged, or is not a Parquet file").with_detail(reason.to_string())
}

/// Returns the value that the footer has under [`CHECKSUM_KEY`].
fn checksum_text(checksum: u32) -> String {
    format!("crc32:{checksum:08x}")
}

/// Returns the part of `tail`, the end of a file, where `text` occurs last.
fn last_occurrence<'a>(tail: &'a mut [u8], text: &str) -> Option<&'a mut [u8]> {
    let start = tail.windows(text.len().max(1)).rposition(|window| window == text.as_bytes())?;
    Some(&mut tail[start..start + text.len()])
}
