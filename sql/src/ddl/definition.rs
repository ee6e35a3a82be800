//! What a table is, as the elements of a CREATE TABLE: for LIKE, for partitions, for tables that inherit. PURE.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, ColumnDescriptor, Identity, Table,
    name::quoted,
    system::{functions, made, oids},
    types::Datum,
};
use pg::Like;

/// Definitions of a table.
#[derive(Default)]
pub struct Definitions {
    /// Names of columns, and what defines them.
    pub columns: Vec<(String, String)>,
    /// Constraints of the table.
    pub constraints: Vec<String>,
    /// Statements that follow CREATE TABLE.
    pub after: Vec<String>,
}

impl Definitions {
    /// What stands in the parentheses of CREATE TABLE.
    pub fn elements(&self) -> Vec<String> {
        self.columns.iter().map(|(_, text)| text).chain(&self.constraints).cloned().collect()
    }
}

/// Name and type.
pub fn typed(snapshot: &Arc<CatalogSnapshot>, column: &ColumnDescriptor) -> String {
    let column_type = column.column_type;
    let oid = Datum::Oid(column_type.pg_type.oid());
    let shown = functions::Names::of(snapshot).type_name(&oid, &Datum::Int4(column_type.type_mod));
    let shown = match &shown {
        Datum::Text(name) => name.as_str(),
        _ => "text",
    };
    format!("{} {shown}", quoted(&column.name))
}

/// What `like` includes of a table, for a new one with the name `new`.
pub fn of_table(snapshot: &Arc<CatalogSnapshot>, table: &Table, like: &Like, new: &str) -> Definitions {
    let mut all = Definitions::default();
    for (_, column) in table.visible() {
        let mut text = typed(snapshot, column);
        if !column.nullable {
            text.push_str(" NOT NULL");
        }
        text.push_str(&value(snapshot, column, like));
        all.columns.push((column.name.clone(), text));
    }
    if like.constraints {
        for check in &table.checks {
            let no_inherit = if check.no_inherit { " NO INHERIT" } else { "" };
            all.constraints.push(format!("CONSTRAINT {} CHECK ({}){no_inherit}", quoted(&check.name), check.expr));
        }
    }
    if like.indexes {
        all.constraints.extend(table.primary_key.iter().map(|_| functions::primary_key_definition(table)));
        let constraints = table.indexes.iter().filter(|index| index.constraint);
        all.constraints.extend(constraints.map(|index| functions::unique_definition(table, index)));
        all.after.extend(indexes(table, new));
    }
    if like.comments {
        let said = made::descriptions(snapshot, Some(oids::of(table.id))).unwrap_or_default();
        for (_, column) in table.visible() {
            let is_it =
                |one: &&made::Description| one.subject.oid == oids::of(table.id) && one.subject.column == column.id;
            let Some(one) = said.iter().find(is_it) else { continue };
            let (name, text) = (quoted(&column.name), one.text.replace('\'', "''"));
            all.after.push(format!("COMMENT ON COLUMN {new}.{name} IS '{text}'"));
        }
    }
    all
}

/// The statements that give the table `new` the indexes of `table` that are no constraints. The new indexes get names of their own.
pub fn indexes(table: &Table, new: &str) -> Vec<String> {
    let plain = table.indexes.iter().filter(|index| !index.constraint);
    let plain = plain.map(|index| (index.unique, functions::index_definition(table, index)));
    let special = table.special_indexes.iter().map(|index| (index.unique, index.definition.clone()));
    let statement = |(unique, definition): (bool, String)| {
        let (_, what) = definition.split_once(" USING ")?;
        Some(format!("CREATE {}INDEX ON {new} USING {what}", if unique { "UNIQUE " } else { "" }))
    };
    plain.chain(special).filter_map(statement).collect()
}

/// Where a column's values come from.
fn value(snapshot: &CatalogSnapshot, column: &ColumnDescriptor, like: &Like) -> String {
    if let Some(expr) = &column.generated {
        return if like.generated { format!(" GENERATED ALWAYS AS ({expr}) STORED") } else { String::new() };
    }
    let sequence = column.sequence.and_then(|id| snapshot.sequence(id));
    if let (Some(identity), Some(sequence)) = (column.identity, sequence) {
        if !like.identity {
            return String::new();
        }
        let how = if identity == Identity::Always { "ALWAYS" } else { "BY DEFAULT" };
        let options = &sequence.options;
        let cycle = if options.cycle { " CYCLE" } else { "" };
        return format!(
            " GENERATED {how} AS IDENTITY (START {} INCREMENT {} MINVALUE {} MAXVALUE {} CACHE {}{cycle})",
            options.start, options.increment, options.min, options.max, options.cache
        );
    }
    match (&column.default, sequence) {
        (Some(_), _) if !like.defaults => String::new(),
        (Some(default), Some(sequence)) if default.starts_with("nextval(") => {
            format!(" DEFAULT nextval('{}.{}'::regclass)", quoted(&sequence.schema), quoted(&sequence.name))
        }
        (Some(default), _) => format!(" DEFAULT {default}"),
        (None, _) => String::new(),
    }
}
