//! The dependencies of a table and of its parts. Pure logic, without I/O.

use pg::{
    DependencyKind::{Auto, Internal, Normal, PartitionPri, PartitionSec},
    binding::TextKind,
    catalog::{PG_ATTRDEF, PG_CONSTRAINT, PG_OPCLASS, PG_POLICY, PG_TYPE},
};

use super::{DependencySet, is_droppable, schema_address};
use crate::{Address, CatalogSnapshot, Table, TableDescriptor, descriptor::ExpressionIndex, oids};

pub(super) fn add_dependencies(rows: &mut DependencySet, catalog: &CatalogSnapshot, table: &Table) {
    let mut collector = DependencyCollector { rows, catalog, table };
    collector.add_table();
    for (at, _) in table.visible() {
        collector.add_column(at);
    }
    collector.add_indexes();
    for index in &table.expression_indexes {
        collector.add_expression_index(index);
    }
    collector.add_constraints();

    for member in partition_members(catalog, table) {
        rows.add(member.own, PartitionPri, [member.above]);
        rows.add(member.own, PartitionSec, [table.address()]);
    }
}

struct DependencyCollector<'a> {
    rows: &'a mut DependencySet,
    catalog: &'a CatalogSnapshot,
    table: &'a Table,
}

fn column_addresses(table: &TableDescriptor, positions: impl IntoIterator<Item = usize>) -> Vec<Address> {
    positions.into_iter().map(|at| table.column_address(at)).collect()
}

impl DependencyCollector<'_> {
    fn add_table(&mut self) {
        let table = self.table;
        let address = self.table.address();
        self.rows.add(address, Normal, [schema_address(self.catalog, &table.schema)]);

        let [row, array] = [table.row_type(), table.row_type_array()].map(|oid| Address::new(PG_TYPE, oid));
        self.rows.add(row, Internal, [address]);
        self.rows.add(array, Internal, [row]);
        self.rows.add(address, Normal, table.family.of_type().map(|oid| Address::new(PG_TYPE, oid)));

        let parents = table.family.parents.iter().map(|id| Address::relation(*id));
        self.rows.add(address, if table.family.partition.is_some() { Auto } else { Normal }, parents);
        if let Some(key) = &table.family.partitioned_by {
            let names = table.partition_columns();
            for column in column_addresses(table, names.iter().filter_map(|name| table.position(name))) {
                self.rows.add(column, Internal, [address]);
            }
            self.depend_on_expression(address, TextKind::PartitionKey, key);
        }
        for policy in self.catalog.policies_of(table.id) {
            self.rows.add(Address::new(PG_POLICY, policy.id), Auto, [address]);
        }
    }

    fn add_column(&mut self, at: usize) {
        let table = self.table;
        let column = &self.table.columns[at];
        let column_address = self.table.column_address(at);
        let of_type = Address::new(PG_TYPE, column.column_type.pg_type.oid());
        self.rows.add(column_address, Normal, Some(of_type).filter(|of_type| is_droppable(self.catalog, *of_type)));
        self.rows.add(
            column_address,
            Normal,
            table.declared_collation(column).filter(|oid| self.catalog.has(*oid)).map(super::collation_address),
        );

        let default = Address::new(PG_ATTRDEF, oids::default(table, column.id));
        if let Some(text) = &column.generated {
            self.rows.add(default, Internal, [column_address]);
            self.rows.add(default, Normal, column_addresses(table, table.read_by(text)));
            self.depend_on_expression(default, column.assignment(), text);
        } else if let Some(text) = &column.default {
            self.rows.add(default, Auto, [column_address]);
            match column.sequence {
                Some(sequence) => self.rows.add(default, Normal, [Address::relation(sequence)]),
                None => self.depend_on_expression(default, column.assignment(), text),
            }
        }
    }

    /// Makes an index or constraint depend on the columns at `positions`, or on the table if there are none.
    fn depend_on_columns(&mut self, part: Address, positions: impl IntoIterator<Item = usize>) {
        let columns = column_addresses(self.table, positions);
        self.rows.add(part, Auto, columns.is_empty().then(|| self.table.address()).into_iter().chain(columns));
    }

    fn add_indexes(&mut self) {
        let table = self.table;
        if table.primary_key.is_some() {
            let constraint = Address::new(PG_CONSTRAINT, oids::primary_constraint(table));
            self.depend_on_columns(constraint, table.key.iter().copied().chain(table.key_included()));
            self.rows.add(Address::relation(oids::primary_index(table)), Internal, [constraint]);
        }
        for index in &table.indexes {
            let address = Address::relation(index.id);
            let constraint =
                index.constraint.then(|| Address::new(PG_CONSTRAINT, oids::key_constraint(table, index.id)));
            self.depend_on_columns(constraint.unwrap_or(address), index.positions());
            self.rows.add(address, Internal, constraint);
        }
    }

    fn add_expression_index(&mut self, index: &ExpressionIndex) {
        let table = self.table;
        let address = Address::relation(index.id);
        let texts = || index.keys.iter().map(|key| &key.expr).chain(&index.predicate);
        let clauses = index.clauses();
        let included = clauses.included.iter().filter_map(|name| table.position(name));

        if index.exclusion.is_some() {
            let constraint = Address::new(PG_CONSTRAINT, oids::key_constraint(table, index.id));
            self.depend_on_columns(
                constraint,
                index.keys.iter().filter_map(|key| table.key_column(key)).chain(included),
            );
            self.rows.add(address, Internal, [constraint]);
            let computed = index.keys.iter().filter(|key| table.key_column(key).is_none()).map(|key| &key.expr);
            let read = computed.chain(&index.predicate).flat_map(|text| table.read_by(text));
            self.rows.add(address, Auto, column_addresses(table, read));
        } else {
            self.depend_on_columns(address, texts().flat_map(|text| table.read_by(text)).chain(included));
            let has_column =
                !clauses.included.is_empty() || index.keys.iter().any(|key| table.key_column(key).is_some());
            self.rows.add(address, Auto, (!has_column).then(|| table.address()));
        }

        for text in texts() {
            self.depend_on_expression(address, TextKind::Expression, text);
        }

        let classes = index.keys.iter().zip(&clauses.keys).filter_map(|(key, clauses)| {
            let type_oid = key.column_type.pg_type.oid();
            let explicit_class = clauses.class.as_ref();
            let key_class = self.catalog.class_of_stored_key(index.method(), type_oid, explicit_class).ok()?;
            self.catalog.oid_of_class(key_class.class).filter(|_| key_class.schema.is_some())
        });
        self.rows.add(address, Normal, classes.map(|oid| Address::new(PG_OPCLASS, oid)));
    }

    fn add_constraints(&mut self) {
        let catalog = self.catalog;
        let table = self.table;
        for constraint in table.not_nulls() {
            self.depend_on_columns(Address::new(PG_CONSTRAINT, oids::not_null(table, constraint.at)), [constraint.at]);
        }
        for check in &table.checks {
            let address = Address::new(PG_CONSTRAINT, check.id);
            self.depend_on_columns(address, table.read_by(&check.expr));
            self.rows.add(address, Normal, column_addresses(table, table.read_by(&check.expr)));
            self.depend_on_expression(address, TextKind::Expression, &check.expr);
        }

        for key in &table.foreign_keys {
            let address = Address::new(PG_CONSTRAINT, key.id);
            self.depend_on_columns(address, key.columns.iter().copied());

            let count = if catalog.inherited_key(table, key).is_some() { 1 } else { usize::MAX };
            let constraint_for =
                |parent: &Table| parent.partition_constraint(key.id).map(|(id, _)| Address::new(PG_CONSTRAINT, id));
            for parent in catalog.with_partitions(key.parent).into_iter().take(count) {
                let Ok(key) = catalog.key_within(key, parent) else { continue };
                let dependent = constraint_for(parent).unwrap_or(address);
                if dependent != address {
                    self.depend_on_columns(dependent, key.columns.iter().copied());
                    let above = catalog.partitioned(parent.id).and_then(constraint_for);
                    self.rows.add(dependent, Internal, [above.unwrap_or(address)]);
                }
                self.rows.add(dependent, Normal, column_addresses(parent, key.referenced.iter().copied()));
                self.rows.add(dependent, Normal, [Address::relation(oids::index_of_key(parent, &key))]);
            }
        }
    }

    /// Records that `part` of the table, such as a check or a default, depends on the objects that its expression
    /// `text` references. Skips the analysis if no text of the table names a user-defined object.
    fn depend_on_expression(&mut self, part: Address, kind: TextKind, text: &str) {
        let catalog = self.catalog;
        let table = self.table;
        self.rows.add(part, Normal, catalog.collations_in(text).into_iter().map(super::collation_address));
        if table.named_ids().next().is_none() {
            return;
        }
        match catalog.references(table, (kind, text)) {
            Ok(addresses) => {
                self.rows.add(part, Normal, addresses.into_iter().filter(|address| is_droppable(catalog, *address)))
            }
            Err(error) => tracing::error!(table = table.name, %error, "the dependencies of an expression are unknown"),
        }
    }
}

/// A partition's index or constraint, paired with the corresponding one of the partitioned table.
#[derive(Clone, Copy, Debug)]
pub struct PartitionMember {
    /// The partition's index or constraint.
    pub own: Address,
    /// The corresponding index or constraint of the partitioned (parent) table.
    pub above: Address,
}

/// Pairs a partition's indexes and constraints with those of its parent. Empty if `table` is not a partition.
pub fn partition_members(catalog: &CatalogSnapshot, table: &TableDescriptor) -> Vec<PartitionMember> {
    let Some(parent) = catalog.partitioned(table.id) else { return Vec::new() };
    let mut indexes = Vec::new();
    let mut constraints = Vec::new();
    for link in super::index_links(catalog, table) {
        indexes.push([oids::index(table, link.own), oids::index(parent, link.above)]);
        if table.is_key_index(link.own) && parent.is_key_index(link.above) {
            constraints.push([oids::key_constraint(table, link.own), oids::key_constraint(parent, link.above)]);
        }
    }

    let is_free = |taken: &[[u32; 2]], id: u32| taken.iter().all(|[candidate, _]| *candidate != id);
    for above in &parent.foreign_keys {
        let alike = table
            .foreign_keys
            .iter()
            .filter(|foreign_key| foreign_key.is_like(table, parent, above) && is_free(&constraints, foreign_key.id));
        let partition_key = alike.min_by_key(|partition_key| partition_key.name != above.name);
        constraints.extend(partition_key.map(|partition_key| [partition_key.id, above.id]));
    }

    let indexes = indexes.into_iter().map(|pair| pair.map(Address::relation));
    let constraints = constraints.into_iter().map(|pair| pair.map(|oid| Address::new(PG_CONSTRAINT, oid)));
    indexes.chain(constraints).map(|[index, above]| PartitionMember { own: index, above }).collect()
}
