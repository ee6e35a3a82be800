//! Which tables a publication includes, and what that requires of their replica identity (PostgreSQL manual, 31.1).
//! Pure logic, without I/O.

use std::collections::BTreeMap;

use pg::{ObjectKind, Operation};

use crate::{
    CatalogSnapshot, ColumnDescriptor, Object, Table, TableDescriptor,
    descriptor::annotation::{AnnotationKind, WHOLE},
    error::{SqlError, SqlResult, SqlState},
    object::properties::{Publication, PublishedTable},
    oids,
};

/// How a publication includes the changes of a table.
#[derive(Clone, Copy, Debug)]
pub struct PublicationMembership<'a> {
    /// The table as whose changes they are published: the table itself, or a partitioned ancestor.
    pub published_as: &'a Table,
    /// The column list and row filter of `published_as`, if the publication lists it.
    pub listed: Option<&'a PublishedTable>,
}

impl TableDescriptor {
    /// Returns false for a table that no publication includes: a temporary or unlogged one, or a materialized view.
    pub fn is_publishable(&self) -> bool {
        self.family.materialized.is_none()
            && !self.is_temporary()
            && self.annotation(AnnotationKind::Unlogged, WHOLE).is_none()
    }

    /// Returns true for REPLICA IDENTITY FULL.
    pub fn has_full_replica_identity(&self) -> bool {
        self.annotation(AnnotationKind::ReplicaIdentity, WHOLE) == Some("f")
    }

    /// Returns `pg_class.relreplident`: `d` (default), `n` (nothing), `f` (full) or `i` (index).
    pub fn replica_identity_letter(&self) -> &str {
        self.annotation(AnnotationKind::ReplicaIdentity, WHOLE)
            .map_or("d", |annotation| if annotation.len() == 1 { annotation } else { "i" })
    }

    /// Returns the oid of the index that identifies rows to subscribers, and the positions of its key columns.
    pub fn replica_identity_index(&self) -> Option<(u32, Vec<usize>)> {
        let primary = self.primary_key.as_ref().map(|_| (oids::primary_index(self), self.key.clone()));
        let temporal = self.temporal_primary_key().filter(|index| !index.is_deferrable());
        let primary = primary.or_else(|| temporal.map(|index| (index.id, self.key_columns(index))));
        let chosen: u32 = match self.annotation(AnnotationKind::ReplicaIdentity, WHOLE) {
            None | Some("d") => return primary,
            Some(oid) => oid.parse().ok()?,
        };

        let plain = self.indexes.iter().map(|index| (index.id, index.columns.iter().map(|key| key.at).collect()));
        let others = (self.expression_indexes.iter()).map(|index| (index.id, self.key_columns(index)));
        primary.into_iter().chain(plain).chain(others).find(|(oid, _)| *oid == chosen)
    }
}

impl Publication {
    /// Returns whether the publication sends a column of a table whose entry in it is `listed`.
    pub fn sends(&self, column: &ColumnDescriptor, listed: Option<&PublishedTable>) -> bool {
        match listed.filter(|listed| !listed.columns.is_empty()) {
            Some(listed) => listed.columns.contains(&column.id),
            None => column.generated.is_none() || (self.generated_columns && !column.is_virtual),
        }
    }
}

impl CatalogSnapshot {
    /// Returns the database's publications with their parameters, ordered by id.
    pub fn publications(&self) -> impl Iterator<Item = (&Object, &Publication)> {
        self.of_kind(ObjectKind::Publication).filter_map(|object| Some((object, object.publication()?)))
    }

    /// Returns the tables that the publication with this id lists, each with the object that records that.
    pub fn listed_tables(&self, publication: u32) -> impl Iterator<Item = (&Object, &Table, &PublishedTable)> {
        self.users_of(publication)
            .filter_map(|member| Some((member, self.by_id(*member.tables.first()?)?, member.published_table()?)))
    }

    /// Returns the objects that record the schemas of the publication with this id.
    pub fn listed_schemas(&self, publication: u32) -> impl Iterator<Item = &Object> {
        self.users_of(publication).filter(|member| member.kind == ObjectKind::PublishedSchema)
    }

    /// Returns true if the publication with this id includes all tables of the schema.
    pub fn lists_schema(&self, publication: u32, schema: &str) -> bool {
        let is_entry = |object: &Object| {
            object.kind == ObjectKind::PublishedSchema && object.objects == [publication] && object.schema == schema
        };
        // The entry is in both lists, and either may be long. So the search ends with the shorter one.
        let mut candidates = self.of_kind(ObjectKind::PublishedSchema).zip(self.ids_in_schema(schema));
        candidates.any(|(listed, member)| is_entry(listed) || self.object(member).is_some_and(is_entry))
    }

    /// Returns the entry of a table in a publication that lists it by name.
    pub fn listed_table(&self, publication: u32, table: u32) -> Option<&PublishedTable> {
        self.attached_to(table)
            .filter(|member| member.objects == [publication])
            .find_map(|dependent| dependent.published_table())
    }

    /// Returns how a publication includes the table with this id; `None` if it does not.
    pub fn inclusion(&self, publication: &Object, table: u32) -> Option<PublicationMembership<'_>> {
        let id = publication.id;
        let parameters = publication.publication()?;
        // During REFRESH, only its query tells a materialized view from a table.
        let table = self.by_id(table).filter(|table| table.is_publishable() && self.query_of(table.id).is_none())?;

        let is_member = |table: &&Table| {
            parameters.all_tables || self.listed_table(id, table.id).is_some() || self.lists_schema(id, &table.schema)
        };
        let topmost =
            std::iter::successors(Some(table), |ancestor| self.partitioned(ancestor.id)).filter(is_member).last()?;
        let published_as = if parameters.via_root { topmost } else { table };
        Some(PublicationMembership { published_as, listed: self.listed_table(id, published_as.id) })
    }

    /// Returns the tables that a publication [includes](Self::inclusion), ordered by id.
    pub fn included_tables(&self, publication: &Object) -> Vec<&Table> {
        let mut members = Vec::from_iter(self.listed_tables(publication.id).map(|(_, table, _)| table));
        members.extend(self.listed_schemas(publication.id).flat_map(|listed| self.tables_in_schema(&listed.schema)));
        if publication.publication().is_some_and(|parameters| parameters.all_tables) {
            members.extend(self.tables());
        }

        let tables = members.into_iter().flat_map(|member| self.with_partitions(member.id));
        let tables = BTreeMap::from_iter(tables.map(|table| (table.id, table)));
        tables.into_values().filter(|table| self.inclusion(publication, table.id).is_some()).collect()
    }

    /// Returns true if some publication includes the table with this id.
    pub fn publishes(&self, table: u32) -> bool {
        self.publications().any(|(publication, _)| self.inclusion(publication, table).is_some())
    }

    /// Returns the ids of the publications, and of their listed tables and schemas, that were created, altered or
    /// dropped between this catalog and `other`. An id may come twice.
    pub fn publication_changes(&self, other: &CatalogSnapshot) -> Vec<u32> {
        let mut ids = Vec::new();
        for (one, other) in [(self, other), (other, self)] {
            for (publication, _) in
                one.publications().filter(|(candidate, _)| other.object(candidate.id) != Some(candidate))
            {
                // ALTER PUBLICATION replaces a member instead of changing it.
                ids.extend(one.users_of(publication.id).map(|member| member.id).filter(|id| !other.has(*id)));
                ids.push(publication.id);
            }
        }
        ids
    }

    /// Returns the tables under whose names a publication publishes changes, each with the column list and row filter
    /// that apply. They do not apply to a table whose whole schema is published.
    pub fn published_tables(&self, publication: &Object) -> Vec<(&Table, Option<&PublishedTable>)> {
        let via_root = publication.publication().is_some_and(|properties| properties.via_root);
        let mut tables = Vec::new();
        let included = self.included_tables(publication);
        for table in included.into_iter().filter(|table| via_root || table.family.partitioned_by.is_none()) {
            let inclusion =
                self.inclusion(publication, table.id).filter(|candidate| candidate.published_as.id == table.id);
            let applies = !self.lists_schema(publication.id, &table.schema);
            tables.extend(inclusion.map(|inclusion| (table, inclusion.listed.filter(|_| applies))));
        }
        tables
    }

    /// Checks that subscribers could apply an UPDATE or DELETE. Fails with 55000 if the table is published without
    /// a replica identity, and with 42P10 if a row filter or the published columns do not fit the replica identity.
    pub fn check_replica_identity(&self, table: &TableDescriptor, operation: Operation) -> SqlResult<()> {
        let (verb, plural, gerund) = match operation {
            _ if table.family.partitioned_by.is_some() => return Ok(()),
            Operation::Update => ("update", "updates", "updating"),
            Operation::Delete => ("delete from", "deletes", "deleting from"),
            Operation::Insert | Operation::Truncate => return Ok(()),
        };

        let publishing = self.publications().filter(|(_, publication)| {
            if operation == Operation::Update { publication.update } else { publication.delete }
        });
        let inclusions = Vec::from_iter(
            publishing.filter_map(|(object, publication)| Some((publication, self.inclusion(object, table.id)?))),
        );
        if inclusions.is_empty() {
            return Ok(());
        }

        let is_full = table.has_full_replica_identity();
        let index = table.replica_identity_index();
        let key = Vec::from_iter(index.iter().flat_map(|(_, key)| key).map(|at| table.columns[*at].name.as_str()));
        let lists = || inclusions.iter().filter_map(|(_, inclusion)| Some((inclusion.published_as, inclusion.listed?)));

        let refusal = format!("cannot {verb} table \"{}\"", table.name);
        let mismatch =
            |detail: &str| Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, &*refusal).with_detail(detail));
        if !is_full
            && lists().any(|(listed_table, listed)| {
                column_names(listed_table, &listed.filter_columns).iter().any(|name| !key.contains(name))
            })
        {
            return mismatch("Column used in the publication WHERE expression is not part of the replica identity.");
        }

        let mut column_lists = lists()
            .filter(|(_, listed)| !listed.columns.is_empty())
            .map(|(listed_table, listed)| column_names(listed_table, &listed.columns));
        if column_lists.any(|listed| is_full || key.iter().any(|name| !listed.contains(name))) {
            return mismatch("Column list used by the publication does not cover the replica identity.");
        }

        // A column list has all columns of the identity by now, so only the publications without one remain.
        let is_unpublished = |column: &ColumnDescriptor| {
            inclusions.iter().any(|(publication, inclusion)| {
                inclusion.listed.is_none_or(|listed| listed.columns.is_empty()) && !publication.sends(column, None)
            })
        };
        let is_identity = |column: &ColumnDescriptor| is_full || key.contains(&column.name.as_str());
        if table.visible().any(|(_, column)| is_identity(column) && is_unpublished(column)) {
            return mismatch("Replica identity must not contain unpublished generated columns.");
        }

        if is_full || index.is_some() {
            return Ok(());
        }
        let message = format!("{refusal} because it does not have a replica identity and publishes {plural}");
        Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_hint(format!("To enable {gerund} the table, set REPLICA IDENTITY using ALTER TABLE.")))
    }
}

/// Returns the names of the table's columns with these ids. A partition has the same names, but maybe other ids.
fn column_names<'a>(table: &'a TableDescriptor, ids: &[u32]) -> Vec<&'a str> {
    table.visible().filter(|(_, column)| ids.contains(&column.id)).map(|(_, column)| column.name.as_str()).collect()
}
