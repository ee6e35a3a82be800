//! An export: a folder of Parquet files that is visibly incomplete until it ends.
//!
//! ```text
//!   INCOMPLETE-ID.parquet    written first and deleted last; it is no Parquet file, so readers of *.parquet fail
//!   _ID-WRITER-N.tmp         a part that some node has written for one attempt to run the query
//!   part-000001.parquet      a part that the gateway has written, or renamed because its attempt succeeded
//!   _flaredb_export.json     the list of parts
//! ```
//!
//! Only the gateway gives parts their final names. So a task of a failed attempt can never add rows, however late it
//! writes. Each part is stored with one put, which leaves no unfinished upload behind.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray, Int64Array, RecordBatch, StringArray},
    datatypes::{Int64Type, Schema, SchemaRef},
};
use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult, SqlState},
    types::{ColumnType, PgType, arrow::stored_field},
};
use futures::{StreamExt, TryStreamExt, stream};
use object_store::{ObjectMeta, ObjectStoreExt};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    encode::Encoder,
    location::{INCOMPLETE, Location, MANIFEST, io_error},
    parquet_file::FileWriter,
};

/// A part ends once it has this many bytes.
const PART_BYTES: usize = 32 << 20;
/// The number of parts that are renamed at a time.
const CONCURRENT_RENAMES: usize = 8;
/// The end of the name of a part that still belongs to an attempt.
const TEMPORARY: &str = ".tmp";

/// A file of an export.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartFile {
    /// The file's name in the export's folder.
    pub name: String,
    /// The number of rows.
    pub rows: i64,
    /// The file's size.
    pub bytes: i64,
}

/// The contents of the file [`MANIFEST`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub parts: Vec<PartFile>,
}

impl PartFile {
    /// The types of the columns of [`PartFile::schema`].
    pub const TYPES: [PgType; 3] = [PgType::Text, PgType::Int8, PgType::Int8];

    /// Returns the schema of the rows by which the columnar engine reports its files: name, rows and bytes.
    pub fn schema() -> SchemaRef {
        let columns = ["name", "rows", "bytes"].into_iter().zip(Self::TYPES);
        Arc::new(Schema::new(Vec::from_iter(columns.map(|(name, pg_type)| stored_field(name, pg_type.plain())))))
    }

    /// Returns this file as one row of [`PartFile::schema`].
    pub fn to_batch(&self) -> RecordBatch {
        let number = |number: i64| Arc::new(Int64Array::from(vec![number])) as ArrayRef;
        let columns = vec![Arc::new(StringArray::from(vec![&*self.name])), number(self.rows), number(self.bytes)];
        RecordBatch::try_new(Self::schema(), columns).expect("the columns have the types of the schema")
    }

    fn from_batch(batch: &RecordBatch) -> Option<Vec<Self>> {
        let [names, rows, bytes] = batch.columns() else { return None };
        let names = names.as_string_opt::<i32>()?;
        let rows = rows.as_primitive_opt::<Int64Type>()?;
        let bytes = bytes.as_primitive_opt::<Int64Type>()?;
        let part = |at| PartFile { name: names.value(at).to_owned(), rows: rows.value(at), bytes: bytes.value(at) };
        Some((0..batch.num_rows()).map(part).collect())
    }
}

/// What a node needs to write parts of an export. It has no credentials: each node uses its own.
#[derive(Debug, Serialize, Deserialize)]
pub struct ExportSpec {
    url: String,
    id: String,
    /// The name, type oid and type modifier of each column. All types are built in.
    columns: Vec<(String, u32, i32)>,
}

impl ExportSpec {
    /// Parses the result of [`Export::spec`]. Fails with XX000.
    pub fn decode(bytes: &[u8]) -> SqlResult<Self> {
        serde_json::from_slice(bytes)
            .map_err(|error| SqlError::internal(format!("a bad export specification: {error}")))
    }

    /// Returns the encoder for the export's rows, and a writer whose parts have names that no other writer uses.
    pub fn open(&self) -> SqlResult<(Encoder, PartWriter)> {
        let columns = self.columns.iter().map(|(name, oid, type_mod)| {
            let pg_type = PgType::from_oid(*oid).ok_or_else(|| SqlError::internal("an export has an unknown type"))?;
            Ok((name.as_str(), ColumnType { pg_type, type_mod: *type_mod }))
        });
        let encoder = Encoder::new(columns.collect::<SqlResult<Vec<_>>>()?);
        let prefix = format!("_{}-{}", self.id, Uuid::new_v4().simple());
        let writer = PartWriter::new(Location::open(&self.url)?, encoder.schema(), Some(prefix))?;
        Ok((encoder, writer))
    }
}

/// Writes batches as consecutive parts. It holds the current part in memory.
pub struct PartWriter {
    location: Location,
    schema: SchemaRef,
    /// The beginning of the temporary names of the parts; `None` if they get their final names at once.
    temporary_prefix: Option<String>,
    file: FileWriter,
    /// The finished row groups of the current part.
    chunks: Vec<Bytes>,
    rows: usize,
    part_count: usize,
}

fn final_name(number: usize) -> String {
    format!("part-{number:06}.parquet")
}

impl PartWriter {
    fn new(location: Location, schema: &SchemaRef, temporary_prefix: Option<String>) -> SqlResult<Self> {
        let file = FileWriter::new(schema)?;
        let schema = Arc::clone(schema);
        Ok(PartWriter { location, schema, temporary_prefix, file, chunks: Vec::new(), rows: 0, part_count: 0 })
    }

    /// Adds rows to the current part. Returns whether the part is full.
    pub fn write(&mut self, batch: &RecordBatch) -> SqlResult<bool> {
        self.rows += batch.num_rows();
        self.chunks.extend(Some(self.file.write(batch)?).filter(|chunk| !chunk.is_empty()));
        Ok(self.chunk_bytes() >= PART_BYTES)
    }

    fn chunk_bytes(&self) -> usize {
        self.chunks.iter().map(Bytes::len).sum()
    }

    /// Returns the memory that the current part takes, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.chunk_bytes() + self.file.memory_bytes()
    }

    /// Returns whether the current part has no rows.
    pub fn is_empty(&self) -> bool {
        self.rows == 0
    }

    /// Stores the current part, and begins the next. Fails with 58030.
    pub async fn store_part(&mut self) -> SqlResult<PartFile> {
        self.chunks.push(std::mem::replace(&mut self.file, FileWriter::new(&self.schema)?).finish()?);
        self.part_count += 1;
        let name = match &self.temporary_prefix {
            Some(prefix) => format!("{prefix}-{:06}{TEMPORARY}", self.part_count),
            None => final_name(self.part_count),
        };
        let part = PartFile { name, rows: std::mem::take(&mut self.rows) as i64, bytes: self.chunk_bytes() as i64 };
        self.location.put(&part.name, self.chunks.drain(..).collect()).await.map(|()| part)
    }
}

/// The gateway's side of an export. Its rows come either from [`Export::write`] or from [`Export::adopt`].
pub struct Export {
    id: String,
    writer: PartWriter,
    parts: Vec<PartFile>,
    /// Whether the folder was found empty after the marker had been written, so that all parts in it are this export's.
    owns_folder: bool,
    /// Whether the folder is on this node, and did not exist before this export.
    creates_folder: bool,
}

impl Export {
    /// Prepares an export of batches with this schema, without any I/O. Fails with 22023 for a bad URL, and like
    /// [`FileWriter::new`].
    pub fn new(url: &str, schema: &SchemaRef) -> SqlResult<Self> {
        let writer = PartWriter::new(Location::open(url)?, schema, None)?;
        let id = Uuid::new_v4().simple().to_string();
        Ok(Export { id, writer, parts: Vec::new(), owns_folder: false, creates_folder: false })
    }

    fn marker(&self) -> String {
        format!("{INCOMPLETE}{}.parquet", self.id)
    }

    /// Marks the folder as incomplete. Fails with 58P02 unless it is empty. Of two exports that begin at the same time,
    /// at least one sees the other's marker.
    pub async fn begin(&mut self) -> SqlResult<()> {
        self.creates_folder = self.writer.location.lacks_directory();
        let location = &self.writer.location;
        let marker = self.marker();
        let check_empty = |files: Vec<ObjectMeta>| {
            let is_leftover = |name: &str| name.starts_with('_') && name.ends_with(TEMPORARY);
            let mut names = files.iter().filter_map(|file| file.location.filename());
            let Some(name) = names.find(|name| *name != marker && !is_leftover(name)) else { return Ok(()) };
            Err(SqlError::new(SqlState("58P02"), format!("the folder \"{}\" is not empty", location.url))
                .with_detail(format!("It has the file \"{name}\"."))
                .with_hint("An export needs a new or empty folder."))
        };

        check_empty(location.list().await?)?;
        location.put(&marker, "FlareDB has not finished this export. Its files lack rows.\n".into()).await?;
        check_empty(location.list().await?)?;
        self.owns_folder = true;
        Ok(())
    }

    /// Returns the serialised [`ExportSpec`] for columns with these types. Returns `None` if other nodes cannot write
    /// the parts, because the folder is local or a type is known only to the session.
    pub fn spec(&self, types: impl IntoIterator<Item = ColumnType>) -> Option<Bytes> {
        let columns = self.writer.schema.fields().iter().zip(types).map(|(field, of)| {
            let oid = of.pg_type.oid();
            (oid < pg::oids::FIRST_USER).then(|| (field.name().clone(), oid, of.type_mod))
        });
        let Location { url, directory: None, .. } = &self.writer.location else { return None };
        let spec = ExportSpec { url: url.clone(), id: self.id.clone(), columns: columns.collect::<Option<_>>()? };
        serde_json::to_vec(&spec).ok().map(Bytes::from)
    }

    /// Adds rows. They keep their order, if the parts are read in the order of their names.
    pub async fn write(&mut self, batch: &RecordBatch) -> SqlResult<()> {
        if self.writer.write(batch)? {
            self.parts.push(self.writer.store_part().await?);
        }
        Ok(())
    }

    /// Adds the parts that a successful run of the columnar engine has reported, as rows of [`PartFile::schema`].
    pub fn adopt(&mut self, report: &RecordBatch) -> SqlResult<()> {
        let parts = PartFile::from_batch(report).filter(|parts| parts.iter().all(|part| self.is_temporary(&part.name)));
        self.parts.extend(parts.ok_or_else(|| SqlError::internal("the columnar engine has not reported its files"))?);
        Ok(())
    }

    fn is_temporary(&self, name: &str) -> bool {
        name.strip_prefix('_').is_some_and(|rest| rest.starts_with(&self.id))
    }

    /// Completes the export, and returns its number of rows. An export without rows has one part, for its schema.
    pub async fn finish(&mut self) -> SqlResult<u64> {
        if !self.writer.is_empty() || self.parts.is_empty() {
            self.parts.push(self.writer.store_part().await?);
        }

        let location = &self.writer.location;
        let mut renames = Vec::new();
        for (part, name) in self.parts.iter_mut().zip((1..).map(final_name)).filter(|(part, name)| part.name != *name) {
            let from = location.file(&part.name);
            let to = location.file(&name);
            renames.push(async move { location.store.rename(&from, &to).await.map_err(io_error) });
            part.name = name;
        }
        stream::iter(renames).buffer_unordered(CONCURRENT_RENAMES).try_collect::<()>().await?;
        self.delete_files(false).await?;

        // The marker is deleted last, so that an import rejects the folder until the manifest is there.
        let manifest = serde_json::to_vec_pretty(&Manifest { parts: self.parts.clone() }).map_err(io_error)?;
        self.writer.location.put(MANIFEST, manifest.into()).await?;
        self.delete_marker().await?;
        Ok(self.parts.iter().map(|part| part.rows.unsigned_abs()).sum())
    }

    /// Deletes what a failed export has written, and a folder that it has created. If that fails too, the marker stays.
    pub async fn abort(&mut self) -> SqlResult<()> {
        if self.owns_folder {
            self.delete_files(true).await?;
        }
        self.delete_marker().await?;
        if self.creates_folder {
            self.writer.location.remove_empty_directory();
        }
        Ok(())
    }

    async fn delete_marker(&mut self) -> SqlResult<()> {
        // The marker may be gone even if its deletion fails. Parts must not be deleted without it.
        self.owns_folder = false;
        self.writer.location.delete(&self.writer.location.file(&self.marker())).await
    }

    /// Deletes the parts with temporary names. With `all`, also deletes the other parts and the manifest.
    async fn delete_files(&mut self, all: bool) -> SqlResult<()> {
        for file in self.writer.location.list().await? {
            let name = file.location.filename().unwrap_or_default();
            if self.is_temporary(name) || (all && (name == MANIFEST || name.starts_with("part-"))) {
                self.writer.location.delete(&file.location).await?;
            }
        }
        Ok(())
    }
}
