//! The typed form of CREATE INDEX, converted from the parse tree.

use std::ops::Range;

use pg::{
    Result,
    ast::{ConstrType, Constraint, IndexElem, IndexStmt, List, Node, SortByDir, SortByNulls},
    parse, pg_bail, pg_error, quoted, token,
};

use super::{
    Position,
    deferral::Deferral,
    expression::{Expression, ExpressionForm},
    name::RelationName,
    source::{StatementTokens, require_node, to_owned_name},
    storage,
    storage::Parameter,
};
use crate::ddl::policy::name_parts;

/// A CREATE INDEX statement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CreateIndex {
    /// The index's name. `None` if the statement gives none, in which case a name is generated.
    pub name: Option<String>,
    /// The table to index.
    pub table: RelationName,
    /// True for ON ONLY, which does not create the index on the table's partitions.
    pub only: bool,
    /// True for CREATE UNIQUE INDEX.
    pub unique: bool,
    /// True if CONCURRENTLY was given.
    pub concurrently: bool,
    /// True if IF NOT EXISTS was given.
    pub if_not_exists: bool,
    /// The access method; `btree` without USING.
    pub method: String,
    /// The indexed columns and expressions, in order.
    pub keys: Vec<IndexKey>,
    /// The non-key columns listed after INCLUDE.
    pub included: Vec<String>,
    /// True if NULLS NOT DISTINCT was given.
    pub nulls_not_distinct: bool,
    /// The storage parameters of WITH.
    pub parameters: Vec<Parameter>,
    /// The source text of the WHERE condition.
    pub predicate: Option<String>,
    /// The position of that text in a CREATE INDEX statement.
    pub predicate_at: Position,
    /// Set if the index is to enforce an exclusion constraint of the same name.
    pub exclusion: Option<ExclusionClause>,
}

/// The parts of an EXCLUDE constraint that its index does not have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExclusionClause {
    /// For each key of the index, the operator after WITH.
    pub operators: Vec<RelationName>,
    /// When the constraint is checked.
    pub deferral: Deferral,
    /// Set if the constraint was declared as a key WITHOUT OVERLAPS.
    pub key: Option<TemporalKey>,
}

/// The kind of a key WITHOUT OVERLAPS. It is an exclusion constraint with `&&` for its last column, the *period*, and
/// `=` for the others. The discriminants are part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TemporalKey {
    /// UNIQUE (…, period WITHOUT OVERLAPS).
    Unique = 1,
    /// PRIMARY KEY (…, period WITHOUT OVERLAPS).
    Primary = 2,
}

/// A key of an index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexKey {
    /// The column or the expression. The key's COLLATE is a part of the expression.
    pub expr: Expression,
    /// The key's operator class, if the statement names one.
    pub class: Option<RelationName>,
    /// The parameters of the operator class.
    pub class_parameters: Vec<Parameter>,
    /// True if the key is sorted in descending order (DESC).
    pub descending: bool,
    /// True if NULLs sort first, either explicitly or because DESC implies it.
    pub nulls_first: bool,
}

impl CreateIndex {
    /// Parses a CREATE INDEX statement that is stored in FlareDB's catalog. Fails with 42601 for a syntax error.
    pub fn parse(definition: &str) -> Result<Self> {
        let parsed = require_node(parse(definition)?.pop())?;
        let Node::IndexStmt(node) = parsed.node() else { return require_node(None) };
        Self::read(node, &StatementTokens::new(&parsed, "")?)
    }

    pub(super) fn read(node: &IndexStmt, source: &StatementTokens<'_>) -> Result<Self> {
        storage::check_tablespace(node.tableSpace.as_deref())?;
        let table = require_node(node.relation.as_deref())?;
        let keys = elements(&node.indexParams).zip(source.items(source.parenthesized(source.at(table.location)).start));
        let predicate = source.text(source.behind(0, token::WHERE)..source.end());
        Ok(CreateIndex {
            name: to_owned_name(&node.idxname),
            table: source.relation(Some(table))?,
            only: !table.inh,
            unique: node.unique,
            concurrently: node.concurrent,
            if_not_exists: node.if_not_exists,
            method: require_node(to_owned_name(&node.accessMethod))?,
            keys: keys.map(|(key, tokens)| IndexKey::read(key, tokens, source)).collect::<Result<_>>()?,
            included: elements(&node.indexIncludingParams).map(include_column_name).collect::<Result<_>>()?,
            nulls_not_distinct: node.nulls_not_distinct,
            parameters: storage::read_parameters(&node.options),
            predicate: node.whereClause.is_some().then(|| predicate.to_owned()),
            predicate_at: source.clause_position(source.behind(0, token::WHERE)),
            exclusion: None,
        })
    }

    /// Converts an EXCLUDE constraint.
    pub(super) fn from_exclusion(node: &Constraint, source: &StatementTokens<'_>) -> Result<Self> {
        let list = source.parenthesized(source.at(node.location));
        let mut keys = Vec::new();
        let mut operators = Vec::new();
        for (element, tokens) in node.exclusions.iter().zip(source.items(list.start)) {
            let Some(Node::List(pair)) = element else { return require_node(None) };
            let [Some(Node::IndexElem(key)), Some(Node::List(operator))] = &pair[..] else { return require_node(None) };
            keys.push(IndexKey::read(key, tokens, source)?);
            operators.push(source.name(operator)?);
        }

        let predicate = || source.text(source.parenthesized(source.behind(list.end, token::WHERE))).to_owned();
        Ok(CreateIndex {
            name: to_owned_name(&node.conname),
            method: require_node(to_owned_name(&node.access_method))?,
            keys,
            included: name_parts(&node.including),
            parameters: storage::read_parameters(&node.options),
            predicate: node.where_clause.is_some().then(predicate),
            exclusion: Some(ExclusionClause {
                operators,
                deferral: Deferral::new(node.deferrable, node.initdeferred),
                key: None,
            }),
            ..CreateIndex::default()
        })
    }

    /// Converts a key WITHOUT OVERLAPS. Fails with 42601 for a single column, and with 42701 for a repeated one.
    pub(super) fn from_temporal_key(node: &Constraint) -> Result<Self> {
        let columns = name_parts(&node.keys);
        let (key, kind) = if node.contype == ConstrType::CONSTR_PRIMARY {
            (Some(TemporalKey::Primary), "primary key")
        } else {
            (Some(TemporalKey::Unique), "unique")
        };
        if columns.len() < 2 {
            pg_bail!(SYNTAX_ERROR, "constraint using WITHOUT OVERLAPS needs at least two columns");
        }
        if let Some(at) = (1..columns.len()).find(|at| columns[..*at].contains(&columns[*at])) {
            pg_bail!(DUPLICATE_COLUMN, "column \"{}\" appears twice in {kind} constraint", columns[at]);
        }

        let index_key = |name: &String| IndexKey {
            expr: Expression::column(name),
            class: None,
            class_parameters: Vec::new(),
            descending: false,
            nulls_first: false,
        };
        let operators = std::iter::repeat_n("=", columns.len() - 1).chain(["&&"]);
        let operators = operators.map(|name| RelationName { schema: None, name: name.to_owned() }).collect();
        Ok(CreateIndex {
            name: to_owned_name(&node.conname),
            method: "gist".to_owned(),
            keys: columns.iter().map(index_key).collect(),
            included: name_parts(&node.including),
            nulls_not_distinct: node.nulls_not_distinct,
            parameters: storage::read_parameters(&node.options),
            exclusion: Some(ExclusionClause {
                operators,
                deferral: Deferral::new(node.deferrable, node.initdeferred),
                key,
            }),
            ..CreateIndex::default()
        })
    }

    /// Writes the statement as it is stored, for the index `name` of `table`.
    pub fn definition(&self, name: &str, table: &RelationName) -> String {
        let unique = if self.unique { "UNIQUE " } else { "" };
        let keys = Vec::from_iter(self.keys.iter().map(IndexKey::definition)).join(", ");
        let included = Vec::from_iter(self.included.iter().map(|name| quoted(name)));
        let included = if included.is_empty() { String::new() } else { format!(" INCLUDE ({})", included.join(", ")) };
        let nulls = if self.nulls_not_distinct { " NULLS NOT DISTINCT" } else { "" };
        let options = format!("{included}{nulls}{}", format_parameters(" WITH", &self.parameters));
        let condition = self.predicate.as_ref().map_or_else(String::new, |text| format!(" WHERE ({text})"));
        format!("CREATE {unique}INDEX {} ON {table} USING {} ({keys}){options}{condition}", quoted(name), self.method)
    }

    /// Returns the kind of key, if the index is to enforce one WITHOUT OVERLAPS.
    pub fn temporal_key(&self) -> Option<TemporalKey> {
        self.exclusion.as_ref()?.key
    }
}

/// Returns a CREATE INDEX statement with `clause` in place of its WITH clause. `clause` is empty, or starts with a
/// space. Fails with 42601 for a syntax error.
pub fn with_index_parameters(statement: &str, clause: &str) -> Result<String> {
    let parsed = require_node(parse(statement)?.pop())?;
    let source = StatementTokens::new(&parsed, "")?;
    let with = source.behind(0, token::WITH) - 1;
    let predicate = source.behind(0, token::WHERE) - 1;
    let head = source.text(0..with.min(predicate));
    let tail = source.text(predicate..source.end());
    Ok(format!("{head}{clause} {tail}").trim_end().to_owned())
}

/// If an expression is a column with a COLLATE clause, returns the column's name.
pub fn collated_column(expression: &str) -> Option<String> {
    let parsed = parse(&format!("SELECT {expression}")).ok()?.pop()?;
    let Node::SelectStmt(select) = parsed.node() else { return None };
    let Node::ResTarget(target) = select.targetList.first()?.as_ref()? else { return None };
    let Node::CollateClause(clause) = target.val.as_ref()? else { return None };
    let ExpressionForm::Column(name) = Expression::new(clause.arg.as_ref(), "").form else { return None };
    Some(name)
}

/// Formats a parameter list after `prefix`, as PostgreSQL shows it. An empty list gives an empty string.
pub fn format_parameters(prefix: &str, list: &[Parameter]) -> String {
    let format_parameter = |(name, value): &Parameter| match value.as_deref().unwrap_or_default() {
        word if quoted(word) == word => format!("{}={word}", quoted(name)),
        other => format!("{}='{}'", quoted(name), other.replace('\'', "''")),
    };
    if list.is_empty() {
        String::new()
    } else {
        format!("{prefix} ({})", Vec::from_iter(list.iter().map(format_parameter)).join(", "))
    }
}

impl IndexKey {
    fn definition(&self) -> String {
        let Expression { text, form, .. } = &self.expr;
        let is_bare = matches!(form, ExpressionForm::Column(_) | ExpressionForm::Call);
        let value = if is_bare { text.clone() } else { format!("({text})") };
        let class = self.class.as_ref().map(|name| format!(" {name}{}", format_parameters("", &self.class_parameters)));
        let order = match (self.descending, self.nulls_first) {
            (false, false) => "",
            (false, true) => " NULLS FIRST",
            (true, true) => " DESC",
            (true, false) => " DESC NULLS LAST",
        };
        format!("{value}{}{order}", class.unwrap_or_default())
    }

    /// The name of the column, if the key is a plain column.
    pub fn column(&self) -> Option<&str> {
        if let ExpressionForm::Column(name) = &self.expr.form { Some(name) } else { None }
    }

    fn read(node: &IndexElem, tokens: Range<usize>, source: &StatementTokens<'_>) -> Result<Self> {
        let inner = source.parenthesized(tokens.start);
        let of_tokens = |tokens: Range<usize>| Expression {
            at: source.clause_position(tokens.start),
            ..Expression::new(node.expr.as_ref(), source.text(tokens))
        };
        let mut expr = match &node.name {
            Some(name) => Expression::column(name),
            None if source.is_sign(tokens.start, b'(') => of_tokens(inner),
            None if inner.end < tokens.end => of_tokens(tokens.start..inner.end + 1),
            // A function without parentheses, such as CURRENT_DATE.
            None => of_tokens(tokens.start..tokens.start + 1),
        };

        if let Some(collation) = source.optional_name(&node.collation)? {
            let operand = if node.name.is_some() { expr.text } else { format!("({})", expr.text) };
            expr = Expression {
                text: format!("{operand} COLLATE {collation}"),
                form: ExpressionForm::Other,
                at: Position::default(),
            };
        }

        let descending = node.ordering == SortByDir::SORTBY_DESC;
        Ok(IndexKey {
            expr,
            class: source.optional_name(&node.opclass)?,
            class_parameters: storage::read_parameters(&node.opclassopts),
            descending,
            nulls_first: match node.nulls_ordering {
                SortByNulls::SORTBY_NULLS_DEFAULT => descending,
                order => order == SortByNulls::SORTBY_NULLS_FIRST,
            },
        })
    }
}

fn elements(list: &List) -> impl Iterator<Item = &IndexElem> {
    list.iter().filter_map(|node| if let Some(Node::IndexElem(element)) = node { Some(&**element) } else { None })
}

/// Returns the name of an INCLUDE column. Fails with 0A000 for an expression, and with 42P17 for clauses that only a
/// key may have.
fn include_column_name(node: &IndexElem) -> Result<String> {
    let clauses = [
        (!node.collation.is_empty(), "a collation"),
        (!node.opclass.is_empty(), "an operator class"),
        (node.ordering != SortByDir::SORTBY_DEFAULT, "ASC/DESC options"),
        (node.nulls_ordering != SortByNulls::SORTBY_NULLS_DEFAULT, "NULLS FIRST/LAST options"),
    ];
    match (to_owned_name(&node.name), clauses.into_iter().find(|(is_there, _)| *is_there)) {
        (None, _) => Err(pg_error!(FEATURE_NOT_SUPPORTED, "expressions are not supported in included columns")),
        (_, Some((_, clause))) => {
            Err(pg_error!(INVALID_OBJECT_DEFINITION, "including column does not support {clause}"))
        }
        (Some(name), None) => Ok(name),
    }
}
