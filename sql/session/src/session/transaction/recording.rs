//! The session's part in recording changes for logical decoding ([`table::write::recorder`]): the recorder's catalog,
//! TRUNCATE, `pg_logical_emit_message`, and tables whose rows are recorded only after they were written.

use analyzer::ddl::{RelationName, Truncate};
use bytes::Bytes;
use catalog::{
    CatalogSnapshot, LeasedCatalog, Table,
    error::{SqlError, SqlResult, sql_bail},
    store::decoding_notes::{Message, Note, Truncation},
    types::Datum,
};
use ddl::table::truncate;
use gateway::backend::Backend;
use kv::{CommitOptions, ScanOptions, Txn};
use proto::Timestamp;
use table::write::recorder::{ChangeRecorder, LoadRecorder};

use crate::session::{TransactionAccess, state::Transaction};

/// Maximum bytes of a logical message with its prefix. With its key and header, it must fit into one kv row.
const MAX_LOGICAL_MESSAGE_BYTES: usize = 8_000_000;

/// Records all rows of a table as inserts of `txn`, if that records the table's changes. The table must have a storage
/// id that only this session knows.
async fn record_rows_as_logical_inserts(txn: &Txn, table: &Table) -> SqlResult<()> {
    let Some(mut recorder) = LoadRecorder::new(txn, table) else { return Ok(()) };

    // A bulk load may have stored rows after the transaction's snapshot.
    let reader = txn.at_fresh_snapshot();
    let mut scan = reader.scan(ScanOptions { range: table.rows(), ..ScanOptions::default() });
    while let Some(page) = scan.next_page().await? {
        for (key, value) in page.rows {
            // `push` returns whether the recorder's buffer is full.
            if recorder.push(key, value)? {
                recorder.flush().await?;
            }
        }
    }
    recorder.flush().await
}

impl Transaction {
    /// Gives the recorder of the session's KV transaction `txn` the current catalog. First attaches a recorder if the
    /// database has a publication.
    pub(crate) fn update_change_recorder(&mut self, txn: &Txn, catalog: &LeasedCatalog, backend: &Backend) {
        let Some(open) = self.as_open_mut() else { return };
        let database = backend.database.id;
        let pending = open.pending.as_deref();
        let committed = catalog.of(database);
        let has_publication = |catalog: &CatalogSnapshot| catalog.publications().next().is_some();

        if has_publication(&committed) || pending.is_some_and(|pending| has_publication(&pending.catalog)) {
            ChangeRecorder::attach(txn, database);
        }

        // The recorder describes rows by the catalog with the transaction's own uncommitted DDL.
        if let Some(recorder) = ChangeRecorder::of(txn) {
            let catalog = pending.map_or(&committed, |pending| &pending.catalog);
            recorder.set_catalog(txn, (catalog, &committed), pending.map(|pending| &pending.changes));
        }
    }
}

impl TransactionAccess<'_> {
    /// Returns the session's KV transaction with an up-to-date recorder, if the table with this id is published.
    async fn recording_txn_for_published_table(&mut self, table: u32) -> SqlResult<Option<Txn>> {
        if !self.snapshot().publishes(table) {
            return Ok(None);
        }
        let txn = self.kv_txn_for_locks().await?;
        self.transaction.update_change_recorder(&txn, self.catalog, self.backend);
        Ok(Some(txn))
    }

    /// Records a TRUNCATE that has just run. `before` is the catalog in which it has found its tables.
    pub(crate) async fn record_truncate(&mut self, before: &CatalogSnapshot, statement: &Truncate) -> SqlResult<()> {
        let tables = Vec::from_iter(truncate::tables(before, statement)?.0.iter().map(|table| table.id));
        // One note lists all truncated tables. It is needed if any of them is published.
        let Some(published) = tables.iter().copied().find(|id| before.publishes(*id)) else { return Ok(()) };
        let Some(txn) = self.recording_txn_for_published_table(published).await? else { return Ok(()) };

        let truncation =
            Truncation { tables, cascade: statement.cascade, restart_identity: statement.restart_identity };
        if let Some(recorder) = ChangeRecorder::of(&txn) {
            recorder.note(&txn, Note::Truncate(truncation))?;
        }
        Ok(())
    }

    /// Stops recording the rows of a new table that is filled before it gets its final name, or becomes a materialized
    /// view.
    pub(crate) async fn pause_publishing_new_table(&mut self, name: &RelationName) -> SqlResult<()> {
        let table = self.snapshot().relation(name)?.id;
        if let Some(recorder) =
            self.recording_txn_for_published_table(table).await?.as_ref().and_then(ChangeRecorder::of)
        {
            recorder.exclude(table);
        }
        Ok(())
    }

    /// Records the rows of the table with this id after [`Self::pause_publishing_new_table`], if it is published now.
    pub(crate) async fn resume_publishing_new_table(&mut self, table: u32) -> SqlResult<()> {
        let Some(txn) = self.recording_txn_for_published_table(table).await? else { return Ok(()) };
        let was_postponed = ChangeRecorder::of(&txn).is_some_and(|recorder| recorder.include(table));
        let Some(table) = self.snapshot().by_id(table).filter(|_| was_postponed).cloned() else { return Ok(()) };
        self.guard().run(record_rows_as_logical_inserts(&txn, &table)).await
    }
}

/// Implements `pg_logical_emit_message`. Returns a position of the change stream that lies just after a
/// non-transactional message, or before the commit of a transactional one. Fails with 54000 for a message that is
/// too large.
pub(crate) async fn emit_logical_message(access: &mut TransactionAccess<'_>, arguments: &[Datum]) -> SqlResult<Datum> {
    let (transactional, prefix, content) = match arguments {
        [Datum::Bool(transactional), Datum::Text(prefix), Datum::Bytea(content), ..] => {
            (*transactional, prefix, content.clone())
        }
        [Datum::Bool(transactional), Datum::Text(prefix), Datum::Text(content), ..] => {
            (*transactional, prefix, Bytes::copy_from_slice(content.as_str().as_bytes()))
        }
        _ => return Err(SqlError::internal("pg_logical_emit_message has arguments of other types")),
    };

    if prefix.as_str().len() + content.len() > MAX_LOGICAL_MESSAGE_BYTES {
        sql_bail!(PROGRAM_LIMIT_EXCEEDED, "a logical message has at most {MAX_LOGICAL_MESSAGE_BYTES} bytes");
    }

    let note = Note::Message(Message { transactional, prefix: prefix.as_str().to_owned(), content });
    let gateway = access.gateway;
    let database = access.backend.database.id;
    // A non-transactional message commits at once in a KV transaction of its own, so it survives a rollback.
    let txn = if transactional { access.kv_txn_for_locks().await? } else { gateway.client().begin().await? };
    ChangeRecorder::attach(&txn, database);
    if let Some(recorder) = ChangeRecorder::of(&txn) {
        recorder.note(&txn, note)?;
    }

    // The commit timestamp of a transactional message is not known yet, but it will be after the start timestamp.
    let position_ts = if transactional {
        txn.make_room().await?;
        Timestamp::new(txn.start_ts().physical_ms().saturating_sub(1), 0)
    } else {
        txn.commit(CommitOptions::default()).await?
    };
    let position = replication::Lsn::at(position_ts);
    Ok(Datum::Other(position.0.to_be_bytes().to_vec().into()))
}
