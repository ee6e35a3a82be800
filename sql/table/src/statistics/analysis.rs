//! The options and the samples of an analysis, and the records of statistics objects that it computes from them.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use catalog::{
    CatalogSnapshot, Object, Table,
    error::{Severity, SqlError, SqlResult, SqlState},
    types::{Datum, FormatSettings},
};
use kv::{Clock, Instant, SortedRun};
use pg::{Value, pg_error};

use super::{
    distribution::DEFAULT_TARGET,
    object::{Definition, ObjectRecord, column_target, objects_of},
    sample::{Sampler, Summary},
};
use crate::{
    codec::TableCodec,
    expression::{Evaluator, Expression},
};

/// The maximum number of rows that the samples of a table's descendants contribute to its inherited statistics.
const MAX_INHERITED_ROWS: f64 = 30_000.0;
/// How long the functions in a table's indexes may run in an automatic analysis, which nobody can cancel.
const AUTOMATIC_FUNCTION_TIME: Duration = Duration::from_secs(10);
/// The size of the largest value that those functions may build, in bytes.
const AUTOMATIC_FUNCTION_BYTES: usize = 16 << 20;

/// What an analysis of a table depends on, beside its rows.
#[derive(Clone)]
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
    /// The transaction that runs ANALYZE. Its uncommitted rows count.
    pub txn: Option<kv::Txn>,
}

impl AnalyzeOptions {
    /// Returns the options of an automatic analysis.
    pub(super) fn for_auto_analyze(catalog: Arc<CatalogSnapshot>) -> Self {
        let format = FormatSettings::default();
        AnalyzeOptions { catalog, automatic: true, columns: Vec::new(), target: DEFAULT_TARGET, format, txn: None }
    }

    /// Returns the settings in which the expressions of `table` run without a session. They carry no rights, but
    /// `current_user` names the table's owner, as it does in a session.
    pub(super) fn format_as_owner(&self, table: &Table) -> FormatSettings {
        let owner = self.catalog.roles().name_of(self.catalog.code_owner(table));
        let user = pg::User { current: owner.as_str().into(), session: owner.as_str().into(), ..Default::default() };
        FormatSettings { user, ..self.format.clone() }
    }
}

/// Evaluates the expressions of indexes for an automatic analysis: without a session, and for a limited time.
pub(super) struct AutomaticEvaluator {
    clock: Arc<dyn Clock>,
    format: FormatSettings,
    first_call: OnceLock<Instant>,
}

impl AutomaticEvaluator {
    pub fn new(clock: Arc<dyn Clock>, format: FormatSettings) -> Self {
        AutomaticEvaluator { clock, format, first_call: OnceLock::new() }
    }
}

impl Evaluator for AutomaticEvaluator {
    fn evaluate(&self, expression: &Expression, registers: &[Value]) -> SqlResult<Value> {
        let clock = Arc::clone(&self.clock);
        let start = *self.first_call.get_or_init(|| self.clock.now());
        let check = move |bytes: usize| {
            if clock.now().since(start) < AUTOMATIC_FUNCTION_TIME && bytes <= AUTOMATIC_FUNCTION_BYTES {
                return Ok(());
            }
            Err(pg_error!(QUERY_CANCELED, "an index's function exceeds the limits of an analysis"))
        };

        check(0)?;
        pg::interrupt::checked(check, || Ok(Evaluator::evaluate(&self.format, expression, registers)))?
    }
}

/// The sampled rows of a table, and its number of rows.
pub(super) struct RowSample {
    pub rows: Vec<Vec<Datum>>,
    pub total: u64,
}

impl RowSample {
    /// Decodes what `sampler` has drawn from the tables `members`, as rows of `table`, which each of them is or
    /// inherits from. Returns `None` if they are empty.
    pub fn new(sampler: &Sampler, table: &Table, members: &[Table]) -> SqlResult<Option<Self>> {
        let sampled_rows = sampler.rows();
        let mut rows = Vec::new();
        for member in members {
            let codec = TableCodec::new(member);
            let range = member.rows();
            let positions = Vec::from_iter(table.columns.iter().map(|column| member.position(&column.name)));
            let first = sampled_rows.partition_point(|(key, _)| **key < range.start[..]);
            for &(key, value) in sampled_rows[first..].iter().take_while(|(key, _)| range.contains(key)) {
                let row = codec.decode_keeping_pointers(key, value)?;
                rows.push(positions.iter().map(|at| at.map_or(Datum::Null, |at| row[at].clone())).collect());
            }
        }
        Ok((!rows.is_empty()).then(|| RowSample { rows, total: sampler.rows_seen() }))
    }

    /// Like `new`, but takes the same share of rows from the stored sample of each member.
    pub fn of_stored(table: &Table, members: &[(&Table, &Summary, &SortedRun)]) -> SqlResult<Option<Self>> {
        let share_of = |summary: &Summary, sample: &SortedRun| sample.rows().count() as f64 / summary.rows as f64;
        let members = Vec::from_iter(members.iter().copied().filter(|(_, _, sample)| sample.rows().count() > 0));
        let total: u64 = members.iter().map(|(_, summary, _)| summary.rows).sum();
        let shares = members.iter().map(|&(_, summary, sample)| share_of(summary, sample));
        let share = shares.fold(MAX_INHERITED_ROWS / total as f64, f64::min);

        let mut rows = Vec::new();
        for (member, summary, sample) in members {
            let codec = TableCodec::new(member);
            let kept_share = share / share_of(summary, sample);
            let positions = Vec::from_iter(table.columns.iter().map(|column| member.position(&column.name)));
            let is_kept = |at: usize| ((at + 1) as f64 * kept_share).ceil() > (at as f64 * kept_share).ceil();
            for (_, (key, value)) in sample.rows().enumerate().filter(|(at, _)| is_kept(*at)) {
                let row = codec.decode_keeping_pointers(key, &sample.bytes().slice_ref(value))?;
                rows.push(positions.iter().map(|at| at.map_or(Datum::Null, |at| row[at].clone())).collect());
            }
        }
        Ok((!rows.is_empty()).then_some(RowSample { rows, total }))
    }
}

/// The results of analysing the statistics objects of a table.
#[derive(Default)]
pub(super) struct ExtendedStatsAnalysis {
    /// The new record of each object that was computed, by its id. The others keep their records.
    pub records: Vec<(u32, ObjectRecord)>,
    pub warnings: Vec<SqlError>,
}

impl ExtendedStatsAnalysis {
    /// Computes the objects of `table` from the samples of its `own` rows, and of those with its descendants. Unless
    /// the analysis is automatic, it fails if an expression does.
    pub fn new(table: &Table, options: &AnalyzeOptions, samples: [Option<RowSample>; 2]) -> SqlResult<Self> {
        let mut analysis = ExtendedStatsAnalysis::default();
        for object in objects_of(&options.catalog, table.id).filter(|_| samples.iter().any(Option::is_some)) {
            match analysis.add(object, table, options, &samples) {
                Err(error) if options.automatic || error.sqlstate == SqlState::FEATURE_NOT_SUPPORTED => {
                    analysis.warnings.push(not_computed_warning(object, table).with_detail(error.message.clone()));
                }
                result => result?,
            }
        }
        Ok(analysis)
    }

    /// Empties the objects of a table whose rows must not lie where the objects' records do.
    pub fn of_constrained_table(table: &Table, options: &AnalyzeOptions) -> Self {
        let mut analysis = ExtendedStatsAnalysis::default();
        for object in objects_of(&options.catalog, table.id) {
            let reason = "Its values would be stored outside of the table's constraints.";
            analysis.warnings.push(not_computed_warning(object, table).with_detail(reason));
            analysis.records.push((object.id, ObjectRecord::default()));
        }
        analysis
    }

    fn add(
        &mut self,
        object: &Object,
        table: &Table,
        options: &AnalyzeOptions,
        [own_sample, inherited]: &[Option<RowSample>; 2],
    ) -> SqlResult<()> {
        let definition = Definition::compile(object, table, &options.catalog)?;

        let is_analysed = |at: &usize| {
            let column = &table.columns[*at];
            column_target(table, column) != Some(0)
                && (options.columns.is_empty() || options.columns.contains(&column.name))
        };
        if !definition.columns.iter().all(is_analysed) {
            self.warnings.push(not_computed_warning(object, table));
            return Ok(());
        }

        let target = definition.target(options.target);
        // A user's function may run for ever, and nobody could cancel an automatic analysis.
        if target == 0 || (options.automatic && definition.keys.iter().any(|key| key.calls_users())) {
            return Ok(());
        }

        let format = options.format_as_owner(table);
        let analyze = |sample: &RowSample| definition.analyze(&sample.rows, sample.total, target, &format);
        let mut record = definition.empty_record();
        record.own_stats = own_sample.as_ref().map(analyze).transpose()?;
        record.inherited_stats = inherited.as_ref().map(analyze).transpose()?;
        self.records.push((object.id, record));
        Ok(())
    }
}

fn not_computed_warning(object: &Object, table: &Table) -> SqlError {
    let message = format!(
        "statistics object \"{}.{}\" could not be computed for relation \"{}.{}\"",
        object.schema, object.name, table.schema, table.name
    );
    SqlError::notice(Severity::Warning, SqlState("42P17"), message)
}
