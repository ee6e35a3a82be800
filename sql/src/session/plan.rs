//! Which way a statement goes: key plan, query, or a command of its own.

use std::{
    collections::BTreeMap,
    num::NonZeroUsize,
    sync::{Arc, atomic::AtomicBool},
};

use catalog::{
    CatalogSnapshot, TableDescriptor,
    access::SequenceUse,
    acl,
    error::{SqlError, SqlResult, SqlState},
    snapshot::{Actor, Searched},
    table_locks::Mode,
    types::{ColumnType, Datum, FormatSettings, PgType, Text, text, values},
};
use lru::LruCache;
use parking_lot::Mutex;
use pg::WriteKind;
use sqlparser::ast::{self, Statement};

use super::{own::OwnStatement, settings, step::Field};
use crate::{
    keyplan::{
        KeyPlan, ModifyPlan, compile,
        short::{self, ShortRead},
    },
    query::{self, normalise},
    row_engine::{RowChange, RowPlan},
    scalar::{Refusal, StatementInputs},
    statement::{
        Command, CopyStatement, DeclareStatement, ExplainStatement, Moment, PrepareStatement, locate::locate, parse_one,
    },
};

/// Shapes of statements a gateway keeps key plans (or the knowledge that there is none) for.
const MAX_KEY_PLANS: NonZeroUsize = NonZeroUsize::new(4096).expect("not zero");

/// How a statement is run.
#[derive(Clone, Debug)]
pub enum PlanKind {
    /// Nothing.
    Empty,
    /// By key.
    Key(Arc<KeyPlan>),
    /// By the row engine.
    Rows(Arc<RowPlan>),
    /// By the session itself: transactions, settings, DDL.
    Command(Arc<Statement>),

    /// A statement about views, types, functions …; its tag.
    Define(&'static str),
    /// CREATE TABLE AS.
    CreateAs(Arc<pg::ddl::CreateTableAs>),
    /// COPY.
    Copy(Arc<CopyStatement>),
    /// DECLARE.
    Declare(Arc<DeclareStatement>),
    /// EXPLAIN.
    Explain(Arc<ExplainStatement>),
    /// PREPARE.
    Prepare(Arc<PrepareStatement>),
    /// FETCH and MOVE.
    Fetch(Arc<pg::Fetch>),
    /// By the statement itself.
    Own(Arc<dyn OwnStatement>),
}

/// A statement and how it is run against one version of the catalog.
#[derive(Clone, Debug)]
pub struct StatementPlan {
    /// How.
    pub kind: PlanKind,
    /// [`CatalogSnapshot::plan_version`] of what it was planned for; 0 when it does not depend on it.
    pub version: u64,
    /// The user that it was planned for.
    pub actor: Actor,
    /// Types of the client's parameters.
    pub param_types: Vec<PgType>,
    /// The result's columns; `None` when it has none.
    pub fields: Option<Arc<[Field]>>,
    /// Ids of the tables it reads or writes, and how they are locked.
    pub tables: Vec<(u32, Mode)>,
    /// It changes rows.
    pub writes: bool,
    /// Some of its functions do more than compute, or give another value each time.
    pub volatile: bool,
    /// It reads what was so then.
    pub as_of: Option<Arc<Moment>>,
    /// What foreign keys and deferrable constraints want of it.
    pub linked: Linked,
    /// The row engine's statement is about many rows, as a run has found out: it runs over columns, where they take it.
    pub large: Arc<AtomicBool>,
    /// What runs in the row engine's place while the statement is about few rows.
    pub short: Option<Arc<ShortRead>>,
}

/// What a session says about a statement that is to be planned.
#[derive(Clone, Copy, Debug)]
pub struct Said<'a> {
    /// Types of the parameters, as the client said them.
    pub declared: &'a [PgType],
    /// What functions may know; constants are read with it.
    pub facts: &'a pg::Facts,
    /// Queries go to DataFusion where it takes them, however small their tables are.
    pub columns_first: bool,
}

/// What foreign keys and deferrable constraints want of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Linked {
    /// Nothing.
    No,
    /// Its new rows are looked at in the end: for their parents, for values that they must not share.
    NewRows,
    /// It may change or remove keys: its rows are locked before it changes them, and looked at in the end.
    Keys,
}

impl Linked {
    /// Of an UPDATE of these columns.
    fn updating(table: &TableDescriptor, assigned: &[usize]) -> Self {
        // Generated columns change with the columns that they are computed from.
        let generated = table.visible().filter(|(_, column)| column.generated.is_some() && !assigned.is_empty());
        let assigned = Vec::from_iter(assigned.iter().copied().chain(generated.map(|(at, _)| at)));
        let own = table.foreign_keys.iter().any(|key| key.columns.iter().any(|at| assigned.contains(at)));
        let unique = table.indexes.iter().filter(|index| index.unique);
        let keys =
            table.key.iter().copied().chain(unique.flat_map(|index| index.columns.iter().map(|column| column.at)));
        // The key of a row is what a check that waits for COMMIT finds it by.
        let shared = table.indexes.iter().filter(|index| index.is_deferrable());
        let shared = shared.flat_map(|index| &index.columns).any(|column| assigned.contains(&column.at));
        let linked = own || shared || (table.is_linked() && keys.into_iter().any(|at| assigned.contains(&at)));
        if linked { Linked::Keys } else { Linked::No }
    }
    fn inserting(table: &TableDescriptor) -> Self {
        if table.checks_new_rows() { Linked::NewRows } else { Linked::No }
    }
    fn deleting(table: &TableDescriptor) -> Self {
        if table.family.referrers.is_empty() { Linked::No } else { Linked::Keys }
    }
    fn of_key_plan(plan: &KeyPlan) -> Self {
        let table = &plan.target().table;
        match plan {
            KeyPlan::Read(_) => Linked::No,
            KeyPlan::Insert(_) => Self::inserting(table),
            KeyPlan::Modify(ModifyPlan { assignments: None, .. }) => Self::deleting(table),
            KeyPlan::Modify(ModifyPlan { assignments: Some(assignments), .. }) => {
                Self::updating(table, &assignments.iter().map(|(at, _)| *at).collect::<Vec<_>>())
            }
        }
    }
}

impl Linked {
    /// Of the writes of a plan of the row engine.
    pub fn of_plan(plan: &RowPlan) -> Self {
        plan.changes().map(Linked::of_rows).max().unwrap_or(Linked::No)
    }
    fn of_rows(change: &RowChange) -> Self {
        let of = |table: &TableDescriptor| {
            let place = |at: &usize| table.position(&change.table.columns[*at].name);
            let assigned: Vec<usize> = change.assigned.iter().filter_map(place).collect();
            let of = |kind: &WriteKind| match kind {
                WriteKind::Insert => Self::updating(table, &assigned).max(Self::inserting(table)),
                WriteKind::Delete => Self::deleting(table),
                // The row may move to another partition.
                _ if change.table.family.partitioned_by.is_some() && table.is_linked() => Linked::Keys,
                _ => Self::updating(table, &assigned),
            };
            change.events.iter().map(of).max().unwrap_or(Linked::No)
        };
        change.members.iter().map(|(_, table)| of(table)).max().unwrap_or(Linked::No)
    }
    /// The tables that a statement on `table` uses beside those it reads.
    fn reached(self, table: u32, mode: Mode, catalog: &CatalogSnapshot) -> Vec<(u32, Mode)> {
        match self {
            Linked::No => vec![(table, mode)],
            Linked::NewRows => catalog.reached_by_insert(table),
            Linked::Keys => catalog.reached_from(table),
        }
    }
}

impl StatementPlan {
    pub(super) fn plain(kind: PlanKind) -> Self {
        StatementPlan {
            kind,
            version: 0,
            actor: Actor::default(),
            param_types: Vec::new(),
            fields: None,
            tables: Vec::new(),
            writes: false,
            volatile: false,
            linked: Linked::No,
            as_of: None,
            large: Arc::default(),
            short: None,
        }
    }

    fn key(plan: KeyPlan, param_types: Vec<PgType>, catalog: &CatalogSnapshot) -> Self {
        let linked = Linked::of_key_plan(&plan);
        let table = plan.target().table.id;
        let mode = match (plan.writes(), plan.locks()) {
            (true, _) => Mode::RowExclusive,
            (false, true) => Mode::RowShare,
            (false, false) => Mode::AccessShare,
        };
        StatementPlan {
            fields: plan.projection().map(|projection| projection.fields.clone().into()),
            tables: linked.reached(table, mode, catalog),
            writes: plan.writes() || plan.locks(),
            // Those it has are stable: it meets no others.
            volatile: false,
            kind: PlanKind::Key(Arc::new(plan)),
            version: catalog.plan_version(),
            actor: catalog.searched().actor,
            param_types,
            linked,
            ..StatementPlan::plain(PlanKind::Empty)
        }
    }

    fn rows(plan: RowPlan, catalog: &CatalogSnapshot) -> Self {
        let writes = plan.parts.iter().any(|part| part.statement.write().is_some());
        // What a function writes is known when it runs.
        let linked = if plan.calls { Linked::Keys } else { Linked::of_plan(&plan) };
        let mut tables = table_locks(&plan, linked);
        if plan.calls {
            // The statements of functions are analysed with the names of this statement, so their tables must not change.
            tables.extend(catalog::names::table_locks(&plan.sql, catalog));
        }
        StatementPlan {
            fields: plan.fields.clone().map(Into::into),
            tables,
            writes: writes || plan.locks,
            volatile: writes || plan.volatile,
            param_types: plan.parameters.clone(),
            version: catalog.plan_version(),
            actor: catalog.searched().actor,
            linked,
            kind: PlanKind::Rows(Arc::new(plan)),
            ..StatementPlan::plain(PlanKind::Empty)
        }
    }

    /// 42501 when the plan's user may not run it. A key plan is only made for a user who may.
    pub fn check_privileges(&self) -> SqlResult<()> {
        let PlanKind::Rows(plan) = &self.kind else { return Ok(()) };
        Ok(plan.parts.iter().try_for_each(|part| part.statement.check_privileges())?)
    }

    /// 55000 when it reads a materialized view without rows. Such a statement can be prepared and described.
    pub fn check_populated(&self, catalog: &CatalogSnapshot) -> SqlResult<()> {
        match &self.kind {
            PlanKind::Rows(plan) => plan.check_populated(),
            _ => self
                .tables
                .iter()
                .filter_map(|(id, _)| catalog.by_id(*id))
                .try_for_each(|table| table.check_populated()),
        }
    }

    /// The result looks the same: as many columns, of the same names and types.
    pub fn same_result(&self, other: &StatementPlan) -> bool {
        fn columns(plan: &StatementPlan) -> Option<Vec<(&str, ColumnType)>> {
            plan.fields.as_ref().map(|fields| fields.iter().map(|field| (&*field.name, field.column_type)).collect())
        }
        columns(self) == columns(other)
    }

    /// It changes rows, by itself or in WITH.
    pub fn changes_rows(&self) -> bool {
        match &self.kind {
            PlanKind::Key(plan) => plan.writes(),
            PlanKind::Rows(plan) => plan.changes().next().is_some(),
            _ => false,
        }
    }

    /// It locks the rows that it gives.
    pub fn locks_rows(&self) -> bool {
        match &self.kind {
            PlanKind::Key(plan) => plan.locks(),
            PlanKind::Rows(plan) => plan.locks,
            _ => false,
        }
    }

    /// A key plan has met a value that it has no form for: a numeric of more than 38 digits.
    pub fn may_be_wider(&self, error: &SqlError) -> bool {
        matches!(self.kind, PlanKind::Key(_)) && !self.writes && error.sqlstate == SqlState::FEATURE_NOT_SUPPORTED
    }

    /// COMMIT and ROLLBACK, also to a savepoint: allowed in a failed transaction.
    pub fn ends_transaction(&self) -> bool {
        matches!(&self.kind, PlanKind::Command(statement)
            if matches!(**statement, Statement::Commit { .. } | Statement::Rollback { .. }))
    }
}

/// The table locks of a statement itself, without those of its functions and triggers (manual, 13.3.1).
pub(super) fn table_locks(plan: &RowPlan, linked: Linked) -> Vec<(u32, Mode)> {
    let mut modes = BTreeMap::new();
    for part in &plan.parts {
        let read = part.statement.relations().into_iter().map(|oid| (oid, Mode::AccessShare));
        for (oid, mode) in read.chain(part.statement.locked_tables().into_iter().map(|oid| (oid, Mode::RowShare))) {
            for member in plan.families.get(&oid).into_iter().flatten().chain([&oid]) {
                modes.entry(*member).and_modify(|known: &mut Mode| *known = mode.max(*known)).or_insert(mode);
            }
        }
    }
    let objects = plan.parts.iter().flat_map(|part| part.statement.named_objects()).filter_map(pg::oids::object_of);
    let views = objects.filter(|id| plan.catalog.object(*id).is_some_and(|object| object.kind == pg::ObjectKind::View));
    let mut tables = Vec::from_iter(views.map(|id| (id, Mode::AccessShare)));
    tables.extend(plan.tables.iter().filter_map(|(oid, table)| Some((table.id, *modes.get(oid)?))));
    for change in plan.changes() {
        tables.push((change.table.id, Mode::RowExclusive));
        for (_, table) in &change.members {
            // Only a trigger can change columns that the statement does not assign.
            let linked = if plan.catalog.has_triggers(table.id) { linked } else { linked.min(Linked::of_rows(change)) };
            tables.extend(linked.reached(table.id, Mode::RowExclusive, &plan.catalog));
        }
    }
    tables
}

/// A statement of the simple protocol that is ready to run, with the values of its literals.
pub struct Ready {
    /// The plan.
    pub plan: Arc<StatementPlan>,
    /// Its parameters.
    pub params: Vec<Datum>,
}

/// What identifies a statement whose key plan is kept.
#[derive(PartialEq, Eq, Hash)]
struct Key {
    shape: String,
    types: Vec<PgType>,
    version: u64,
    searched: Searched,
}

impl Key {
    /// The key of a statement, and its literals. `None` for a statement whose plan is not kept.
    fn of(sql: &str, catalog: &CatalogSnapshot) -> Option<(Key, Vec<normalise::Literal>)> {
        if catalog.private || !may_have_key_plan(sql) {
            return None;
        }
        let shape = normalise::shape(sql)?;
        let types = shape.literals.iter().map(|literal| literal.literal_type(sql)).collect();
        let (version, searched) = (catalog.version, catalog.searched().clone());
        Some((Key { shape: shape.text, types, version, searched }, shape.literals))
    }
}

/// Plans statements, and keeps the plans of a gateway.
pub struct StatementPlanner {
    /// `None`: a statement of this shape has no key plan.
    keys: Mutex<LruCache<Key, Option<Arc<StatementPlan>>>>,
    compiled: std::sync::atomic::AtomicU64,
}

impl Default for StatementPlanner {
    fn default() -> Self {
        StatementPlanner {
            keys: Mutex::new(LruCache::new(MAX_KEY_PLANS)),
            compiled: std::sync::atomic::AtomicU64::new(0),
        }
    }
}

impl StatementPlanner {
    /// How often a statement was planned: compiled to a key plan, or planned by DataFusion. Stays flat while known statements run.
    pub fn runs(&self) -> u64 {
        self.compiled.load(std::sync::atomic::Ordering::Relaxed) + query::planner_runs()
    }

    /// A statement of the simple protocol whose shape has a key plan, without parsing it. `None` before [`Self::learn`] has seen the shape.
    pub fn simple(&self, sql: &str, catalog: &CatalogSnapshot, settings: &FormatSettings) -> Option<Ready> {
        let (key, literals) = Key::of(sql, catalog)?;
        let plan = self.keys.lock().get(&key).cloned()??;
        // Without a time, 'now' and 'today' are errors: the transaction may not have begun yet.
        let timeless = (settings.now_us != 0).then(|| FormatSettings { now_us: 0, ..settings.clone() });
        let settings = timeless.as_ref().unwrap_or(settings);
        // What is wrong with a literal is said of the statement as it was written.
        let value = |(literal, pg_type): (&normalise::Literal, &PgType)| {
            text::parse_plain(&Text::from(&*literal.value(sql)), *pg_type, settings).ok()
        };
        let params = literals.iter().zip(&plan.param_types).map(value).collect::<Option<_>>()?;
        Some(Ready { plan, params })
    }

    /// Keeps a plan for the shape of a statement that has had a key plan. Other statements are thus parsed once, and displace no plan.
    pub fn learn(&self, sql: &str, catalog: &CatalogSnapshot) {
        let Some((key, literals)) = Key::of(sql, catalog) else { return };
        if !self.keys.lock().contains(&key) {
            let plan = self.compile_shape(sql, &literals, &key.types, catalog).map(Arc::new);
            self.keys.lock().put(key, plan);
        }
    }

    fn compile_shape(
        &self,
        sql: &str,
        literals: &[normalise::Literal],
        types: &[PgType],
        catalog: &CatalogSnapshot,
    ) -> Option<StatementPlan> {
        let mut text = String::with_capacity(sql.len() + literals.len());
        let mut copied = 0;
        for (at, literal) in literals.iter().enumerate() {
            text.push_str(&sql[copied..literal.start]);
            text.push_str(&format!("${}", at + 1));
            copied = literal.end;
        }
        text.push_str(&sql[copied..]);
        // With parameters in places that want literals it may not even parse: then it has no key plan.
        let Ok(Command::Sql(statement)) = parse_one(&text) else { return None };
        self.compiled.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        match compile::compile(&statement, catalog, StatementInputs::new(types, None)) {
            Ok(compiled) if compiled.params.len() == types.len() && is_permitted(&compiled.plan, catalog) => {
                let plan = StatementPlan::key(compiled.plan, compiled.params, catalog);
                Some(plan).filter(|plan| {
                    !fires(plan, catalog) && !shows_names(plan) && check_materialized(plan, catalog).is_ok()
                })
            }
            // Errors are reported with the statement as it was written.
            _ => None,
        }
    }

    /// Plans a parsed statement.
    pub fn plan(
        &self,
        sql: &str,
        command: &Command,
        catalog: &Arc<CatalogSnapshot>,
        said: Said<'_>,
    ) -> SqlResult<StatementPlan> {
        let statement = match command {
            Command::Empty => return Ok(StatementPlan::plain(PlanKind::Empty)),
            Command::Copy(copy) => return Ok(StatementPlan::plain(PlanKind::Copy(Arc::clone(copy)))),
            Command::Utility(_) => return Err(SqlError::unsupported("DDL within EXPLAIN, PREPARE or a query")),
            Command::Define(tag) => return Ok(StatementPlan::plain(PlanKind::Define(tag))),
            Command::CreateAs(create) => {
                let placed = |error: SqlError| error.shifted(create.query_at as u32);
                let command = parse_one(&create.query).map_err(placed)?;
                let query = self.plan(&create.query, &command, catalog, said).map_err(placed)?;
                let plan = StatementPlan::plain(PlanKind::CreateAs(Arc::clone(create)));
                return Ok(StatementPlan { param_types: query.param_types, ..plan });
            }

            Command::Fetch(fetch) => return Ok(StatementPlan::plain(PlanKind::Fetch(Arc::clone(fetch)))),
            Command::Declare(declare) => {
                let cursor = &declare.cursor;
                let query = self.plan(&cursor.query, &declare.query, catalog, said);
                let query = query.map_err(|error| error.shifted(cursor.query_at as u32))?;
                check_cursor(cursor, &query)?;
                // Its parameters are the query's.
                let plan = StatementPlan::plain(PlanKind::Declare(Arc::clone(declare)));
                return Ok(StatementPlan { param_types: query.param_types, ..plan });
            }
            Command::Explain(explain) => {
                let plan = StatementPlan::plain(PlanKind::Explain(Arc::clone(explain)));
                let fields: Arc<[Field]> = Arc::new([Field::computed("QUERY PLAN", explain.result_type())]);
                return Ok(StatementPlan { fields: Some(fields), ..plan });
            }
            Command::Prepare(prepare) => return Ok(StatementPlan::plain(PlanKind::Prepare(Arc::clone(prepare)))),
            Command::AsOf(moment, statement, text) => {
                let plan = self.plan(text, &Command::Sql(Arc::clone(statement)), catalog, said)?;
                return Ok(StatementPlan { as_of: Some(Arc::clone(moment)), ..plan });
            }
            Command::Rows => {
                return self.rows(sql, catalog, said, None).map_err(|error| locate(error, sql));
            }
            Command::Sql(statement) => statement,
        };
        match &**statement {
            Statement::Query(_) | Statement::Insert(_) | Statement::Update(_) | Statement::Delete(_) => {
                self.data(sql, statement, catalog, said).map_err(|error| locate(error, sql))
            }
            Statement::Merge(_) => self.rows(sql, catalog, said, None),
            other => {
                let mut plan = StatementPlan::plain(PlanKind::Command(Arc::clone(statement)));
                plan.fields = command_fields(other);
                Ok(plan)
            }
        }
    }

    fn data(
        &self,
        sql: &str,
        statement: &Arc<Statement>,
        catalog: &Arc<CatalogSnapshot>,
        said: Said<'_>,
    ) -> SqlResult<StatementPlan> {
        self.compiled.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let inputs = |types: &[PgType]| StatementInputs::new(types, Some(values::input_settings(said.facts)));
        match compile::compile(statement, catalog, inputs(said.declared)) {
            Ok(compiled) if is_permitted(&compiled.plan, catalog) => {
                let plan = StatementPlan::key(compiled.plan, compiled.params, catalog);
                check_materialized(&plan, catalog)?;
                let needs_rows = fires(&plan, catalog) || shows_names(&plan);
                return if needs_rows { self.rows(sql, catalog, said, None) } else { Ok(plan) };
            }
            Err(Refusal::Error(error)) => return self.rows(sql, catalog, said, Some(error)),
            Ok(_) | Err(Refusal::Unknown) => {}
        }
        let plan = self.rows(sql, catalog, said, None)?;
        Ok(StatementPlan {
            short: short_read(statement, &plan, catalog, inputs(&plan.param_types)).map(Arc::new),
            ..plan
        })
    }

    /// Everything that has no key plan is the row engine's. `refused` is why there is none: it is said when that waits there, too.
    pub fn rows(
        &self,
        sql: &str,
        catalog: &Arc<CatalogSnapshot>,
        said: Said<'_>,
        refused: Option<SqlError>,
    ) -> SqlResult<StatementPlan> {
        if let Some(error) = refused.as_ref().filter(|error| !may_be_unknown(error)) {
            return Err(error.clone());
        }
        let plan = RowPlan::new(sql, catalog, said.declared, said.facts).map_err(|error| match refused {
            // Key plans know no system tables.
            Some(refused)
                if error.sqlstate == SqlState::FEATURE_NOT_SUPPORTED
                    && refused.sqlstate != SqlState::UNDEFINED_TABLE =>
            {
                refused
            }
            _ => error,
        })?;
        let large = plan.makes_rows || said.columns_first;
        let calls = plan.calls;
        let plan = StatementPlan { large: Arc::new(large.into()), ..StatementPlan::rows(plan, catalog) };
        // What functions read and write is not known yet.
        if !calls {
            check_materialized(&plan, catalog)?;
        }
        Ok(plan)
    }
}

/// The short read for a plan of the row engine, if the statement has one with the same result types.
fn short_read(
    statement: &Statement,
    plan: &StatementPlan,
    catalog: &CatalogSnapshot,
    inputs: StatementInputs,
) -> Option<ShortRead> {
    let (Statement::Query(query), PlanKind::Rows(rows)) = (statement, &plan.kind) else { return None };
    if rows.calls || rows.volatile || rows.has_domain_parameters() || shows_names(plan) {
        return None;
    }
    let short = short::compile(query, catalog, inputs)?;
    let types = plan.fields.as_ref()?.iter().map(|field| &field.column_type.pg_type);
    (types.eq(&short.types) && is_permitted(&short.read, catalog)).then_some(short)
}

/// The user's privileges on the whole table cover a key plan. Columns, policies and refusals are left to the row engine.
fn is_permitted(plan: &KeyPlan, catalog: &CatalogSnapshot) -> bool {
    if catalog.is_superuser() {
        return true;
    }
    let table = &plan.target().table;
    let needed = match plan {
        KeyPlan::Read(_) if !plan.locks() => acl::SELECT,
        KeyPlan::Insert(insert) => {
            let may_draw = |sequence: &_| catalog.check_sequence(sequence, SequenceUse::Next(&[table.id])).is_ok();
            if !insert.draws.iter().flatten().all(|sequence| may_draw(sequence)) {
                return false;
            }
            acl::INSERT | if insert.returning.is_some() { acl::SELECT } else { 0 }
        }
        KeyPlan::Modify(ModifyPlan { assignments: None, .. }) => acl::SELECT | acl::DELETE,
        KeyPlan::Read(_) | KeyPlan::Modify(_) => acl::SELECT | acl::UPDATE,
    };
    catalog.has_whole(table, needed)
}

/// 42809 for changes of a materialized view.
fn check_materialized(plan: &StatementPlan, catalog: &CatalogSnapshot) -> SqlResult<()> {
    let tables = plan.tables.iter().filter_map(|(id, mode)| Some((catalog.by_id(*id)?, *mode)));
    for (table, mode) in tables {
        match table.family.materialized {
            Some(_) if mode >= Mode::RowExclusive => table.check_changeable()?,
            Some(_) if mode == Mode::RowShare || (plan.locks_rows() && plan.tables.len() == 1) => {
                let message = format!("cannot lock rows in materialized view \"{}\"", table.name);
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            _ => {}
        }
    }
    Ok(())
}

/// It changes rows of a table that has triggers or rules, or one that foreign keys lead to has some: those are the row engine's.
fn fires(plan: &StatementPlan, catalog: &CatalogSnapshot) -> bool {
    let inserts = match &plan.kind {
        PlanKind::Key(plan) => matches!(**plan, KeyPlan::Insert(_)),
        _ => false,
    };
    let computes = |id: u32| {
        catalog.has_rules(id) || if inserts { catalog.computes_rows(id) } else { catalog.computes_changes(id) }
    };
    plan.writes && plan.tables.iter().any(|(id, mode)| *mode >= Mode::RowExclusive && computes(*id))
}

/// Checks the query of a cursor. 0A000 for one that changes rows, and for rows that are locked and kept.
fn check_cursor(cursor: &pg::Declare, query: &StatementPlan) -> SqlResult<()> {
    let refused = |message: &str| SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message);
    if query.changes_rows() {
        return Err(refused("DECLARE CURSOR must not contain data-modifying statements in WITH"));
    }
    if query.locks_rows() && cursor.hold {
        return Err(refused("DECLARE CURSOR WITH HOLD ... FOR UPDATE is not supported")
            .with_detail("Holdable cursors must be READ ONLY."));
    }
    if query.locks_rows() && cursor.scroll == Some(true) {
        return Err(refused("DECLARE SCROLL CURSOR ... FOR UPDATE is not supported")
            .with_detail("Scrollable cursors must be READ ONLY."));
    }
    Ok(())
}

fn may_have_key_plan(sql: &str) -> bool {
    let word = crate::statement::split::skip_blank(sql).as_bytes();
    let is = |name: &[u8]| word.get(..name.len()).is_some_and(|head| head.eq_ignore_ascii_case(name));
    is(b"select") || is(b"insert") || is(b"update") || is(b"delete")
}

/// The columns of commands that give rows.
fn command_fields(statement: &Statement) -> Option<Arc<[Field]>> {
    match statement {
        Statement::ShowVariable { variable } => {
            let name = show_name(variable);
            if name == "all" {
                return Some(Arc::new(["name", "setting"].map(|name| Field::computed(name, PgType::Text))));
            }
            Some(Arc::new([Field::computed(settings::written(&name), PgType::Text)]))
        }
        _ => None,
    }
}

/// The setting SHOW asks for.
pub fn show_name(variable: &[ast::Ident]) -> String {
    let words: Vec<String> = variable.iter().map(|ident| ident.value.to_lowercase()).collect();
    match words.join(" ").as_str() {
        "transaction isolation level" => "transaction_isolation".to_owned(),
        "time zone" => "timezone".to_owned(),
        _ => words.join("."),
    }
}

/// The error may say what DataFusion does not know, not what is wrong: it lacks something, does not read or type the statement, or fails.
fn may_be_unknown(error: &SqlError) -> bool {
    let state = error.sqlstate.0;
    // Of a value that does not fit only the row engine says where it stands.
    ["0A", "22", "42", "XX"].iter().any(|class| state.starts_with(class))
}

/// 0A000 for a statement nobody runs.
pub fn unsupported(statement: &Statement) -> SqlError {
    SqlError::unsupported(crate::statement::parse::shown(statement))
}

/// True when the result has a column of `regclass` or its kin. Only the row engine knows the names of objects.
fn shows_names(plan: &StatementPlan) -> bool {
    plan.fields.iter().flat_map(|fields| fields.iter()).any(|field| field.column_type.pg_type.is_named())
}
