//! Rows as other programs see them: Arrow batches, Parquet files, and folders of such files.
//!
//! ```text
//!   datums, or the columnar engine's batches ── Encoder ──► Arrow ── FileWriter ──► Parquet ── Export ──► folder
//!   COPY's text format, parameters ◄────────── decode ──── Arrow ◄─ FileReader ─── Parquet ◄─ Import ─── folder
//! ```
//!
//! No value is changed on its way out. A type that Arrow or Parquet cannot hold is written as text, and a single such
//! value is refused. On the way in, a value becomes text for the input function of its column's type, so it is checked
//! exactly like a field of CSV. Types, files and folders that are not understood are refused.
//!
//! Not here: the columnar engine's own Arrow types (`catalog::types::arrow`), statements (`session`) and Flight SQL
//! (`flight`).

pub mod decode;
mod encode;
mod export;
mod folder;
mod import;
pub mod local_file;
mod location;
mod parquet_file;
mod room;
mod silence_limit;
#[cfg(test)]
mod tests;

pub use arrow::array::RecordBatch;
pub use encode::Encoder;
pub use export::{Export, ExportSpec, PartFile, PartWriter};
pub use folder::Partition;
pub use import::{Import, ImportedFile};
pub use location::open_bucket;
pub use parquet_file::{FileReader, FileWriter, ReceivedFile};
