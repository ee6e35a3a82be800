//! The places where an expression can stand, and what each allows: aggregates, window functions, set-returning
//! functions, subqueries and column references.

/// The clause or definition that holds an expression.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Place {
    /// A place without restrictions of its own.
    #[default]
    Other,
    /// `JOIN … ON`.
    JoinOn,
    /// `JOIN … USING`.
    JoinUsing,
    /// A subquery in FROM.
    FromSubquery,
    /// A function in FROM, or the arguments of TABLESAMPLE.
    FromFunction,
    /// WHERE.
    Where,
    /// HAVING.
    Having,
    /// FILTER of an aggregate.
    Filter,
    /// PARTITION BY of a window.
    WindowPartition,
    /// ORDER BY of a window.
    WindowOrder,
    /// An offset of a RANGE frame.
    FrameRange,
    /// An offset of a ROWS frame.
    FrameRows,
    /// An offset of a GROUPS frame.
    FrameGroups,
    /// The select list.
    SelectTarget,
    /// A subscript in the column list of INSERT.
    InsertTarget,
    /// A value of SET.
    UpdateSource,
    /// A subscript in a target of SET.
    UpdateTarget,
    /// The condition of a WHEN clause of MERGE.
    MergeWhen,
    /// GROUP BY.
    GroupBy,
    /// ORDER BY.
    OrderBy,
    /// DISTINCT ON.
    DistinctOn,
    /// LIMIT.
    Limit,
    /// OFFSET.
    Offset,
    /// RETURNING of INSERT, UPDATE or DELETE.
    Returning,
    /// RETURNING of MERGE.
    MergeReturning,
    /// VALUES.
    Values,
    /// The only row of `INSERT … VALUES`.
    SingleValues,
    /// A check constraint of a table.
    Check,
    /// A check constraint of a domain.
    DomainCheck,
    /// The default of a column or domain.
    ColumnDefault,
    /// The default of a function's parameter.
    FunctionDefault,
    /// A key of an index.
    IndexExpression,
    /// The condition of a partial index.
    IndexPredicate,
    /// An expression of CREATE STATISTICS.
    StatisticsExpression,
    /// USING of ALTER COLUMN TYPE.
    ColumnTransform,
    /// An argument of EXECUTE.
    ExecuteParameter,
    /// WHEN of a trigger.
    TriggerWhen,
    /// A condition of a row security policy.
    Policy,
    /// A partition bound.
    PartitionBound,
    /// A partition key.
    PartitionKey,
    /// An argument of CALL.
    CallArgument,
    /// WHERE of COPY FROM.
    CopyWhere,
    /// The expression of a generated column.
    GeneratedColumn,
    /// A mark value of CYCLE.
    CycleMark,
}

impl Place {
    /// Returns the name of the place in messages such as "argument of WHERE must be …".
    pub fn name(self) -> &'static str {
        match self {
            Place::Other => "extension expression",
            Place::JoinOn => "JOIN/ON",
            Place::JoinUsing => "JOIN/USING",
            Place::FromSubquery => "sub-SELECT in FROM",
            Place::FromFunction => "function in FROM",
            Place::Where | Place::CopyWhere => "WHERE",
            Place::Having => "HAVING",
            Place::Filter => "FILTER",
            Place::WindowPartition => "window PARTITION BY",
            Place::WindowOrder => "window ORDER BY",
            Place::FrameRange => "window RANGE",
            Place::FrameRows => "window ROWS",
            Place::FrameGroups => "window GROUPS",
            Place::SelectTarget => "SELECT",
            Place::InsertTarget => "INSERT",
            Place::UpdateSource | Place::UpdateTarget => "UPDATE",
            Place::MergeWhen => "MERGE WHEN",
            Place::GroupBy => "GROUP BY",
            Place::OrderBy => "ORDER BY",
            Place::DistinctOn => "DISTINCT ON",
            Place::Limit => "LIMIT",
            Place::Offset => "OFFSET",
            Place::Returning | Place::MergeReturning => "RETURNING",
            Place::Values | Place::SingleValues => "VALUES",
            Place::Check | Place::DomainCheck => "CHECK",
            Place::ColumnDefault | Place::FunctionDefault => "DEFAULT",
            Place::IndexExpression => "index expression",
            Place::IndexPredicate => "index predicate",
            Place::StatisticsExpression => "statistics expression",
            Place::ColumnTransform => "USING",
            Place::ExecuteParameter => "EXECUTE",
            Place::TriggerWhen => "WHEN",
            Place::Policy => "POLICY",
            Place::PartitionBound => "partition bound",
            Place::PartitionKey => "PARTITION BY",
            Place::CallArgument => "CALL",
            Place::GeneratedColumn => "GENERATED AS",
            Place::CycleMark => "CYCLE",
        }
    }

    /// Returns the words that follow "are not allowed in".
    fn plural(self) -> &'static str {
        match self {
            Place::JoinOn | Place::JoinUsing => "JOIN conditions",
            Place::FromFunction => "functions in FROM",
            Place::Policy => "policy expressions",
            Place::MergeWhen => "MERGE WHEN conditions",
            Place::Check | Place::DomainCheck => "check constraints",
            Place::ColumnDefault | Place::FunctionDefault => "DEFAULT expressions",
            Place::IndexExpression => "index expressions",
            Place::IndexPredicate => "index predicates",
            Place::StatisticsExpression => "statistics expressions",
            Place::ColumnTransform => "transform expressions",
            Place::ExecuteParameter => "EXECUTE parameters",
            Place::TriggerWhen => "trigger WHEN conditions",
            Place::PartitionKey => "partition key expressions",
            Place::CallArgument => "CALL arguments",
            Place::CopyWhere => "COPY FROM WHERE conditions",
            Place::GeneratedColumn => "column generation expressions",
            other => other.name(),
        }
    }

    /// Returns whether a stand-alone expression in this place must be a boolean.
    pub(crate) fn is_condition(self) -> bool {
        use Place::{Check, CopyWhere, DomainCheck, IndexPredicate, Policy, TriggerWhen};
        matches!(self, Check | CopyWhere | DomainCheck | IndexPredicate | Policy | TriggerWhen)
    }

    fn is_frame(self) -> bool {
        matches!(self, Place::FrameRange | Place::FrameRows | Place::FrameGroups)
    }

    fn is_window_key(self) -> bool {
        matches!(self, Place::WindowPartition | Place::WindowOrder)
    }

    fn is_output(self) -> bool {
        matches!(self, Place::Other | Place::SelectTarget | Place::OrderBy | Place::DistinctOn)
    }

    /// If aggregates and GROUPING are not allowed here, returns the words that follow "are not allowed in".
    pub(crate) fn refuses_aggregates(self) -> Option<&'static str> {
        match self {
            Place::Having => None,
            Place::FromSubquery => Some("FROM clause of their own query level"),
            _ if self.is_output() || self.is_window_key() => None,
            _ => Some(self.plural()),
        }
    }

    /// If window functions are not allowed here, returns the words that follow "are not allowed in".
    pub(crate) fn refuses_windows(self) -> Option<&'static str> {
        if self.is_frame() || self.is_window_key() {
            return Some("window definitions");
        }
        (!self.is_output()).then(|| self.plural())
    }

    /// If set-returning functions are not allowed here, returns the words that follow "are not allowed in".
    pub(crate) fn refuses_sets(self) -> Option<&'static str> {
        match self {
            Place::FromFunction | Place::InsertTarget | Place::GroupBy | Place::SingleValues => None,
            _ if self.is_output() || self.is_window_key() => None,
            _ if self.is_frame() => Some("window definitions"),
            _ => Some(self.plural()),
        }
    }

    /// If subqueries are not allowed here, returns the words that follow "cannot use subquery in".
    pub(crate) fn refuses_subqueries(self) -> Option<&'static str> {
        Some(match self {
            Place::Check | Place::DomainCheck => "check constraint",
            Place::ColumnDefault | Place::FunctionDefault => "DEFAULT expression",
            Place::IndexExpression | Place::IndexPredicate | Place::StatisticsExpression | Place::PartitionBound => {
                self.name()
            }
            Place::ColumnTransform => "transform expression",
            Place::ExecuteParameter => "EXECUTE parameter",
            Place::TriggerWhen => "trigger WHEN condition",
            Place::PartitionKey => "partition key expression",
            Place::CallArgument => "CALL argument",
            Place::CopyWhere => "COPY FROM WHERE condition",
            Place::GeneratedColumn => "column generation expression",
            _ => return None,
        })
    }

    /// If column references are not allowed here, returns the words that follow "cannot use column reference in".
    pub(crate) fn refuses_columns(self) -> Option<&'static str> {
        match self {
            Place::ColumnDefault => Some("DEFAULT expression"),
            Place::PartitionBound => Some("partition bound expression"),
            _ => None,
        }
    }
}
