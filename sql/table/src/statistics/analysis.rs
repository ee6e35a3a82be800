//! Decides which statistics objects an ANALYZE computes, and computes their records from its samples.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, Object, Table,
    error::{Severity, SqlError, SqlResult, SqlState},
    types::{Datum, FormatSettings},
};

use super::{
    distribution::DEFAULT_TARGET,
    object::{Definition, ObjectRecord, column_target, objects_of},
    sample::Sampler,
};
use crate::codec::TableCodec;

/// What an analysis of a table depends on, beside its rows.
#[derive(Clone, Debug)]
pub struct AnalyzeOptions {
    /// The catalog in which the table's statistics objects and descendants are found.
    pub catalog: Arc<CatalogSnapshot>,
    /// Whether the gateway runs the analysis by itself, rather than for ANALYZE.
    pub automatic: bool,
    /// The columns that ANALYZE names; empty for all.
    pub columns: Vec<String>,
    /// The value of `default_statistics_target`.
    pub target: u32,
    /// The settings, such as the time zone, under which expressions are computed.
    pub format: FormatSettings,
}

impl AnalyzeOptions {
    /// Returns the options of an automatic analysis.
    pub(super) fn automatic(catalog: Arc<CatalogSnapshot>) -> Self {
        let format = FormatSettings::default();
        AnalyzeOptions { catalog, automatic: true, columns: Vec::new(), target: DEFAULT_TARGET, format }
    }
}

/// The sampled rows of a table, and its number of rows.
pub(super) struct RowSample {
    rows: Vec<Vec<Datum>>,
    total: u64,
}

impl RowSample {
    /// Decodes what `sampler` has drawn from the tables `members`, as rows of `table`, which each of them is or
    /// inherits from. Returns `None` if they are empty.
    pub fn new(sampler: &Sampler, table: &Table, members: &[Table]) -> SqlResult<Option<Self>> {
        let (drawn, mut rows) = (sampler.rows(), Vec::new());
        for member in members {
            let (codec, range) = (TableCodec::new(member), member.rows());
            let positions = Vec::from_iter(table.columns.iter().map(|column| member.position(&column.name)));
            let first = drawn.partition_point(|(key, _)| **key < range.start[..]);
            for &(key, value) in drawn[first..].iter().take_while(|(key, _)| range.contains(key)) {
                let row = codec.decode(key, value)?;
                rows.push(positions.iter().map(|at| at.map_or(Datum::Null, |at| row[at].clone())).collect());
            }
        }
        Ok((!rows.is_empty()).then(|| RowSample { rows, total: sampler.rows_seen() }))
    }
}

/// The results of analysing the statistics objects of a table.
#[derive(Default)]
pub(super) struct ObjectAnalysis {
    /// The new record of each object that was computed, by its id. The others keep their records.
    pub records: Vec<(u32, ObjectRecord)>,
    pub warnings: Vec<SqlError>,
}

impl ObjectAnalysis {
    /// Computes the objects of `table` from the samples of its `own` rows, and of those with its descendants. Unless
    /// the analysis is automatic, it fails if an expression does.
    pub fn new(table: &Table, options: &AnalyzeOptions, samples: [Option<RowSample>; 2]) -> SqlResult<Self> {
        let mut all = ObjectAnalysis::default();
        for object in objects_of(&options.catalog, table.id).filter(|_| samples.iter().any(Option::is_some)) {
            match all.add(object, table, options, &samples) {
                Err(error) if options.automatic || error.sqlstate == SqlState::FEATURE_NOT_SUPPORTED => {
                    all.warnings.push(not_computed(object, table).with_detail(error.message.clone()));
                }
                result => result?,
            }
        }
        Ok(all)
    }

    fn add(
        &mut self,
        object: &Object,
        table: &Table,
        options: &AnalyzeOptions,
        [own, inherited]: &[Option<RowSample>; 2],
    ) -> SqlResult<()> {
        let definition = Definition::compile(object, table, &options.catalog)?;
        let is_analysed = |at: &usize| {
            let column = &table.columns[*at];
            column_target(table, column) != Some(0)
                && (options.columns.is_empty() || options.columns.contains(&column.name))
        };
        if !definition.columns.iter().all(is_analysed) {
            self.warnings.push(not_computed(object, table));
            return Ok(());
        }
        let target = definition.target(options.target);
        // A user's function may run for ever, and nobody could cancel an automatic analysis.
        if target == 0 || (options.automatic && definition.keys.iter().any(|key| key.calls_users())) {
            return Ok(());
        }
        let analyze = |sample: &RowSample| definition.analyze(&sample.rows, sample.total, target, &options.format);
        let mut record = definition.empty_record();
        record.own = own.as_ref().map(analyze).transpose()?;
        record.inherited = inherited.as_ref().map(analyze).transpose()?;
        self.records.push((object.id, record));
        Ok(())
    }
}

fn not_computed(object: &Object, table: &Table) -> SqlError {
    let message = format!(
        "statistics object \"{}.{}\" could not be computed for relation \"{}.{}\"",
        object.schema, object.name, table.schema, table.name
    );
    SqlError::notice(Severity::Warning, SqlState("42P17"), message)
}
