//! The effects of a statement's parts. The generator records them, so that SQL text need not be parsed.

/// The number of a generated table. The same number stands for the table's partitions, inheritance children and views,
/// and for later tables with its name.
pub type TableId = usize;

/// Something that a part of a generated statement does, such as writing a table. The comparison uses these effects to
/// recognise unspecified outcomes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The statement creates the function, view, cursor or prepared statement with this name.
    Defines(String),
    /// The statement uses the function, view, cursor or prepared statement of this name.
    Uses(String),
    /// The statement creates a trigger, default, policy or rule on this table, which runs when the table is written.
    AttachesTo(TableId),
    /// The statement reads this table. Scanning the target of an UPDATE or DELETE does not count.
    Reads(TableId),
    /// The statement writes to this table.
    Writes(TableId),
    /// The statement rewrites a table: it is TRUNCATE or ALTER COLUMN TYPE.
    Rewrites,
    /// The statement runs REINDEX on this table.
    Reindexes(TableId),
    /// The statement names a partition directly, instead of its parent table.
    NamesPartition,
    /// The statement runs DETACH PARTITION on the partition with this name.
    Detaches(String),
    /// The statement is RELEASE SAVEPOINT.
    ReleasesSavepoint,
    /// The statement has a locking clause, such as FOR UPDATE, on this table.
    Locks(TableId),
    /// The statement locks rows of this table with SKIP LOCKED.
    SkipsLocked(TableId),
    /// Only the first row of a query is needed, as in EXISTS or in SELECT INTO without LIMIT.
    FirstRowOnly,
    /// This part of the statement is a function body in PL/pgSQL.
    PlPgSql,
    /// The statement changes the meaning of names or literals in later statements, for example by setting the time zone
    /// or by creating an object that shadows another. A change of the search path does not count.
    ChangesResolution,
    /// The statement calls a function that returns 1, 2, 3, … on successive calls, so its result depends on the row
    /// order.
    DrawsNumber,
}
