//! What the parts of a statement do. The generator records it, so that nothing has to be read back from SQL text.

/// Identifies a table together with its partitions, inheritance children, views and later namesakes.
pub type TableId = usize;

/// The way in which a statement writes a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// INSERT or COPY.
    Insert,
    /// UPDATE.
    Update,
    /// DELETE.
    Delete,
    /// MERGE.
    Merge,
}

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
    Writes(TableId, Command),
    /// An ON CONFLICT clause.
    OnConflict(TableId),
    /// A WITH query that writes the table.
    WritingWith(TableId),
    /// Creates the table with partitions.
    Partitioned(TableId),
    /// TRUNCATE, or ALTER COLUMN TYPE.
    Rewrites,
    /// Assigns to a column that may be a key.
    SetsKey,
    /// The WHERE clause of COPY.
    CopyFilter,
    /// Names a partition directly.
    NamesPartition,
    /// DETACH PARTITION of the partition with this name.
    Detaches(String),
    /// RELEASE SAVEPOINT.
    ReleasesSavepoint,
    /// LOCK TABLE.
    LocksTable,
    /// The body of a function or DO block that runs statements.
    FunctionBody,
    /// A BEFORE UPDATE trigger assigns to NEW.
    ChangesNewRow,
    /// A locking clause.
    Locks(TableId),
    /// A view with `security_barrier`.
    Barrier,
    /// SKIP LOCKED.
    SkipsLocked(TableId),
    /// EXISTS, or SELECT INTO without LIMIT: only the query's first row is needed.
    FirstRowOnly,
    /// A function body in PL/pgSQL.
    PlPgSql,
    /// Gives a name or a literal another meaning, without a change of the search path.
    ChangesResolution,
    /// Calls a function that writes, or draws from a sequence.
    SideEffect,
    /// A query of a function or trigger whose result shows which of the calling statement's writes it sees.
    Observes(TableId),
    /// A foreign key: the referencing table, and the referenced one.
    ForeignKey(TableId, TableId),
    /// A trigger FOR EACH STATEMENT, or one with transition tables.
    StatementTrigger,
    /// A function that is declared STABLE.
    StableFunction,
    /// Calls a function whose result counts its calls.
    DrawsNumber,
    /// The RETURNING list of a statement.
    Returning,
    /// Records `current_user` or `pg_trigger_depth()`.
    RecordsCaller,
    /// Alters, indexes or truncates a table.
    SchemaChange,
}
