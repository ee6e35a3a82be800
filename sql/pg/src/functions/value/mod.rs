//! What both functions and expressions do with a value of any type: measure, copy, serialise, compare and encode as a key.

mod copy;
mod key_encoding;
mod order;
pub(crate) mod scalar_keys;
mod serialization;

pub use self::{
    copy::copy_of,
    key_encoding::{enum_labels, has_binary_order, has_stored_sort_key, stored_sort_key},
    order::{compare, is_comparable},
    serialization::{deserialize, serialize},
};
pub(crate) use self::{key_encoding::KeyEncoding, order::as_float};
pub use crate::size::value_bytes;
