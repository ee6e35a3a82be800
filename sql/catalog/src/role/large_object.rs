//! The record of a large object's owner and privileges, which lies with its data.

use prost::Message;

use super::{acl::Acl, protection::Grants};

/// What is stored about a large object besides its data and its comment.
#[derive(Clone, PartialEq, Message)]
pub struct Metadata {
    /// The oid of the owner.
    #[prost(uint32, tag = "1")]
    pub owner: u32,
    /// The privileges; `None` until the first GRANT or REVOKE.
    #[prost(message, optional, tag = "2")]
    pub acl: Option<Acl>,
    /// The length in bytes.
    #[prost(uint64, tag = "3")]
    pub length: u64,
    /// A timestamp from the object's creation, which tells it from others with its oid. It is 0 if a node of cluster
    /// version 8 has written the object.
    #[prost(uint64, tag = "4")]
    pub created_ts: u64,
    /// The start of the last transaction that has given the object to another owner; 0 if none has.
    #[prost(uint64, tag = "5")]
    pub transferred_ts: u64,
    /// See [`super::protection::Protection::rewound`].
    #[prost(message, optional, boxed, tag = "6")]
    pub rewound: Option<Box<Grants>>,
}
