//! Functions, procedures and aggregates: the rows of `pg_proc` and `pg_aggregate`.

use crate::catalog::stored_sql::StoredSql;

/// A function, a procedure, an aggregate or a window function.
#[derive(Clone, Debug, Default)]
pub struct Function {
    /// `pg_proc.oid`.
    pub oid: u32,
    /// The name, without its schema.
    pub name: String,
    /// The oid of the schema.
    pub namespace: u32,
    /// The kind of routine.
    pub kind: FunctionKind,
    /// The oid of the language, such as [`crate::oids::SQL`].
    pub language: u32,
    /// All arguments in the order of their declaration, with the output arguments.
    pub arguments: Vec<Argument>,
    /// `proargtypes`: the types of the input arguments.
    pub input_types: Vec<u32>,
    /// `provariadic`: the type of each value that a VARIADIC argument takes.
    pub variadic: u32,
    /// The type of the result, or of each row of a set.
    pub result: u32,
    /// Whether the function returns a set.
    pub returns_set: bool,
    /// Whether a NULL argument makes the result NULL without a call.
    pub is_strict: bool,
    /// What the result depends on.
    pub volatility: Volatility,
    /// `prosrc`: the body that was given as a string, or the name of a kernel.
    pub source: String,
    /// A body in the form of the SQL standard: the `sql_body` of the grammar's `CreateFunctionStmt`.
    pub sql_body: Option<StoredSql>,
    /// The other properties.
    pub options: FunctionOptions,
}

/// The properties of a function that do not affect the resolution of calls.
#[derive(Clone, Debug, PartialEq)]
pub struct FunctionOptions {
    /// COST.
    pub cost: f32,
    /// ROWS; 0 unless the function returns a set.
    pub rows: f32,
    /// LEAKPROOF.
    pub is_leakproof: bool,
    /// SECURITY DEFINER.
    pub is_security_definer: bool,
    /// `proparallel`: `s` safe, `r` restricted or `u` unsafe.
    pub parallel: u8,
    /// The oid of the SUPPORT function.
    pub support: u32,
    /// `proconfig`: the SET clauses, each as `name=value`.
    pub settings: Vec<String>,
    /// `probin`: the library of a function in C.
    pub library: Option<String>,
    /// The search path at creation, for a body given as a string that runs outside a client's session.
    pub path: Vec<String>,
}

impl Default for FunctionOptions {
    fn default() -> Self {
        FunctionOptions {
            cost: 100.0,
            rows: 0.0,
            is_leakproof: false,
            is_security_definer: false,
            parallel: b'u',
            support: 0,
            settings: Vec::new(),
            library: None,
            path: Vec::new(),
        }
    }
}

/// `pg_proc.prokind`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum FunctionKind {
    /// An ordinary function.
    #[default]
    Function = b'f',
    /// A procedure.
    Procedure = b'p',
    /// An aggregate, which also has an [`Aggregate`] row.
    Aggregate = b'a',
    /// A window function.
    Window = b'w',
}

/// `pg_proc.provolatile`, ordered from the least to the most volatile.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Volatility {
    /// The result depends on the arguments alone.
    Immutable = b'i',
    /// The result does not change within a statement.
    Stable = b's',
    /// Each call may give another result.
    #[default]
    Volatile = b'v',
}

/// A declared argument of a function.
#[derive(Clone, Debug, Default)]
pub struct Argument {
    /// The name; empty if there is none.
    pub name: String,
    /// The oid of the type.
    pub ty: u32,
    /// Whether the argument is an input or an output.
    pub mode: ArgumentMode,
    /// The DEFAULT expression.
    pub default: Option<StoredSql>,
}

/// An element of `pg_proc.proargmodes`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum ArgumentMode {
    /// IN.
    #[default]
    In = b'i',
    /// OUT.
    Out = b'o',
    /// INOUT.
    InOut = b'b',
    /// VARIADIC.
    Variadic = b'v',
    /// A column of RETURNS TABLE.
    Table = b't',
}

impl ArgumentMode {
    /// Returns true if a call passes a value for the argument.
    pub fn is_input(self) -> bool {
        !matches!(self, ArgumentMode::Out | ArgumentMode::Table)
    }

    /// Returns true if the argument is a part of the result.
    pub fn is_output(self) -> bool {
        !matches!(self, ArgumentMode::In | ArgumentMode::Variadic)
    }
}

impl Function {
    /// Returns the input arguments.
    pub fn inputs(&self) -> impl Iterator<Item = &Argument> {
        self.arguments.iter().filter(|argument| argument.mode.is_input())
    }

    /// Returns the output arguments.
    pub fn outputs(&self) -> impl Iterator<Item = &Argument> {
        self.arguments.iter().filter(|argument| argument.mode.is_output())
    }

    /// Returns the number of arguments with a default, which are the last inputs.
    pub fn default_count(&self) -> usize {
        self.arguments.iter().filter(|argument| argument.default.is_some()).count()
    }
}

/// How an aggregate is computed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Aggregate {
    /// The oid of the aggregate's [`Function`].
    pub oid: u32,
    /// The kind of aggregate.
    pub kind: AggregateKind,
    /// The number of arguments before WITHIN GROUP.
    pub direct_arguments: usize,
    /// The ordinary implementation.
    pub plain: Transition,
    /// The implementation for moving window frames.
    pub moving: Option<Transition>,
    /// COMBINEFUNC.
    pub combine: u32,
    /// SERIALFUNC.
    pub serialize: u32,
    /// DESERIALFUNC.
    pub deserialize: u32,
    /// SORTOP.
    pub sort_operator: u32,
}

/// `pg_aggregate.aggkind`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum AggregateKind {
    /// An ordinary aggregate.
    #[default]
    Normal = b'n',
    /// An ordered-set aggregate.
    OrderedSet = b'o',
    /// A hypothetical-set aggregate.
    Hypothetical = b'h',
}

/// The state of an aggregate and the functions over it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transition {
    /// SFUNC.
    pub function: u32,
    /// MINVFUNC.
    pub inverse: u32,
    /// STYPE.
    pub state_type: u32,
    /// SSPACE.
    pub state_size: i32,
    /// INITCOND.
    pub initial: Option<String>,
    /// FINALFUNC.
    pub final_function: u32,
    /// FINALFUNC_EXTRA.
    pub final_extra: bool,
    /// FINALFUNC_MODIFY: `r` read only, `s` shareable or `w` read and write.
    pub final_modify: u8,
}
