//! Facts about the effects of a statement's parts. The generator records them, so that SQL text need not be parsed.

/// The number of a generated table. Its partitions, inheritance children, views, and later tables of the same name all
/// share this number.
pub type TableId = usize;

/// Something that a part of a generated statement does, such as writing a table. The comparison uses these facts to
/// recognise known failures and unspecified outcomes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fact {
    /// Creates the function, view, cursor or prepared statement of this name.
    Defines(String),
    /// The statement uses the function, view, cursor or prepared statement of this name.
    Uses(String),
    /// Creates a trigger, default, policy or rule, which runs when the table is written.
    AttachesTo(TableId),
    /// Reads the table, other than as the target of a write.
    Reads(TableId),
    /// Writes the table.
    Writes(TableId),
    /// The statement rewrites a table: it is TRUNCATE or ALTER COLUMN TYPE.
    Rewrites,
    /// REINDEX of the table.
    Reindexes(TableId),
    /// The statement names a partition directly, instead of its parent table.
    NamesPartition,
    /// DETACH PARTITION of the partition with this name.
    Detaches(String),
    /// The statement is RELEASE SAVEPOINT.
    ReleasesSavepoint,
    /// The statement has a locking clause, such as FOR UPDATE, on this table.
    Locks(TableId),
    /// The statement locks rows of this table with SKIP LOCKED.
    SkipsLocked(TableId),
    /// Only the first row of a query is needed, as in EXISTS or in SELECT INTO without LIMIT.
    FirstRowOnly,
    /// A function body in PL/pgSQL.
    PlPgSql,
    /// The statement changes what a name or literal means in later statements, without changing the search path.
    ChangesResolution,
    /// The statement calls a function that returns 1, 2, 3, … on successive calls, so its result depends on the row
    /// order.
    DrawsNumber,
}
