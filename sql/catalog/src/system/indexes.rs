//! A common description of all kinds of indexes, for the system tables: primary keys, and plain, expression, partial
//! and non-btree indexes. Pure logic, without I/O.

use pg::{ObjectKind, ShownExpression, ShownIndex};

use crate::{
    CatalogSnapshot, TableDescriptor, analyzer_catalog,
    descriptor::{ExpressionIndex, IndexDescriptor, IndexExpression, annotation::AnnotationKind},
    expression::KeyClauses,
    name::{RelationName, quoted},
    oids,
    types::ColumnType,
};

/// An index of any kind.
pub struct Index<'a> {
    pub oid: u32,
    pub name: &'a str,
    /// The oid of the index's access method in `pg_am`.
    pub method: u32,
    pub primary: bool,
    pub unique: bool,
    pub nulls_distinct: bool,
    /// `pg_index.indimmediate`: false if the index belongs to a deferrable constraint.
    pub immediate: bool,
    pub valid: bool,
    /// The keys, then the columns of INCLUDE.
    pub columns: Vec<Column>,
    pub on_expressions: Option<&'a ExpressionIndex>,
}

/// A column of an index.
pub struct Column {
    pub name: String,
    /// The column's `attnum` in its table, or 0 for an expression.
    pub number: u32,
    pub column_type: ColumnType,
    /// The operator class and sort order of a key column. `None` for an INCLUDE column.
    pub key: Option<KeyClauses>,
}

/// The indexes of a table.
pub fn of(table: &TableDescriptor) -> impl Iterator<Item = Index<'_>> {
    let primary = table.primary_key.iter().map(|name| {
        let columns = table.key.iter().map(|at| column(table, *at, Some(KeyClauses::default())));
        let included = table.key_included().into_iter().map(|at| column(table, at, None));
        primary(oids::primary_index(table), name, columns.chain(included).collect())
    });
    primary
        .chain(table.indexes.iter().map(|index| plain(table, index)))
        .chain(table.expression_indexes.iter().map(|index| on_expressions(table, index)))
}

fn primary(oid: u32, name: &str, columns: Vec<Column>) -> Index<'_> {
    let (primary, unique, nulls_distinct, immediate, valid) = (true, true, true, true, true);
    Index {
        oid,
        name,
        method: oids::BTREE,
        primary,
        unique,
        nulls_distinct,
        immediate,
        valid,
        columns,
        on_expressions: None,
    }
}

fn column(table: &TableDescriptor, at: usize, key: Option<KeyClauses>) -> Column {
    let own = &table.columns[at];
    Column { name: own.name.clone(), number: own.id, column_type: own.column_type, key }
}

fn plain<'a>(table: &TableDescriptor, index: &'a IndexDescriptor) -> Index<'a> {
    let mut classes = table.annotations(AnnotationKind::OperatorClasses, index.id);
    let keys = index.columns.iter().map(|key| {
        let class = classes.next().filter(|name| !name.is_empty());
        let class = class.map(|name| RelationName { schema: None, name: name.to_owned() });
        column(table, key.at, Some(KeyClauses { class, descending: key.descending, nulls_first: key.nulls_first }))
    });
    let columns = keys.chain(index.included.iter().map(|at| column(table, *at, None))).collect();
    Index {
        primary: index.primary,
        unique: index.unique,
        nulls_distinct: index.nulls_distinct,
        immediate: !index.is_deferrable(),
        valid: index.public,
        ..primary(oids::of(index.id), &index.name, columns)
    }
}

fn on_expressions<'a>(table: &TableDescriptor, index: &'a ExpressionIndex) -> Index<'a> {
    let key = |(key, clauses): (&IndexExpression, KeyClauses)| {
        if let Some((at, _)) = table.visible().find(|(_, column)| quoted(&column.name) == key.expr) {
            return column(table, at, Some(clauses));
        }
        let name = pg::binding::called_function(&key.expr);
        Column {
            name: name.unwrap_or_else(|| "expr".to_owned()),
            number: 0,
            column_type: key.column_type,
            key: Some(clauses),
        }
    };
    let clauses = index.clauses();
    let included = clauses.included.iter().filter_map(|name| Some(column(table, table.position(name)?, None)));
    let columns = index.keys.iter().zip(clauses.keys).map(key).chain(included).collect();
    Index {
        method: oids::access_method(index.method()),
        primary: false,
        unique: index.unique,
        nulls_distinct: index.nulls_distinct,
        valid: index.public,
        on_expressions: Some(index),
        immediate: index.exclusion.as_ref().is_none_or(|own| own.deferral == pg::ddl::Deferral::Never),
        ..primary(oids::of(index.id), &index.name, columns)
    }
}

/// Returns the definition of an `ExpressionIndex` (an expression index, a partial index or a non-btree index),
/// formatted as PostgreSQL shows it.
pub fn shown(snapshot: &CatalogSnapshot, table: &TableDescriptor, index: &ExpressionIndex) -> ShownIndex {
    if index.exclusion.is_some() {
        // The analyser has a stand-in under the name of an exclusion constraint, so deparse the index under another.
        const NAME: &str = "index of an exclusion constraint";
        let mut own =
            shown(snapshot, table, &ExpressionIndex { name: NAME.to_owned(), exclusion: None, ..index.clone() });
        for text in [&mut own.definition.plain, &mut own.definition.pretty] {
            *text = text.replacen(&quoted(NAME), &quoted(&index.name), 1);
        }
        return own;
    }
    let schemas = Vec::from_iter(snapshot.searched().schemas().map(ToOwned::to_owned));
    let (definition, names) = (index.statement(table), analyzer_catalog::of_table(table, snapshot).ok());
    // Try to deparse the whole CREATE INDEX statement. That works only for btree and hash indexes; for other methods,
    // fall through and deparse each expression separately.
    if let Some(shown) = names.as_ref().and_then(|names| names.shown_index(&index.name, &definition, &schemas).ok()) {
        return shown;
    }
    let value = |text: &String| {
        let shown = names.as_ref().and_then(|names| names.shown_value(table.id, text, &schemas).ok());
        shown.unwrap_or_else(|| ShownExpression {
            plain: snapshot.without_aliases(text),
            pretty: snapshot.without_aliases(text),
        })
    };
    let is_expression = |text: &String| table.visible().all(|(_, column)| quoted(&column.name) != *text);
    let keys =
        Vec::from_iter(index.keys.iter().map(|key| (&key.expr, is_expression(&key.expr).then(|| value(&key.expr)))));
    let predicate = index.predicate.as_ref().map(value);
    let classes = snapshot.of_kind(ObjectKind::OperatorClass).filter(|class| schemas.contains(&class.schema));
    let definition = classes.fold(definition, |text, class| {
        let name = quoted(&class.name);
        text.replace(&format!(" {}.{name}", quoted(&class.schema)), &format!(" {name}"))
    });
    let both = |form: &dyn Fn(fn(&ShownExpression) -> &str) -> String| ShownExpression {
        plain: form(|shown| &shown.plain),
        pretty: form(|shown| &shown.pretty),
    };
    let written = |form: fn(&ShownExpression) -> &str| {
        let said = index.predicate.as_ref().and_then(|said| definition.strip_suffix(&format!(" WHERE ({said})")));
        let mut text = said.unwrap_or(&definition).to_owned();
        let mut from = text.find(" USING ").and_then(|at| Some(at + text[at..].find('(')?)).unwrap_or_default();
        for (said, shown) in &keys {
            let (Some(at), shown) = (text[from..].find(*said), shown.as_ref().map_or(said.as_str(), form)) else {
                break;
            };
            text.replace_range(from + at..from + at + said.len(), shown);
            from += at + shown.len();
        }
        text + &predicate
            .as_ref()
            .filter(|_| said.is_some())
            .map_or_else(String::new, |shown| format!(" WHERE {}", form(shown)))
    };
    let expressions = Vec::from_iter(keys.iter().filter_map(|(_, shown)| shown.as_ref()));
    let list =
        |form: fn(&ShownExpression) -> &str| Vec::from_iter(expressions.iter().map(|shown| form(shown))).join(", ");
    ShownIndex {
        definition: both(&written),
        columns: keys.iter().map(|(said, shown)| shown.as_ref().map_or(*said, |shown| &shown.plain).clone()).collect(),
        expressions: (!expressions.is_empty()).then(|| both(&list)),
        predicate,
    }
}
