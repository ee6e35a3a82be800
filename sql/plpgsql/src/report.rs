//! Errors and messages, with the items that RAISE sets and GET STACKED DIAGNOSTICS reads.

/// One item of a [`Report`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Item {
    /// The five characters of the error code.
    SqlState,
    /// The primary message.
    Message,
    /// The secondary message.
    Detail,
    /// A suggestion for fixing the problem.
    Hint,
    /// The call stack, with the innermost call on the first line.
    Stack,
    /// The name of the schema that the report is about.
    Schema,
    /// The name of the table.
    Table,
    /// The name of the column.
    Column,
    /// The name of the data type.
    DataType,
    /// The name of the constraint.
    Constraint,
}

/// The severity of a message that does not stop the function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// RAISE DEBUG.
    Debug,
    /// RAISE LOG.
    Log,
    /// RAISE INFO.
    Info,
    /// RAISE NOTICE.
    Notice,
    /// RAISE WARNING.
    Warning,
}

/// What a check does that `plpgsql.extra_warnings` or `plpgsql.extra_errors` has turned on (manual, 43.12.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExtraCheck {
    /// It sends a warning.
    Warning,
    /// It fails.
    Error,
}

/// An error or a message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    items: Box<[Option<String>; Item::Constraint as usize + 1]>,
    /// For an error of parsing: the byte offset in the parsed text.
    pub position: Option<usize>,
}

impl Report {
    /// Creates a report with a SQLSTATE and a primary message.
    pub fn new(state: &str, message: impl Into<String>) -> Self {
        Report::default().with(Item::SqlState, state).with(Item::Message, message)
    }

    pub(crate) fn unknown_condition(name: &str) -> Self {
        Report::new(state::UNDEFINED_OBJECT, format!("unrecognized exception condition \"{name}\""))
    }

    /// Returns an item, if it is set.
    pub fn get(&self, item: Item) -> Option<&str> {
        self.items[item as usize].as_deref()
    }

    /// Sets an item.
    #[must_use]
    pub fn with(mut self, item: Item, text: impl Into<String>) -> Self {
        self.items[item as usize] = Some(text.into());
        self
    }

    /// Sets the byte offset.
    #[must_use]
    pub fn at(mut self, position: usize) -> Self {
        self.position = Some(position);
        self
    }
}

/// The SQLSTATEs that the language raises or treats specially (manual, appendix A).
pub(crate) mod state {
    pub const SUCCESS: &str = "00000";
    pub const WARNING: &str = "01000";
    pub const FEATURE_NOT_SUPPORTED: &str = "0A000";
    pub const NO_ACTIVE_HANDLER: &str = "0Z002";
    pub const CASE_NOT_FOUND: &str = "20000";
    pub const NULL_VALUE_NOT_ALLOWED: &str = "22004";
    pub const ERROR_IN_ASSIGNMENT: &str = "22005";
    pub const INVALID_PARAMETER_VALUE: &str = "22023";
    pub const NO_RETURN_STATEMENT: &str = "2F005";
    pub const SYNTAX_ERROR: &str = "42601";
    pub const UNDEFINED_OBJECT: &str = "42704";
    pub const DUPLICATE_ALIAS: &str = "42712";
    pub const DATATYPE_MISMATCH: &str = "42804";
    pub const DUPLICATE_CURSOR: &str = "42P03";
    pub const INVALID_FUNCTION_DEFINITION: &str = "42P13";
    pub const STATEMENT_TOO_COMPLEX: &str = "54001";
    pub const QUERY_CANCELED: &str = "57014";
    pub const RAISE_EXCEPTION: &str = "P0001";
    pub const NO_DATA_FOUND: &str = "P0002";
    pub const TOO_MANY_ROWS: &str = "P0003";
    pub const ASSERT_FAILURE: &str = "P0004";

    /// Returns whether a text has the form of a SQLSTATE.
    pub fn is_valid(text: &str) -> bool {
        text.len() == 5 && text.bytes().all(|letter| letter.is_ascii_digit() || letter.is_ascii_uppercase())
    }
}
