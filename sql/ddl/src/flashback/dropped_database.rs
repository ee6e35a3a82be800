//! Brings a dropped database back as it was last: under its old ids, with the rows that its notes have kept.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, Database, SequenceDescriptor,
    access::{Securable, denied},
    changes::CatalogChanges,
    error::{Severity, SqlError, SqlResult, sql_error},
    garbage::Garbage,
    job_pause::PauseCause,
    large_object::LargeObjects,
    role::protection::ProtectionChange,
    store::{self, dropped, sequence},
    summary::Feature,
};
use gateway::Gateway;
use kv::Txn;
use pg::extensions::pg_cron;

use super::{ReportLine, count_rows, large_objects, rights, scope::permanent_ids, sequences};
use crate::{PendingDdl, database::database_copy::copy_settings, report::wrong_state_error};

/// A dropped database that may return.
pub struct DroppedDatabase {
    /// Reads the moment before the drop.
    past: Txn,
    last: CatalogSnapshot,
    /// Its record, with the name that it gets.
    record: Database,
}

impl DroppedDatabase {
    /// Reads the database `id` from `past`, which is to return as `name` for the user of `today`. Fails with 42501 unless
    /// that may create databases and has owned it, with 42P04 if the name is taken, and with 55000 if it cannot return.
    pub async fn read(past: Txn, id: u32, name: &str, today: &CatalogSnapshot) -> SqlResult<Self> {
        let last = store::load(&past, id).await?;
        let record = last.database_by_id(id).ok_or_else(|| store::corrupt("a dropped database has no record"))?;

        let owner = last.protection(&Securable::database(record)).owner;
        let may_own = today.acts_as(today.user(), owner) && today.roles().may_create_databases(today.user());
        let has_orphans = last.protected_in_database().iter().any(|(_, it)| today.roles().by_oid(it.owner).is_none());
        if !today.is_superuser() && (!may_own || has_orphans) {
            return Err(denied(format!("permission denied to bring back database \"{}\"", record.name)).with_detail(
                "That takes its last owner with CREATEDB, or a superuser if it has objects of dropped roles.",
            ));
        }

        if record.origin.is_some() {
            let message = format!("database \"{}\" was dropped before it had all its rows", record.name);
            return Err(wrong_state_error(message).with_hint("Make a new branch of its template."));
        }
        if today.database_by_id(id).is_some() {
            return Err(wrong_state_error(format!("another database has got the oid of \"{}\"", record.name)));
        }
        if today.database(name).is_ok() {
            let hint = "Add RENAME TO, so that the dropped one returns under another name.";
            return Err(sql_error!(DUPLICATE_DATABASE, "database \"{name}\" already exists").with_hint(hint));
        }

        let record = Database { name: name.to_owned(), ..record.clone() };
        Ok(DroppedDatabase { past, last, record })
    }

    /// Returns a line for the database. With `counts_rows`, one for each of its tables follows.
    pub async fn report(&self, counts_rows: bool) -> SqlResult<Vec<ReportLine>> {
        let returning =
            |object: String| ReportLine { object, definition: Some("returns".to_owned()), ..ReportLine::default() };
        let mut lines = vec![returning(format!("database {}", self.record.name))];
        for table in Vec::from_iter(self.last.tables().filter(|table| counts_rows && !table.is_temporary())) {
            let line = returning(format!("table {}", table.shown_name()));
            let inserted = Some(count_rows(&self.past, table).await?);
            lines.push(ReportLine { inserted, updated: Some(0), deleted: Some(0), ..line });
        }
        Ok(lines)
    }

    /// Adds the return to `pending`, and writes what else it takes in `txn`. Returns notices for the client.
    pub async fn stage(&self, gateway: &Gateway, txn: &Txn, pending: &mut PendingDdl) -> SqlResult<Vec<SqlError>> {
        let today = Arc::clone(&pending.catalog);
        let mut contents = self.copy_descriptors(gateway, txn).await?;
        self.withdraw_notes(txn, &contents).await?;
        self.take_over_large_objects(txn, &today).await?;

        let mut closed = Vec::new();
        for (object, last) in self.last.protected_in_database() {
            let protection = rights::without_dropped_roles(&object, &last, today.roles(), today.user());
            let is_temporary = object.schema.as_ref().is_some_and(|it| it.starts_with(catalog::descriptor::TEMPORARY));
            if is_temporary {
                continue;
            }
            closed.extend((protection.owner != last.owner).then(|| object.clone()));
            let unused =
                last.policies.iter().filter(|policy| protection.policies.iter().all(|kept| kept.id != policy.id));
            let conditions = Vec::from_iter(unused.flat_map(|policy| policy.conditions()));
            contents.put_objects.retain(|object| !conditions.contains(&object.id));

            if object == self.last.own_database() {
                pending.protect(&Securable::database(&self.record), protection);
            } else {
                let change = ProtectionChange { before: None, after: Some(Arc::new(protection)) };
                contents.protections.insert((self.record.id, object.oid), change);
            }
        }

        let has_jobs = self.last.tables_with_ttl().next().is_some() || self.last.extension(pg_cron::NAME).is_some();
        let must_pause = (has_jobs || gateway.known_catalog().databases_with(Feature::Cron).next().is_some())
            && !self.record.are_jobs_paused();
        let record = if must_pause { self.record.with_pause(PauseCause::Flashback) } else { self.record.clone() };
        let notices =
            rights::closing_warning(&closed).into_iter().chain(record.pause_notice(Severity::Notice)).collect();

        let settings = self.last.roles().defaults_in(record.id);
        copy_settings(pending, settings, record.id, |role| today.roles().by_oid(role).map(|role| role.oid));
        pending.changes.other_databases.insert(record.id, contents);
        pending.changes.is_flashback = true;
        pending.put_database(record);
        Ok(notices)
    }

    /// The drop has deleted the values of the sequences, so those are stored anew.
    async fn copy_descriptors(&self, gateway: &Gateway, txn: &Txn) -> SqlResult<CatalogChanges> {
        let mut contents = CatalogChanges::default();
        for id in Vec::from_iter(permanent_ids(&self.last)) {
            contents.put.extend(self.last.by_id(id).cloned());
            contents.put_objects.extend(self.last.object(id).cloned());
            let Some(last) = self.last.sequence(id) else { continue };

            let kept = sequences::with_value(gateway, last, sequence::stored_value(&self.past, last).await?).await?;
            kept.value.iter().try_for_each(|value| txn.put(sequence::value_key(&kept.descriptor), value.encode()))?;
            let descriptor = SequenceDescriptor { published: false, ..SequenceDescriptor::clone(&kept.descriptor) };
            contents.put_sequences.push(Arc::new(descriptor));
        }
        Ok(contents)
    }

    async fn withdraw_notes(&self, txn: &Txn, contents: &CatalogChanges) -> SqlResult<()> {
        let storage_ids = contents.put.iter().map(|table| table.storage_id).chain([self.record.large_objects]);
        let storage = Vec::from_iter(storage_ids.map(Garbage::Storage));
        if dropped::withdraw(txn, &storage, &[]).await?.len() < storage.len() {
            return Err(SqlError::serialization("Another session has brought the database back."));
        }
        Ok(())
    }

    async fn take_over_large_objects(&self, txn: &Txn, today: &CatalogSnapshot) -> SqlResult<()> {
        let storage_id = self.record.large_objects;
        let cleaned =
            |metadata: &catalog::large_object::Metadata| large_objects::without_dropped_roles(metadata.clone(), today);
        let stored = LargeObjects::new(self.past.clone(), storage_id);
        for (oid, metadata) in stored.list(|metadata| cleaned(metadata) != *metadata).await? {
            if cleaned(&metadata).owner != metadata.owner {
                large_objects::check_owner(today, &metadata)?;
            }
            LargeObjects::new(txn.clone(), storage_id).put(oid, &cleaned(&metadata)).await?;
        }
        Ok(())
    }
}
