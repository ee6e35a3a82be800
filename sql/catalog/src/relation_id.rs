//! The cluster-wide name of a relation. An oid alone is unique only within its database.

/// A relation or another object of one database, like PostgreSQL's `LockRelId`. Its oid may be used again after a drop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RelationId {
    /// The oid of the database.
    pub database: u32,
    /// The relation's oid within that database.
    pub oid: u32,
}

impl RelationId {
    /// Encodes the id for a key, so that the relations of one database are adjacent.
    pub fn to_be_bytes(self) -> [u8; 8] {
        u64::from(self).to_be_bytes()
    }

    /// Decodes the result of [`RelationId::to_be_bytes`].
    pub fn from_be_bytes(bytes: [u8; 8]) -> Self {
        u64::from_be_bytes(bytes).into()
    }
}

/// Messages carry a relation as one number: the database in its high half, the oid in its low half.
impl From<RelationId> for u64 {
    fn from(relation: RelationId) -> u64 {
        u64::from(relation.database) << 32 | u64::from(relation.oid)
    }
}

impl From<u64> for RelationId {
    fn from(packed: u64) -> Self {
        RelationId { database: (packed >> 32) as u32, oid: packed as u32 }
    }
}
