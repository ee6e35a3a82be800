//! COPY with FORMAT parquet, between a table and the client or a URL.
//!
//! COPY TO takes its query's result as Arrow batches. If the query is one unordered columnar block and the URL names a
//! bucket, the nodes that compute the rows also write the files. COPY FROM converts each batch to lines of the text
//! format, so its rows take the same way as those of any other COPY.

use std::{pin::pin, time::Duration};

use catalog::{CatalogSnapshot, access::denied, error::SqlResult, types::FormatSettings};
use copy_format::{CopyStatement, columns_of};
use futures::future::select;
use interchange::{
    Export, FileReader, Import, Partition, ReceivedFile,
    decode::{Target, copy_lines, partition_text},
};

use super::{
    no_copy_in_progress_error, offset_error_position,
    state::{CopyIn, ParquetInput},
};
use crate::{
    field::Field,
    session::{
        Session, Step,
        state::{PortalResultDelivery, PortalState},
    },
};

/// How long a failed export tries to delete its files.
const EXPORT_CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

impl ParquetInput {
    pub fn new(copy: &CopyStatement, table: &catalog::Table, space: &table::spill::SpillSpace) -> SqlResult<Self> {
        let received = copy.url.is_none().then(|| ReceivedFile::new(space)).transpose()?;
        let columns = columns_of(table, &copy.what.columns)?;
        Ok(ParquetInput { column_positions: columns, has_column_list: !copy.what.columns.is_empty(), received })
    }
}

/// Fails with 42501 unless the current user may read URLs, if `from`, or else write them.
pub(super) fn check_url_privilege(catalog: &CatalogSnapshot, from: bool) -> SqlResult<()> {
    let (role, direction) = if from { ("pg_read_server_files", "from") } else { ("pg_write_server_files", "to") };
    if catalog.roles().named(role).is_some_and(|role| catalog.acts_as(catalog.user(), role.oid)) {
        return Ok(());
    }
    Err(denied(format!("permission denied to COPY {direction} a URL"))
        .with_detail(format!("Only roles with privileges of the \"{role}\" role may COPY {direction} a URL."))
        .with_hint("Anyone can COPY to stdout or from stdin. psql's \\copy command also works for anyone."))
}

impl CopyIn {
    /// Parses and stores the rows of one file.
    pub(super) async fn load_parquet_file(
        &mut self,
        file: ReceivedFile,
        partitions: &[Partition],
        session: &mut Session,
    ) -> SqlResult<()> {
        gateway::thread::enter().await?;
        let input = self.parquet_input.as_ref().ok_or_else(no_copy_in_progress_error)?;
        let table = &self.target.table;
        let names = Vec::from_iter(input.column_positions.iter().map(|at| table.columns[*at].name.as_str()));
        let targets = input.column_positions.iter().map(|at| Target::of(table.columns[*at].column_type.pg_type.oid()));
        let targets = Vec::from_iter(targets);

        let mut partitions = partitions.to_vec();
        for Partition { column, value, .. } in &mut partitions {
            if let Some(at) = names.iter().position(|name| name.eq_ignore_ascii_case(column)) {
                let text = value.as_deref().map(|value| partition_text(value, targets[at], &self.format_settings));
                *value = text.transpose()?;
            }
        }

        // Convert each batch to lines of COPY's text format. Between chunks, notice a cancel request or a timeout.
        let batches = FileReader::open(file, &partitions, &names, input.has_column_list)?;
        for batch in batches {
            for lines in copy_lines(&batch?, &targets, &self.format_settings)? {
                session.guard().check(0)?;
                self.process_chunk(lines?, session).await?;
            }
        }
        Ok(())
    }

    /// Downloads and stores each Parquet file that `url` names, and then completes the COPY.
    async fn load_files_from_url(&mut self, url: &str, session: &mut Session) -> SqlResult<()> {
        let mut import = session.guard().run(Import::open(url)).await?;
        session.outbox.notices.extend(import.notice());

        let space = session.spill_space();
        while let Some(file) = session.guard().run(import.next_file(&space)).await? {
            let place = format!("COPY {}, file \"{}\"", self.target.table.name, file.path);
            let outcome = self.load_parquet_file(file.contents, &file.partitions, session).await;
            outcome.map_err(|error| error.with_outer_place(place))?;
        }
        self.finish(session).await
    }
}

impl Session {
    /// Returns the settings on which the conversion of Arrow values depends, such as the time zone.
    pub fn format_settings(&self) -> &FormatSettings {
        &self.state.settings.format
    }

    /// Runs a COPY FROM a URL, and returns the number of rows.
    pub(super) async fn copy_from_url(&mut self, copy: &CopyStatement, url: &str, single: bool) -> SqlResult<u64> {
        self.begin_copy_from(copy, single).await?;
        let mut copy_in = self.copy_in.take().ok_or_else(no_copy_in_progress_error)?;
        let outcome = copy_in.load_files_from_url(url, self).await;
        outcome.map_err(|error| error.with_place(format!("COPY {}", copy_in.target.table.name)))?;

        if single && self.state.transaction.check_schema_current(&self.catalog).is_err() {
            self.recheck_schema().await?;
        }
        Ok(copy_in.row_count)
    }

    /// Runs a COPY TO a URL, and returns the number of rows.
    pub(super) async fn copy_to_url(&mut self, copy: &CopyStatement, url: &str) -> SqlResult<u64> {
        let (mut query, table) = self.prepare_copy_query(copy).await?;
        // Locking may plan the query again, and so change its columns.
        self.lock_tables_and_plan(&mut query, false).await.map_err(|error| offset_error_position(copy, error))?;

        let fields = query.plan.fields.clone().unwrap_or_default();
        let encoder = Field::encoder(&fields);
        let mut export = Export::new(url, encoder.schema())?;
        let types = fields.iter().map(|field| field.column_type);
        query.result_form = export.spec(types).map_or(PortalResultDelivery::Batches, PortalResultDelivery::Files);

        let outcome = async {
            self.guard().run(export.begin()).await?;
            self.backend.begins_progress("COPY TO", table.map_or(0, |table| table.id), 0);
            let running =
                self.start_portal(&mut query, false).await.map_err(|error| offset_error_position(copy, error))?;
            query.progress = PortalState::Running(Box::new(running));
            while let Some(Step::Rows(batch)) = self.advance_portal(&mut query, &mut None).await? {
                // If the columnar engine has written the files itself, its batches only list them.
                match batch.as_record_batch().filter(|_| matches!(query.result_form, PortalResultDelivery::Files(_))) {
                    Some(files) => export.adopt(files)?,
                    None => {
                        self.guard().run(export.write(&batch.to_arrow(&encoder)?)).await?;
                        self.backend.progresses(batch.len(), 0);
                    }
                }
            }
            self.guard().run(export.finish()).await
        }
        .await;

        // End the query before the files of a failed export are deleted.
        drop(query);
        if outcome.is_err() {
            select(pin!(export.abort()), self.gateway.config().clock.sleep(EXPORT_CLEANUP_TIMEOUT)).await;
        }
        outcome
    }
}
