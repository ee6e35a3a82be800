//! How a table's rows become keys and values. Pure logic, without I/O.
//!
//! ```text
//!   key    keyspace u16 ‖ storage id u48 ‖ index u32 ‖ key column ‖ key column ‖ …     (see key.rs)
//!   value  version u8 ‖ (column id and kind varint ‖ payload)*                          (see row.rs)
//!   long values                                                                         (see toast.rs)
//!   secondary indexes                                                                   (see index.rs)
//!   vector indexes                                                                      (see vector.rs)
//!   hash-sharded keys                                                                   (see shards.rs)
//! ```
//!
//! Keys sort as their values do in PostgreSQL, and no key is a prefix of another. The value holds the columns that
//! cannot be decoded exactly from the key. NULLs are omitted, so ADD COLUMN does not have to rewrite rows.

mod decoder;
pub mod index;
pub mod key;
pub mod key_text;
pub mod locator;
mod numeric_key;
pub mod row;
mod shards;
pub mod table;
pub mod toast;
pub mod vector;
mod xmin;

pub use decoder::{IncludedDecoder, KeyDecoder, RowDecoder};
pub use index::{Entry, ExclusionKey, GuardKeys, IndexCodec, IndexDefinition, KeyForm, TermKind};
pub use shards::Shards;
pub use table::TableCodec;
pub use toast::Pointers;
pub use xmin::Xmin;

/// A buffer that encoders append to: a `BytesMut` for a result that is kept, or a `Vec<u8>` that many rows reuse.
pub trait ByteBuffer: bytes::BufMut + std::ops::DerefMut<Target = [u8]> {}

impl ByteBuffer for bytes::BytesMut {}
impl ByteBuffer for Vec<u8> {}
