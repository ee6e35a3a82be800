//! An index on expressions, a partial index or one of another method than `btree`, as `pg_get_indexdef` shows it.

use analyzer::{
    ddl::{CreateIndex, IndexKey, format_parameters},
    deparse::{Deparser, Rows},
};
use pg::{
    binding::TextKind,
    tree::{Expr, ExprKind},
};

use crate::{
    CatalogSnapshot, TableDescriptor,
    descriptor::ExpressionIndex,
    error::{SqlError, SqlResult},
    name::quoted,
};

/// The parts of the definition of an index.
#[derive(Clone, Debug)]
pub struct ShownIndex {
    /// The keys.
    pub keys: Vec<ShownKey>,
    /// INCLUDE, NULLS NOT DISTINCT and WITH, each after a space.
    pub options: String,
    /// The condition of a partial index.
    pub predicate: Option<String>,
}

/// A key of an index.
#[derive(Clone, Debug)]
pub struct ShownKey {
    /// The column, or the expression with the parentheses that a key needs.
    pub value: String,
    /// The expression without those parentheses. A column has none.
    pub expression: Option<String>,
    /// The collation, the operator class and the order, as far as they are not the default.
    pub clauses: String,
}

/// Returns the DESC and NULLS clauses of an index key, omitting the defaults.
pub fn order_words(descending: bool, nulls_first: bool) -> &'static str {
    match (descending, nulls_first) {
        (false, false) => "",
        (false, true) => " NULLS FIRST",
        (true, true) => " DESC",
        (true, false) => " DESC NULLS LAST",
    }
}

impl ShownIndex {
    /// Deparses an index for the search path of `snapshot`.
    pub fn new(
        snapshot: &CatalogSnapshot,
        table: &TableDescriptor,
        index: &ExpressionIndex,
        pretty: bool,
    ) -> SqlResult<Self> {
        let catalog = snapshot.shared();
        let session = snapshot.display_settings();
        let deparser = Deparser::display(&catalog, &session, pretty);
        let rows = Rows::Table(table.id);
        let analyze = |text: &str| {
            let tree = snapshot.analyze_stored(table, (TextKind::Expression, text))?.pop();
            tree.ok_or_else(|| SqlError::internal("a key of an index has no expression"))
        };

        let create = CreateIndex::parse(&index.definition)?;
        let key = |(stored, clauses): (&crate::descriptor::IndexExpression, &IndexKey)| {
            ShownKey::new(snapshot, &deparser, rows, &analyze(&stored.expr)?, clauses)
        };
        let included = Vec::from_iter(create.included.iter().map(|name| quoted(name))).join(", ");
        let included = if included.is_empty() { included } else { format!(" INCLUDE ({included})") };
        let nulls = if create.nulls_not_distinct { " NULLS NOT DISTINCT" } else { "" };
        let predicate = |text: &String| SqlResult::Ok(deparser.expression(&analyze(text)?, rows)?);

        Ok(ShownIndex {
            keys: index.keys.iter().zip(&create.keys).map(key).collect::<SqlResult<_>>()?,
            options: format!("{included}{nulls}{}", format_parameters(" WITH", &create.parameters)),
            predicate: index.predicate.as_ref().map(predicate).transpose()?,
        })
    }
}

impl ShownKey {
    /// `key` is the analysed key, which includes its COLLATE clause.
    fn new(
        snapshot: &CatalogSnapshot,
        deparser: &Deparser<'_>,
        rows: Rows<'_>,
        key: &Expr,
        written: &IndexKey,
    ) -> SqlResult<Self> {
        let mut inner = key;
        while let ExprKind::Collate(operand, _) = &inner.kind {
            inner = operand;
        }

        let mut clauses = String::new();
        if key.collation != inner.collation {
            clauses = format!(" COLLATE {}", deparser.collation_name(key.collation)?);
        }
        if let Some(class) = &written.class {
            let is_visible = class
                .schema
                .as_ref()
                .is_none_or(|class_schema| snapshot.searched().schemas().any(|schema| schema == class_schema));
            let name = if is_visible { quoted(&class.name) } else { class.to_string() };
            clauses += &format!(" {name}{}", format_parameters("", &written.class_parameters));
        }
        clauses += order_words(written.descending, written.nulls_first);

        let text = deparser.expression(inner, rows)?;
        let (value, expression) = match inner.as_var() {
            Some(column) if column.attnum > 0 => (text, None),
            _ => (deparser.key(inner, rows)?, Some(text)),
        };
        Ok(ShownKey { value, expression, clauses })
    }
}

impl CatalogSnapshot {
    /// Returns the settings under which definitions are shown to the session that has this snapshot.
    pub fn display_settings(&self) -> pg::SessionSnapshot {
        pg::SessionSnapshot { schemas: self.searched().lookup_order(), ..Default::default() }
    }
}
