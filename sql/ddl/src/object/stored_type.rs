//! The forms of ALTER TYPE that concern the tables with values of the type.
//!
//! A stored composite has every attribute, so ADD ATTRIBUTE and DROP ATTRIBUTE rewrite those tables. ADD COLUMN and
//! DROP COLUMN change the values of a table's row type in the same way. RENAME VALUE changes only their definitions,
//! because rows have the oids of enum labels.

use std::{collections::BTreeMap, sync::Arc};

use analyzer::ddl::AlterAction;
use bytes::BufMut;
use catalog::{
    CatalogSnapshot, Object, Table,
    access::Securable,
    error::{SqlError, SqlResult, SqlState},
    table_locks::Mode,
    types::Datum,
};
use pg::{
    Address, ParsedStatement, TableName,
    catalog::{Catalog, Definition, Relation, RelationKind},
};

use super::domain;
use crate::{
    PendingDdl,
    constraint::foreign_key,
    partition::DdlScope,
    table::rewrite::{Rewrite, Source, convert_missing_value, rewrite},
};

/// An ALTER TYPE statement that concerns the tables with values of the type.
#[derive(Clone, Debug)]
pub struct AlterStoredType {
    type_name: TableName,
    is_rename_value: bool,
    /// Whether each subcommand has CASCADE, which extends it to the typed tables.
    cascade: bool,
}

impl AlterStoredType {
    /// Parses `sql`. Returns `None` unless it is an ALTER TYPE that changes attributes or renames a label.
    pub fn of(sql: &str) -> Option<Self> {
        let parsed = pg::parse(sql).ok()?.pop()?;
        let type_name = parsed.altered_type()?;
        let is_rename_value = matches!(parsed.node(), pg::ast::Node::AlterEnumStmt(_));
        Some(AlterStoredType { type_name, is_rename_value, cascade: parsed.alters_typed_tables() })
    }

    /// Returns the type that the statement names, if the user owns it.
    fn target<'a>(&self, catalog: &'a CatalogSnapshot) -> Option<&'a Object> {
        let target = domain::find_type(catalog, &self.type_name)?;
        catalog.check_owner(&Securable::object(target)?).ok()?;
        Some(target)
    }

    /// Returns an ACCESS EXCLUSIVE lock for each table that the statement may change.
    pub fn locks(&self, catalog: &CatalogSnapshot) -> Vec<(u32, Mode)> {
        let Some(target) = self.target(catalog) else { return Vec::new() };
        let columns = domain::columns(catalog, target.id);
        let mut locks = Vec::from_iter(columns.map(|(table, _)| (table.id, Mode::AccessExclusive)));
        if self.cascade {
            locks.extend(crate::table::typed_table::locks_for_type_change(catalog, target.id));
        }
        locks
    }

    /// Returns true if the statement may change the columns of typed tables.
    pub fn alters_typed_tables(&self, catalog: &CatalogSnapshot) -> bool {
        let Some(target) = self.target(catalog) else { return false };
        self.cascade && !crate::table::typed_table::tables_of(catalog, target.id).is_empty()
    }

    /// Returns the typed tables that follow the statement, and the subcommands of ALTER TABLE by which they do.
    /// `before` and `after` are the catalogs around the statement.
    pub fn typed_table_changes(
        &self,
        [before, after]: [&CatalogSnapshot; 2],
    ) -> SqlResult<(Vec<Table>, Vec<AlterAction>)> {
        let Some(changed) = self.target(before).filter(|old| after.object(old.id) != Some(*old)) else {
            return Ok((Vec::new(), Vec::new()));
        };
        let actions = crate::table::typed_table::alter_actions_for_diff([before, after], changed.id)?;
        Ok((crate::table::typed_table::tables_of(before, changed.id), actions))
    }

    /// Updates the tables that store values of the altered type. Fails with 0A000 if the attributes change of a type
    /// that is inside a range type or in a partition key.
    pub async fn follow(
        &self,
        scope: DdlScope<'_>,
        pending: &mut PendingDdl,
        before: &CatalogSnapshot,
    ) -> SqlResult<()> {
        let Some(changed) = self.target(before).filter(|old| pending.catalog.object(old.id) != Some(*old)) else {
            return Ok(());
        };

        if self.is_rename_value {
            return renew_descriptors(pending, changed.id);
        }

        catalog::user_types::learn(&pending.catalog);
        crate::table::typed_table::propagate_type_change(scope, pending, before, changed, self.cascade).await?;

        let [old, new] = [before, &pending.catalog].map(|catalog| catalog.definition_of(changed.id));
        let old = attributes(&*old?);
        let new = attributes(&*new?);
        if old == new {
            return Ok(());
        }

        let old_position = |attribute: &(i16, u32)| old.iter().position(|old_attribute| old_attribute == attribute);
        let attributes = new.iter().map(|attribute| (attribute.1, old_position(attribute))).collect();
        let converter = ValueConverter { type_id: changed.id, attributes, catalog: Arc::new(before.clone()) };
        converter.rewrite_tables(scope, pending).await
    }
}

/// Binds the expressions of the tables that use a type again, because a constant of the type may have become invalid.
fn check_table_expressions(catalog: &CatalogSnapshot, type_id: u32) -> SqlResult<()> {
    for table in catalog::dependency::tables_using(catalog, type_id) {
        for (kind, text) in foreign_key::next(table).texts_mut() {
            catalog.bind(table, (kind, text), &pg::SessionSnapshot::without_path())?;
        }
    }
    Ok(())
}

/// Gives each table with values of an enum a new version after RENAME VALUE. What was compiled for the old version,
/// such as a CHECK that casts a value to text, has the old name.
fn renew_descriptors(pending: &mut PendingDdl, type_id: u32) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    check_table_expressions(&catalog, type_id)?;

    let tables = BTreeMap::from_iter(domain::columns(&catalog, type_id).map(|(table, _)| (table.id, table)));
    for table in tables.into_values() {
        pending.put(Arc::new(foreign_key::next(table)));
    }
    Ok(())
}

/// Returns the number and the type of each attribute of a composite type.
fn attributes(definition: &Definition) -> Vec<(i16, u32)> {
    definition
        .all::<Relation>()
        .flat_map(|relation| &relation.columns)
        .map(|column| (column.number, column.ty))
        .collect()
}

/// Fails if a statement drops an attribute of a composite type, or changes its type, while others depend on it.
pub(super) fn check_attributes(
    catalog: &CatalogSnapshot,
    old: &Definition,
    new: &Definition,
    parsed: &ParsedStatement,
) -> SqlResult<()> {
    let Some((old, new)) = old.first::<Relation>().zip(new.first::<Relation>()) else { return Ok(()) };
    for column in old.columns.iter().filter(|_| old.kind == RelationKind::Composite) {
        let address = Address { column: column.number as u32, ..Address::relation(old.oid) };
        let refusal = |message: String| SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message);
        match new.columns.iter().find(|other| other.number == column.number) {
            Some(now) if (now.ty, now.typmod, now.collation) == (column.ty, column.typmod, column.collation) => {}
            Some(_) => {
                if let Some((table, at)) = domain::columns(catalog, old.oid).next() {
                    let name = &old.name;
                    let column = &table.columns[at].name;
                    return Err(refusal(format!(
                        "cannot alter type \"{name}\" because column \"{}.{column}\" uses it",
                        table.name
                    )));
                }
                if let Some(user) = catalog::dependency::on(catalog, address).first() {
                    return Err(refusal("cannot alter type of a column used by a view or rule".to_owned())
                        .with_detail(format!(
                            "{} depends on column \"{}\"",
                            catalog.described(user.dependent),
                            column.name
                        )));
                }
            }
            None => {
                let closure = catalog::dependency::DropClosure::of(catalog, &[address])?;
                if closure.report(parsed.alters_typed_tables())?.is_some() {
                    return Err(SqlError::unsupported("CASCADE in ALTER"));
                }
            }
        }
    }
    Ok(())
}

/// Rewrites the tables that store values of the row type of table `id`, which has gained or lost columns since
/// `before`. Fails as [`AlterStoredType::follow`] does.
pub(crate) async fn rewrite_row_type_users(
    scope: DdlScope<'_>,
    pending: &mut PendingDdl,
    before: &Arc<CatalogSnapshot>,
    id: u32,
) -> SqlResult<()> {
    let (Some(old), Some(new)) = (before.by_id(id), pending.catalog.by_id(id)) else { return Ok(()) };
    if domain::columns(&pending.catalog, id).next().is_none() {
        return Ok(());
    }

    let attributes = new.visible().map(|(_, column)| {
        (column.column_type.pg_type.oid(), old.visible().position(|(_, candidate)| candidate.id == column.id))
    });
    let converter = ValueConverter { type_id: id, attributes: attributes.collect(), catalog: Arc::clone(before) };

    catalog::user_types::learn(&pending.catalog);
    converter.rewrite_tables(scope, pending).await
}

/// Converts stored values of the altered type, also where they are nested in arrays or composites.
#[derive(Clone)]
struct ValueConverter {
    type_id: u32,
    /// For each attribute of the changed composite type: its type oid, and its old position if it had one.
    attributes: Vec<(u32, Option<usize>)>,
    catalog: Arc<CatalogSnapshot>,
}

impl ValueConverter {
    /// Rewrites each table that has values of the altered type.
    async fn rewrite_tables(&self, scope: DdlScope<'_>, pending: &mut PendingDdl) -> SqlResult<()> {
        check_table_expressions(&pending.catalog, self.type_id)?;

        let mut tables: BTreeMap<u32, (&Table, Vec<usize>)> = BTreeMap::new();
        let catalog = Arc::clone(&pending.catalog);
        for (table, at) in domain::columns(&catalog, self.type_id) {
            tables.entry(table.id).or_insert((table, Vec::new())).1.push(at);
        }

        let containers = catalog::dependency::containing_types(&catalog, self.type_id);
        let mut indexed_tables = containers.iter().flat_map(|id| catalog.tables_with_index_key_of(*id));
        if let Some(table) = indexed_tables.find(|table| !tables.contains_key(&table.id)) {
            let description =
                format!("a change of the attributes of a type that an index of \"{}\" stores", table.name);
            return Err(SqlError::unsupported(description).with_hint("Drop the index, and create it again afterwards."));
        }

        for (table, columns) in tables.into_values() {
            rewrite(scope.gateway, pending, table, self.plan_rewrite(table, &columns)?, scope.transaction).await?;
        }
        Ok(())
    }

    fn plan_rewrite(&self, table: &Table, columns: &[usize]) -> SqlResult<Rewrite> {
        let mut new = foreign_key::next(table);
        let mut sources = Vec::from_iter((0..table.columns.len()).map(Source::Column));
        let bound = table.family.partition.as_ref().map_or("", |partition| &partition.constraint);
        for at in columns {
            let column = &table.columns[*at];
            let this = self.clone();
            let oid = column.column_type.pg_type.oid();
            if table.read_by(bound).contains(at) {
                return Err(SqlError::unsupported(format!(
                    "this change of the partition key \"{}.{}\"",
                    table.name, column.name
                )));
            }

            let mapped = move |value: &Datum| match value {
                Datum::Other(bytes) => Ok(Datum::Other(this.convert_value(oid, bytes)?.into())),
                other => Ok(other.clone()),
            };
            sources[*at] = Source::Mapped(*at, Arc::new(mapped));
            new.columns[*at].missing = convert_missing_value(column, column, &sources[*at])?;
        }
        Ok(Rewrite { new, sources, checks: Vec::new() })
    }

    /// Returns the binary value `bytes` of type `oid`, with all values of the altered type in it converted.
    fn convert_value(&self, oid: u32, bytes: &[u8]) -> SqlResult<Vec<u8>> {
        if !self.catalog.parts_of_type(oid).contains(&self.type_id) {
            return Ok(bytes.to_vec());
        }

        let oid = self.catalog.base_type(oid, -1).0;
        let mut rest = bytes;
        let mut out = Vec::new();
        let is_changed = self.catalog.owner_of(oid) == Some(self.type_id);
        let row = self.catalog.type_of(oid);
        match row.as_ref().map(|row| row.kind_code()) {
            // An array: dimension count, flags, element type, two numbers per dimension, then the elements.
            _ if row.as_ref().is_some_and(|row| row.is_array()) => {
                let dimensions = read_u32(&mut rest)?;
                let _flags = read_u32(&mut rest)?;
                let element = read_u32(&mut rest)?;
                for _ in 0..2 * dimensions {
                    read_u32(&mut rest)?;
                }

                out.extend(&bytes[..bytes.len() - rest.len()]);
                while !rest.is_empty() {
                    out.extend(self.convert_field(element, &mut rest)?);
                }
            }
            // A composite: the field count, then each field preceded by its type oid.
            Some(b'c') => {
                let field = |rest: &mut &[u8]| read_u32(rest).and_then(|oid| Ok((oid, self.convert_field(oid, rest)?)));
                let mut fields = (0..read_u32(&mut rest)?).map(|_| field(&mut rest)).collect::<SqlResult<Vec<_>>>()?;
                if is_changed {
                    let field_at = |at: &Option<usize>| at.and_then(|at| fields.get(at)).cloned();
                    fields = self
                        .attributes
                        .iter()
                        .map(|(oid, at)| field_at(at).unwrap_or((*oid, NULL.to_be_bytes().into())))
                        .collect();
                }

                out.put_u32(fields.len() as u32);
                for (oid, field) in fields {
                    out.put_u32(oid);
                    out.extend(field);
                }
            }
            _ => return Err(SqlError::unsupported("a change of the stored values of a type within a range")),
        }
        Ok(out)
    }

    /// Reads a length-prefixed value from `rest`, and returns the converted value with its length prefix.
    fn convert_field(&self, oid: u32, rest: &mut &[u8]) -> SqlResult<Vec<u8>> {
        Ok(match read_u32(rest)? {
            NULL => NULL.to_be_bytes().into(),
            length => {
                let value =
                    self.convert_value(oid, rest.split_off(..length as usize).ok_or_else(truncated_value_error)?)?;
                [&(value.len() as u32).to_be_bytes()[..], &value].concat()
            }
        })
    }
}

/// The length prefix that denotes NULL.
const NULL: u32 = u32::MAX;

fn read_u32(rest: &mut &[u8]) -> SqlResult<u32> {
    rest.split_off(..4)
        .and_then(|bytes| bytes.try_into().ok())
        .map(u32::from_be_bytes)
        .ok_or_else(truncated_value_error)
}

fn truncated_value_error() -> SqlError {
    SqlError::internal("a stored value is cut short")
}
