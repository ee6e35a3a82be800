//! The expressions that descriptors keep as text. PURE.

use std::{collections::BTreeSet, ops::ControlFlow};

use sqlparser::{
    ast::{Expr, Ident, OrderBySort, Statement, visit_expressions},
    dialect::PostgreSqlDialect,
    parser::Parser,
};

use crate::{
    TableDescriptor,
    descriptor::SpecialIndex,
    name::{RelationName, folded},
};

/// A constraint's expression as the descriptor keeps it.
pub fn parsed(text: &str) -> Option<Expr> {
    Parser::new(&PostgreSqlDialect {}).try_with_sql(text).and_then(|mut parser| parser.parse_expr()).ok()
}

/// Names of the columns that an expression reads.
pub fn columns_of(expr: &Expr) -> BTreeSet<String> {
    let mut columns = BTreeSet::new();
    let _ = visit_expressions(expr, |part| {
        match part {
            Expr::Identifier(name) => drop(columns.insert(folded(name))),
            Expr::CompoundIdentifier(parts) => columns.extend(parts.last().map(|name: &Ident| folded(name))),
            _ => {}
        }
        ControlFlow::<()>::Continue(())
    });
    columns
}

impl TableDescriptor {
    /// The positions of the columns that an expression reads, ascending.
    pub fn read_by(&self, text: &str) -> Vec<usize> {
        let names = parsed(text).map(|expr| columns_of(&expr)).unwrap_or_default();
        BTreeSet::from_iter(names.iter().filter_map(|name| self.position(name))).into_iter().collect()
    }
}

/// What stands behind a key of an index.
#[derive(Clone, Debug, Default)]
pub struct KeyClauses {
    /// The operator class, if one was said.
    pub class: Option<RelationName>,
    /// DESC.
    pub descending: bool,
    /// NULLS FIRST, said or implied by DESC.
    pub nulls_first: bool,
}

/// What only the definition of a special index has.
#[derive(Clone, Debug, Default)]
pub struct IndexClauses {
    /// One for each key.
    pub keys: Vec<KeyClauses>,
    /// The names of the columns of INCLUDE.
    pub included: Vec<String>,
    /// The storage parameters of WITH, each as `name=value`.
    pub parameters: Vec<String>,
}

impl SpecialIndex {
    /// Reads the clauses from the definition.
    pub fn clauses(&self) -> IndexClauses {
        let Ok(Some(Statement::CreateIndex(create))) =
            Parser::parse_sql(&PostgreSqlDialect {}, &self.definition).map(|mut all| all.pop())
        else {
            return IndexClauses {
                keys: vec![KeyClauses::default(); self.keys.len()],
                included: Vec::new(),
                parameters: Vec::new(),
            };
        };
        let keys = create.columns.iter().map(|key| {
            let (options, class) = (&key.column.options, key.operator_class.as_ref());
            let descending = options.sort == Some(OrderBySort::Desc);
            let class = class.and_then(|name| crate::name::relation_name(name).ok());
            KeyClauses { class, descending, nulls_first: options.nulls_first.unwrap_or(descending) }
        });
        let parameters =
            create.with.iter().map(|said| said.to_string().replace([' ', '\''], "").to_lowercase()).collect();
        IndexClauses { keys: keys.collect(), included: create.include.iter().map(folded).collect(), parameters }
    }
}
