//! Column definitions of CREATE TABLE and ADD COLUMN.

use pg::{
    Result, SqlState, ast as nodes,
    ast::{ColumnDef, ConstrType, Node},
    parsed::not_yet,
    pg_bail, token,
};

use super::{
    constraint::{Constraint, NotNullClause},
    expression::Expression,
    name::{RelationName, TypeName},
    sequence::SequenceOptions,
    source::{Position, StatementTokens, error_at, require_node, to_owned_name},
    storage,
};

/// A column definition of CREATE TABLE or ADD COLUMN, without its key, CHECK and REFERENCES constraints.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ColumnDefinition {
    /// The column's name.
    pub name: String,
    /// The type; `None` in PARTITION OF. A serial type becomes its integer type plus [`ColumnValue::Serial`].
    pub type_name: Option<TypeName>,
    /// The collation after COLLATE.
    pub collation: Option<RelationName>,
    /// The storage mode (`attstorage`), unless it is the default.
    pub storage: Option<String>,
    /// The method after COMPRESSION (`attcompression`), unless it is the default.
    pub compression: Option<String>,
    /// The NOT NULL constraint, which is explicit or follows from a serial type or an identity.
    pub not_null: Option<NotNullClause>,
    /// The column's default, identity or generation expression.
    pub value: Option<ColumnValue>,
    /// The position of the type.
    pub type_at: Position,
    /// The position of COLLATE.
    pub collation_at: Position,
    /// The position of the default or of the generation expression.
    pub value_at: Position,
}

/// Where a column's value comes from when a statement gives none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ColumnValue {
    /// A DEFAULT clause, with its expression.
    Default(Expression),
    /// The column has a serial type, so its values come from a new sequence.
    Serial,
    /// GENERATED … AS IDENTITY.
    Identity(Box<IdentityClause>),
    /// GENERATED ALWAYS AS (…).
    Generated {
        /// The expression's source text.
        text: String,
        /// True for VIRTUAL, false for STORED.
        is_virtual: bool,
    },
}

/// GENERATED … AS IDENTITY.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdentityClause {
    /// `true` for ALWAYS, `false` for BY DEFAULT.
    pub always: bool,
    /// The options of the sequence.
    pub options: SequenceOptions,
}

impl IdentityClause {
    pub(super) fn read(node: &nodes::Constraint, source: &StatementTokens<'_>) -> Result<Box<Self>> {
        let options = SequenceOptions::read_for_identity(&node.options, source)?;
        Ok(Box::new(IdentityClause { always: node.generated_when == b'a', options }))
    }
}

impl ColumnDefinition {
    /// Reads a column of `table`, and its constraints. Fails with 42601 for clauses that contradict each other.
    /// `is_typed` is true in CREATE TABLE … OF.
    pub(super) fn read(
        node: &ColumnDef,
        table: &str,
        is_typed: bool,
        source: &StatementTokens<'_>,
    ) -> Result<(Self, Vec<Constraint>)> {
        let mut column = Self::read_head(node, source)?;
        let mut constraints = Vec::new();
        let mut not_null = column.value.as_ref().map(|_| true);
        let clauses = merge_constraint_attributes(node)?;
        let mut value_at = Position::default();
        for clause in &clauses {
            let at = source.at(clause.location);
            let name = &column.name;
            let conflict = |description: &str| {
                let message = format!("{description} for column \"{name}\" of table \"{table}\"");
                // The default and the NOT NULL of a serial column are not in the text.
                let is_serial = column.value == Some(ColumnValue::Serial);
                Err(error_at(SqlState::SYNTAX_ERROR, message, if is_serial { -1 } else { clause.location }))
            };

            let (value, wants_not_null) = match clause.contype {
                ConstrType::CONSTR_NULL => (None, Some(false)),
                ConstrType::CONSTR_NOTNULL => (None, Some(true)),
                ConstrType::CONSTR_DEFAULT => {
                    let starts = clauses.iter().map(|next| next.location);
                    let starts = starts.chain(node.collClause.iter().map(|next| next.location));
                    let next = starts.filter(|start| *start > clause.location).min();
                    let end = next.map_or_else(|| source.item_end(at), |start| source.at(start));
                    let text = source.text(source.behind(at, token::DEFAULT)..end);
                    value_at = source.clause_position(source.behind(at, token::DEFAULT));
                    (Some(ColumnValue::Default(Expression::new(clause.raw_expr.as_ref(), text))), None)
                }
                ConstrType::CONSTR_IDENTITY | ConstrType::CONSTR_GENERATED
                    if column.type_name.is_none() && (is_typed || clause.contype == ConstrType::CONSTR_IDENTITY) =>
                {
                    let kind = if clause.contype == ConstrType::CONSTR_IDENTITY { "identity" } else { "generated" };
                    let tables = if is_typed { "typed tables" } else { "partitions" };
                    pg_bail!(FEATURE_NOT_SUPPORTED, "{kind} columns are not supported on {tables}");
                }
                ConstrType::CONSTR_IDENTITY => {
                    (Some(ColumnValue::Identity(IdentityClause::read(clause, source)?)), Some(true))
                }
                ConstrType::CONSTR_GENERATED => {
                    let text = source.text(source.parenthesized(at)).to_owned();
                    value_at = source.clause_position(source.parenthesized(at).start);
                    (Some(ColumnValue::Generated { text, is_virtual: clause.generated_kind != b's' }), None)
                }
                _ => {
                    constraints.push(Constraint::read(clause, Some(name), source)?);
                    continue;
                }
            };

            if let (Some(first), Some(second)) = (&column.value, &value) {
                return conflict(value_conflict_message(first, second));
            }
            if not_null.zip(wants_not_null).is_some_and(|(first, second)| first != second) {
                return conflict("conflicting NULL/NOT NULL declarations");
            }

            column.value = column.value.take().or(value);
            not_null = not_null.or(wants_not_null);
        }

        column.not_null = not_null_clause(&column, &clauses)?;
        Ok((ColumnDefinition { value_at, ..column }, constraints))
    }

    /// Reads the name, type and collation of a column definition, but not its constraints.
    fn read_head(node: &ColumnDef, source: &StatementTokens<'_>) -> Result<Self> {
        let name = require_node(to_owned_name(&node.colname))?;
        if !node.fdwoptions.is_empty() {
            return Err(not_yet("OPTIONS in a column definition"));
        }
        if node.typeName.as_ref().is_some_and(|type_name| type_name.setof) {
            pg_bail!(INVALID_TABLE_DEFINITION, "column \"{name}\" cannot be declared SETOF");
        }

        let mut column = ColumnDefinition {
            name,
            type_name: node.typeName.as_deref().map(|type_name| source.type_name(type_name)).transpose()?,
            collation: node.collClause.as_ref().map(|clause| source.name(&clause.collname)).transpose()?,
            storage: storage::storage_code(node.storage_name.as_deref())?,
            compression: storage::compression_code(node.compression.as_deref())?,
            type_at: source.position(node.typeName.as_ref().map_or(-1, |type_name| type_name.location)),
            collation_at: source.position(node.collClause.as_ref().map_or(-1, |clause| clause.location)),
            ..ColumnDefinition::default()
        };

        let Some(TypeName::Named { name, is_array, .. }) = &mut column.type_name else { return Ok(column) };
        let integer = match (&name.schema, name.name.as_str()) {
            (None, "smallserial" | "serial2") => "int2",
            (None, "serial" | "serial4") => "int4",
            (None, "bigserial" | "serial8") => "int8",
            _ => return Ok(column),
        };
        if *is_array {
            let location = node.typeName.as_ref().map_or(-1, |type_name| type_name.location);
            return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, "array of serial is not implemented", location));
        }
        *name = RelationName::qualified("pg_catalog", integer);
        Ok(ColumnDefinition { value: Some(ColumnValue::Serial), ..column })
    }
}

/// Merges the NOT NULL clauses of a column with the one that a serial type or an identity implies.
fn not_null_clause(column: &ColumnDefinition, clauses: &[nodes::Constraint]) -> Result<Option<NotNullClause>> {
    let is_implied = matches!(column.value, Some(ColumnValue::Serial | ColumnValue::Identity(_)));
    let is_inheritable = |clause: &nodes::Constraint| {
        matches!(clause.contype, ConstrType::CONSTR_NOTNULL | ConstrType::CONSTR_PRIMARY) && !clause.is_no_inherit
    };
    if clauses.iter().any(|clause| clause.contype == ConstrType::CONSTR_NOTNULL && clause.is_no_inherit)
        && (is_implied || clauses.iter().any(is_inheritable))
    {
        let name = &column.name;
        pg_bail!(SYNTAX_ERROR, "conflicting NO INHERIT declarations for not-null constraints on column \"{name}\"");
    }

    let mut merged = is_implied.then(NotNullClause::default);
    for clause in clauses.iter().filter(|clause| clause.contype == ConstrType::CONSTR_NOTNULL) {
        merged = Some(NotNullClause::read(clause).merge(merged.as_ref(), &column.name)?);
    }
    Ok(merged)
}

fn value_conflict_message(first: &ColumnValue, second: &ColumnValue) -> &'static str {
    use ColumnValue::{Generated, Identity};
    match (first, second) {
        (Identity(_), Identity(_)) => "multiple identity specifications",
        (Generated { .. }, Generated { .. }) => "multiple generation clauses specified",
        (Identity(_), Generated { .. }) | (Generated { .. }, Identity(_)) => {
            "both identity and generation expression specified"
        }
        (Identity(_), _) | (_, Identity(_)) => "both default and identity specified",
        (Generated { .. }, _) | (_, Generated { .. }) => "both default and generation expression specified",
        _ => "multiple default values specified",
    }
}

/// Returns a column's constraints, with DEFERRABLE, INITIALLY and ENFORCED merged into the preceding constraint. The
/// grammar lists them as separate items.
fn merge_constraint_attributes(column: &ColumnDef) -> Result<Vec<nodes::Constraint>> {
    const DEFERRABILITY: &str = "DEFERRABLE/NOT DEFERRABLE";
    const ENFORCEMENT: &str = "ENFORCED/NOT ENFORCED";
    const TIMING: &str = "INITIALLY IMMEDIATE/DEFERRED";

    let mut clauses = Vec::<nodes::Constraint>::new();
    let mut deferrable = None;
    let mut deferred = None;
    let mut enforced = None;
    for node in column.constraints.iter().flatten() {
        let Node::Constraint(node) = node else { continue };
        let (words, group, earlier) = match node.contype {
            ConstrType::CONSTR_ATTR_DEFERRABLE => ("DEFERRABLE", DEFERRABILITY, deferrable.replace(true)),
            ConstrType::CONSTR_ATTR_NOT_DEFERRABLE => ("NOT DEFERRABLE", DEFERRABILITY, deferrable.replace(false)),
            ConstrType::CONSTR_ATTR_DEFERRED => ("INITIALLY DEFERRED", TIMING, deferred.replace(true)),
            ConstrType::CONSTR_ATTR_IMMEDIATE => ("INITIALLY IMMEDIATE", TIMING, deferred.replace(false)),
            ConstrType::CONSTR_ATTR_ENFORCED => ("ENFORCED", ENFORCEMENT, enforced.replace(true)),
            ConstrType::CONSTR_ATTR_NOT_ENFORCED => ("NOT ENFORCED", ENFORCEMENT, enforced.replace(false)),
            _ => {
                clauses.push(nodes::Constraint::clone(node));
                deferrable = None;
                deferred = None;
                enforced = None;
                continue;
            }
        };

        let kinds: &[ConstrType] = match group {
            ENFORCEMENT => &[ConstrType::CONSTR_CHECK, ConstrType::CONSTR_FOREIGN],
            _ => &[ConstrType::CONSTR_PRIMARY, ConstrType::CONSTR_UNIQUE, ConstrType::CONSTR_FOREIGN],
        };
        let message = match clauses.last_mut().filter(|last| kinds.contains(&last.contype)) {
            None => format!("misplaced {words} clause"),
            Some(_) if earlier.is_some() => format!("multiple {group} clauses not allowed"),
            Some(_) if (deferrable, deferred) == (Some(false), Some(true)) => {
                "constraint declared INITIALLY DEFERRED must be DEFERRABLE".to_owned()
            }
            Some(last) => {
                last.deferrable = deferrable == Some(true);
                last.initdeferred = deferred == Some(true);
                last.is_enforced = enforced.unwrap_or(last.is_enforced);
                continue;
            }
        };
        return Err(error_at(SqlState::SYNTAX_ERROR, message, node.location));
    }
    Ok(clauses)
}
