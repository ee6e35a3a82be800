//! Facts about the effects of a statement's parts. The generator records them, so that SQL text need not be parsed.

/// Identifies a table together with its partitions, inheritance children, views and later tables of the same name.
pub type TableId = usize;

/// A property of one part of a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fact {
    /// Creates the function, view, cursor or prepared statement of this name.
    Defines(String),
    /// Runs the object of this name.
    Uses(String),
    /// Creates a trigger, default, policy or rule, which runs when the table is written.
    AttachesTo(TableId),
    /// Reads the table, other than as the target of a write.
    Reads(TableId),
    /// Writes the table.
    Writes(TableId),
    /// TRUNCATE, or ALTER COLUMN TYPE.
    Rewrites,
    /// REINDEX of the table.
    Reindexes(TableId),
    /// Names a partition directly.
    NamesPartition,
    /// DETACH PARTITION of the partition with this name.
    Detaches(String),
    /// RELEASE SAVEPOINT.
    ReleasesSavepoint,
    /// A locking clause.
    Locks(TableId),
    /// SKIP LOCKED.
    SkipsLocked(TableId),
    /// EXISTS, or SELECT INTO without LIMIT: only the query's first row is needed.
    FirstRowOnly,
    /// A function body in PL/pgSQL.
    PlPgSql,
    /// Changes what a name or literal resolves to, without changing the search path.
    ChangesResolution,
    /// Calls a function that returns its own call count.
    DrawsNumber,
}
