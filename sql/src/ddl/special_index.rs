//! Indexes over expressions, over some of a table's rows, and of other kinds than btree.
//!
//! | index | entries |
//! | --- | --- |
//! | btree, hash, brin | the values of the keys |
//! | gin, gist over a type that has terms | the terms ([`pg::terms`]) |
//! | any other; one that is not unique and calls a user's function | none: it stands in the catalog, and a notice says so |

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, Table, TableDescriptor,
    descriptor::{Entries, SpecialIndex, SpecialKey},
    error::{Severity, SqlError, SqlResult, SqlState},
    name::{RelationName, folded, quoted},
    system::functions::order_words,
};
use pg::extensions::IndexMethod;
use sqlparser::ast::{CreateIndex, Expr, IndexType, ObjectName, OrderBySort};

use super::{Pending, constraint::Alone, index};
use crate::{codec::IndexCodec, gateway::Gateway, row_engine::Expression};

/// The statement makes such an index.
pub fn is_special(create: &CreateIndex, table: &TableDescriptor) -> bool {
    let plain = |expr: &Expr| match expr {
        Expr::Identifier(name) => {
            let of = table.position(&folded(name)).map(|at| table.columns[at].column_type);
            of.is_none_or(|of| !of.is_opaque() || create.unique || pg::types::is_of_extension(of.pg_type.oid()))
        }
        _ => false,
    };
    create.predicate.is_some()
        || !matches!(create.using, None | Some(IndexType::BTree))
        || !create.columns.iter().all(|column| plain(&column.column.expr))
}

/// 42704 for one that neither PostgreSQL nor an installed extension has.
fn access_method(catalog: &CatalogSnapshot, create: &CreateIndex) -> SqlResult<String> {
    let method = create.using.as_ref().map_or_else(|| "btree".to_owned(), |using| using.to_string().to_lowercase());
    let installed = catalog.of_kind(pg::ObjectKind::Extension).filter_map(|known| pg::extensions::named(&known.name));
    if let Some(added) = installed.flat_map(|known| known.methods).find(|known| known.name == method) {
        check_classes(added, create)?;
    } else if !["btree", "hash", "gin", "gist", "brin", "spgist"].contains(&method.as_str()) {
        let message = format!("access method \"{method}\" does not exist");
        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
    }
    if create.unique && method != "btree" {
        let message = format!("access method \"{method}\" does not support unique indexes");
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    Ok(method)
}

/// 42704 for an operator class that an extension's access method does not have.
fn check_classes(method: &IndexMethod, create: &CreateIndex) -> SqlResult<()> {
    for column in &create.columns {
        let problem = match column.operator_class.as_ref().map(RelationName::new).transpose()? {
            Some(class) if !method.classes.contains(&class.name.as_str()) => {
                format!("operator class \"{}\" does not exist", class.name)
            }
            None if !method.has_default => "the data type has no default operator class".to_owned(),
            _ => continue,
        };
        let message = format!("{problem} for access method \"{}\"", method.name);
        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
    }
    Ok(())
}

/// The clause WITH of an index behind a space, as PostgreSQL shows it.
fn options(create: &CreateIndex) -> String {
    let option = |option: &Expr| match option {
        Expr::BinaryOp { left, right, .. } if right.to_string().parse::<f64>().is_ok() => format!("{left}='{right}'"),
        other => other.to_string().replace(" = ", "="),
    };
    let all: Vec<String> = create.with.iter().map(option).collect();
    if all.is_empty() { String::new() } else { format!(" WITH ({})", all.join(", ")) }
}

fn described(catalog: &CatalogSnapshot, table: &TableDescriptor, create: &CreateIndex) -> SqlResult<SpecialIndex> {
    let table = &catalog.saying(table, &create.to_string());
    let method = access_method(catalog, create)?;
    let immutable = |text: &str, part: &str| match Expression::described(text, table, catalog)? {
        (column_type, false) => Ok(column_type),
        (_, true) => {
            Err(SqlError::new(SqlState("42P17"), format!("functions in index {part} must be marked IMMUTABLE")))
        }
    };
    let (mut keys, mut shown, mut parts) = (Vec::new(), Vec::new(), Vec::new());
    for column in &create.columns {
        let expr = match &column.column.expr {
            Expr::Nested(inner) => &**inner,
            expr => expr,
        };
        let (text, label) = match expr {
            Expr::Identifier(name) => {
                let name = folded(name);
                if table.position(&name).is_none_or(|at| table.columns[at].hidden) {
                    return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist")));
                }
                parts.push(name.clone());
                (quoted(&name), quoted(&name))
            }
            _ => {
                let text = expr.to_string();
                let own = pg::column_name(&text).unwrap_or_else(|| "expr".to_owned());
                let mut numbered = std::iter::once(own.clone()).chain((1..).map(|number| format!("{own}{number}")));
                parts.extend(numbered.find(|name| !parts.contains(name)));
                let label = if matches!(expr, Expr::Function(_)) { text.clone() } else { format!("({text})") };
                (text, label)
            }
        };
        let column_type = immutable(&text, "expression")?;
        if column_type.pg_type.oid() == pg::oid::RECORD {
            let message = format!("column \"{}\" has pseudo-type record", parts.last().map_or("", String::as_str));
            return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
        }
        let (options, descending) = (&column.column.options, column.column.options.sort == Some(OrderBySort::Desc));
        let order = order_words(descending, options.nulls_first.unwrap_or(descending));
        let class =
            column.operator_class.as_ref().map_or_else(String::new, |class| operator_class(catalog, class, &method));
        shown.push(format!("{label}{class}{order}"));
        keys.push(SpecialKey { expr: text, column_type });
    }
    create.include.iter().try_for_each(|name| table.place_of(&folded(name)).map(|_| ()))?;
    let predicate = create.predicate.as_ref().map(ToString::to_string);
    predicate.as_deref().map(|text| immutable(text, "predicate")).transpose()?;
    let name = match &create.name {
        Some(name) => RelationName::new(name)?.name,
        None => catalog.free_name(&table.schema, [&table.name, &parts.join("_")], "idx", &[]),
    };
    let definition = definition(table, create, [&name, &method, &shown.join(", ")]);
    // Later schema changes read the definition again.
    pg::parse(&definition).map_err(|_| SqlError::unsupported("this form of an index key"))?;
    let nulls_distinct = create.nulls_distinct.unwrap_or(true);
    let (unique, entries) = (create.unique, if create.unique { Entries::Values } else { entries(&method, &keys) });
    Ok(SpecialIndex {
        id: 0,
        name,
        unique,
        nulls_distinct,
        keys,
        predicate,
        definition,
        entries,
        public: true,
        only_pruned: false,
    })
}

fn entries(method: &str, keys: &[SpecialKey]) -> Entries {
    let mut types = keys.iter().map(|key| key.column_type.pg_type.oid());
    match method {
        "gin" | "gist" if types.any(pg::terms::has) => Entries::Terms,
        "btree" | "hash" | "brin" if types.all(pg::keys::is_ordered) => Entries::Values,
        _ => Entries::None,
    }
}

/// The statement as `pg_get_indexdef` shows it.
fn definition(table: &TableDescriptor, create: &CreateIndex, [name, method, keys]: [&str; 3]) -> String {
    let unique = if create.unique { "UNIQUE " } else { "" };
    let condition = create.predicate.as_ref().map_or_else(String::new, |text| format!(" WHERE ({text})"));
    let (schema, relation) = (quoted(&table.schema), quoted(&table.name));
    let included = Vec::from_iter(create.include.iter().map(|name| quoted(&folded(name))));
    let included = if included.is_empty() { String::new() } else { format!(" INCLUDE ({})", included.join(", ")) };
    let nulls = if create.nulls_distinct == Some(false) { " NULLS NOT DISTINCT" } else { "" };
    let options = format!("{included}{nulls}{}", options(create));
    format!("CREATE {unique}INDEX {} ON {schema}.{relation} USING {method} ({keys}){options}{condition}", quoted(name))
}

/// The name of an operator class behind a space: one that an extension has made with its schema.
fn operator_class(catalog: &CatalogSnapshot, name: &ObjectName, method: &str) -> String {
    let known = RelationName::new(name).ok().and_then(|name| catalog.operator_class(method, &name));
    known.map_or_else(|| format!(" {name}"), |class| format!(" {}.{}", quoted(&class.schema), quoted(&class.name)))
}

/// Makes the index in `pending`; a notice for one that nothing reads.
pub async fn create(
    gateway: &Arc<Gateway>,
    pending: &mut Pending,
    table: &Table,
    (create, id): (&CreateIndex, u32),
    alone: &Alone,
) -> SqlResult<Option<SqlError>> {
    let mut special = SpecialIndex { id, ..described(&pending.catalog, table, create)? };
    let calling = Arc::new(pending.catalog.saying(table, &special.definition));
    let codec = IndexCodec::special(&calling, &special);
    // Such a function may read tables, which no expression of a table can.
    if !special.unique && (codec.definition().is_none() || codec.calls_users()) {
        special.entries = Entries::None;
    }
    let mut new = super::foreign_key::next(&calling);
    new.special_indexes.push(special.clone());
    if special.entries != Entries::None {
        match create.concurrently {
            true => {
                index::build_concurrently(
                    gateway,
                    &calling,
                    (id, &|table| table.special_indexes.push(special.clone())),
                    (create, alone),
                )
                .await?
            }
            false => index::fill_in(gateway, pending, (table, new), codec, alone).await?,
        }
        return Ok(None);
    }
    pending.put(Arc::new(new));
    let message = format!("index \"{}\" is kept in the catalog, and no query uses it yet", special.name);
    Ok(Some(SqlError::notice(Severity::Notice, SqlState::SUCCESS, message)))
}

/// Takes a special index away. Its entries are garbage.
pub fn remove(pending: &mut Pending, table: &Table, name: &str) {
    let mut new = super::foreign_key::next(table);
    for index in
        new.special_indexes.extract_if(.., |index| index.name == name).filter(|index| index.entries != Entries::None)
    {
        pending.discard_index((table.storage_id, index.id));
    }
    pending.put(Arc::new(new));
}
