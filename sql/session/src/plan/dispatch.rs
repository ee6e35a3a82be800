//! Decides how a parsed statement runs: as direct key accesses (a key plan), in the executor, or as a command.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use catalog::{
    CatalogSnapshot,
    access::SequenceUse,
    error::{SqlError, SqlResult, SqlState, sql_bail},
    role::acl,
    table_locks::Mode,
    types::{PgType, values},
};
use copy_format::CopyStatement;
use pg::{
    ast::Node,
    authority::{Authority, RelationUse},
};
use scalar::StatementInputs;
use sqlparser::ast::Statement;
use syntax::{AsOfTime, Command, as_of_scope, parse_one};

use super::{PlanKind, PlanOptions, QueryStatement, StatementPlan, cache::StatementCache};
use crate::{
    field::Field,
    keyplan::{KeyPlan, ModifyPlan, compile},
};

/// Chooses how statements run, and caches their plans for all sessions of a gateway.
#[derive(Default)]
pub struct StatementPlanner {
    pub(super) cache: StatementCache,
    planning_count: AtomicU64,
}

impl StatementPlanner {
    /// Returns how many times a statement was compiled or planned. Running a cached plan does not count.
    pub fn runs(&self) -> u64 {
        self.planning_count.load(Ordering::Relaxed)
    }

    /// Adds one to [`Self::runs`].
    pub fn count_run(&self) {
        self.planning_count.fetch_add(1, Ordering::Relaxed);
    }

    /// Compiles a statement to a key plan (direct key accesses), if possible. The literals in `text` are already
    /// replaced by parameters, which have these `types`.
    pub(super) fn compile_parameterized_key_plan(
        &self,
        text: &str,
        types: &[PgType],
        catalog: &CatalogSnapshot,
    ) -> Option<StatementPlan> {
        // Parsing fails if a parameter has replaced a literal that the grammar requires.
        let Ok(Command::Sql(statement, parsed)) = parse_one(text) else { return None };
        let plan = self.try_compile_key_plan(&statement, &parsed, catalog, StatementInputs::new(types, None))?;
        (plan.param_types.len() == types.len()).then_some(plan)
    }

    /// Plans a parsed statement.
    pub fn plan(
        &self,
        sql: &str,
        command: &Command,
        catalog: &Arc<CatalogSnapshot>,
        options: PlanOptions<'_>,
    ) -> SqlResult<StatementPlan> {
        match command {
            Command::Empty => Ok(StatementPlan::from_kind(PlanKind::Empty)),
            Command::Copy(parsed) => Ok(StatementPlan::from_kind(PlanKind::Copy(Arc::new(CopyStatement::of(parsed)?)))),
            Command::Utility(_) => Err(SqlError::unsupported("DDL within EXPLAIN, PREPARE or a query")),
            Command::Define(tag) => Ok(StatementPlan::from_kind(PlanKind::Define(tag))),
            Command::CreateAs(create) => {
                // Positions in the inner query's errors must refer to the whole statement. The query is planned here
                // only for the types of its parameters.
                let shift_position = |error: SqlError| error.shifted(create.query_at as u32);
                let command = parse_one(&create.query).map_err(shift_position)?;
                let query = self.plan(&create.query, &command, catalog, options).map_err(shift_position)?;
                let plan = StatementPlan::from_kind(PlanKind::CreateAs(Arc::clone(create)));
                Ok(StatementPlan { param_types: query.param_types, as_of: query.as_of, ..plan })
            }
            Command::Fetch(fetch) => Ok(StatementPlan::from_kind(PlanKind::Fetch(Arc::clone(fetch)))),
            Command::Declare(declare) => {
                let cursor = &declare.cursor;
                let query = self.plan(&cursor.query, &declare.query, catalog, options);
                let query = query.map_err(|error| error.shifted(cursor.query_at as u32))?;
                check_cursor_query(cursor, &query)?;

                // DECLARE has the parameters of its query.
                let plan = StatementPlan::from_kind(PlanKind::Declare(Arc::clone(declare)));
                Ok(StatementPlan { param_types: query.param_types, as_of: query.as_of, ..plan })
            }
            Command::Explain(explain) => {
                let mut plan = StatementPlan::from_kind(PlanKind::Explain(Arc::clone(explain)));
                let inner = &explain.inner;
                if !explain.is_generic && pg::first_parameter(&inner.sql).is_some() {
                    let query = self.plan(&inner.sql, &inner.command, catalog, options);
                    let query = query.map_err(|error| error.shifted(inner.at))?;
                    plan.param_types = query.param_types;
                    plan.as_of = query.as_of;
                }

                let fields: Arc<[Field]> = Arc::new([Field::computed("QUERY PLAN", explain.result_type())]);
                Ok(StatementPlan { fields: Some(fields), ..plan })
            }
            Command::Prepare(prepare) => Ok(StatementPlan::from_kind(PlanKind::Prepare(Arc::clone(prepare)))),
            Command::Control(statement) => Ok(StatementPlan::from_kind(PlanKind::Control(Arc::clone(statement)))),
            Command::Execute(execute) => Ok(StatementPlan::from_kind(PlanKind::Execute(Arc::clone(execute)))),
            Command::AsOf(time, command, text) => {
                // `catalog` is the present one. What reads the past is analysed when that has been loaded.
                let kind = match &**command {
                    Command::Sql(_, parsed) | Command::Rows(Some(parsed)) => match parsed.node() {
                        Node::InsertStmt(_) => PlanKind::InsertAsOf(Arc::clone(parsed)),
                        _ => PlanKind::Query(Arc::default()),
                    },
                    Command::CreateAs(create) => PlanKind::CreateAs(Arc::clone(create)),
                    other => self.plan(text, other, catalog, options)?.kind,
                };
                Ok(StatementPlan { as_of: Some(Arc::clone(time)), ..StatementPlan::from_kind(kind) })
            }
            Command::OverPast(parsed, input) => {
                // `flaredb.read_from` must not move the present behind the past that it is compared with.
                let plan = plan_for_executor(QueryStatement::over_past(parsed, input, catalog, options)?, catalog)?;
                Ok(StatementPlan { volatile: true, ..plan })
            }
            Command::Rows(Some(parsed)) if let Some(clause) = parsed.past_clauses().first() => {
                Ok(plan_before_past_tables(parsed, AsOfTime::of(clause, parsed)?))
            }
            Command::Rows(Some(parsed)) => self.analyze_parsed(sql, parsed, catalog, options),
            Command::Rows(None) => self.analyze(sql, catalog, options),
            Command::Sql(statement, parsed) => {
                // A simple statement may run as direct key accesses. Otherwise it goes to the analyser and the
                // executor.
                let settings = values::input_settings(options.session_snapshot);
                let inputs = StatementInputs::new(options.declared, Some(settings));
                match self.try_compile_key_plan(statement, parsed, catalog, inputs) {
                    Some(plan) => Ok(plan),
                    None => self.analyze_parsed(sql, parsed, catalog, options),
                }
            }
        }
    }

    /// Compiles a candidate to a key plan. Returns `None` if it needs the executor, and also if it is wrong or
    /// forbidden, because the analyser reports every error.
    fn try_compile_key_plan(
        &self,
        statement: &Statement,
        parsed: &pg::ParsedStatement,
        catalog: &CatalogSnapshot,
        inputs: StatementInputs,
    ) -> Option<StatementPlan> {
        self.count_run();
        let compiled = compile::compile(parsed, statement, catalog, inputs).ok()?;
        if !has_key_plan_privileges(&compiled.plan, catalog) {
            return None;
        }

        let plan = StatementPlan::from_key_plan(compiled.plan, compiled.params, catalog);
        let needs_analyser = has_triggers_or_rules(&plan, catalog)
            || returns_oid_alias(&plan)
            || has_virtual_columns(&plan)
            || check_no_matview_write(&plan, catalog).is_err();
        (!needs_analyser).then_some(plan)
    }

    /// Like [`Self::analyze`], but uses the tree `parsed` if its locations refer to `sql`.
    fn analyze_parsed(
        &self,
        sql: &str,
        parsed: &pg::ParsedStatement,
        catalog: &Arc<CatalogSnapshot>,
        options: PlanOptions<'_>,
    ) -> SqlResult<StatementPlan> {
        if !parsed.is_parsed_from(sql) {
            return self.analyze(sql, catalog, options);
        }

        let statement =
            QueryStatement::analyze_parsed(parsed, sql, catalog, options.declared, options.session_snapshot);
        plan_for_executor(statement?, catalog)
    }

    /// Analyses a statement for the executor.
    pub fn analyze(
        &self,
        sql: &str,
        catalog: &Arc<CatalogSnapshot>,
        options: PlanOptions<'_>,
    ) -> SqlResult<StatementPlan> {
        plan_for_executor(QueryStatement::analyze(sql, catalog, options.declared, options.session_snapshot)?, catalog)
    }
}

/// Returns the plan of a statement whose tables of the past are not loaded yet. It has no query, and no result column.
fn plan_before_past_tables(statement: &pg::ParsedStatement, first_time: AsOfTime) -> StatementPlan {
    StatementPlan {
        as_of: Some(Arc::new(first_time)),
        writes: as_of_scope::changes_or_locks_rows(statement),
        fields: as_of_scope::returns_rows(statement).then(Arc::default),
        ..StatementPlan::from_kind(PlanKind::Query(Arc::default()))
    }
}

fn plan_for_executor(statement: QueryStatement, catalog: &CatalogSnapshot) -> SqlResult<StatementPlan> {
    let plan = StatementPlan::query(statement, catalog)?;
    if let Err(error) = check_no_matview_write(&plan, catalog) {
        // As in PostgreSQL, a missing privilege is reported first.
        plan.check_privileges()?;
        return Err(error);
    }
    Ok(plan)
}

/// Returns whether the user may run this key plan, by the checks that the analyser makes. A key plan asks for whole
/// rows and applies no policy, so the executor may still run a statement that is refused here.
fn has_key_plan_privileges(plan: &KeyPlan, catalog: &CatalogSnapshot) -> bool {
    let table = &plan.target().table;
    let required = match plan {
        KeyPlan::Read(_) if !plan.locks() => acl::SELECT,
        KeyPlan::Insert(insert) if insert.returning.is_some() => acl::INSERT | acl::SELECT,
        KeyPlan::Insert(_) => acl::INSERT,
        KeyPlan::Modify(ModifyPlan { assignments: None, .. }) => acl::SELECT | acl::DELETE,
        KeyPlan::Read(_) | KeyPlan::Modify(_) => acl::SELECT | acl::UPDATE,
    };

    if let KeyPlan::Insert(insert) = plan {
        // The INSERT also needs the right to call `nextval` on each sequence that it uses.
        let may_draw = |sequence: &_| catalog.check_sequence(sequence, SequenceUse::Next(&[table.id])).is_ok();
        if !insert.draws.iter().flatten().all(|sequence| may_draw(sequence)) {
            return false;
        }
    }

    let relation = table.id;
    // In a set of column numbers, 0 stands for the whole row.
    let whole_row = BTreeSet::from([0]);
    let relation_use = RelationUse {
        relation,
        name: &table.name,
        through: None,
        required,
        selected: &whole_row,
        inserted: &whole_row,
        updated: &whole_row,
    };

    let authority: &dyn Authority = catalog;
    authority.check_schema_of(relation).is_ok()
        && authority.check_relation(&relation_use).is_ok()
        && matches!(authority.policies(relation, None), Ok(None))
}

/// Fails with 42809 for changes of a materialized view.
fn check_no_matview_write(plan: &StatementPlan, catalog: &CatalogSnapshot) -> SqlResult<()> {
    let tables = plan.tables.iter().filter_map(|(id, mode)| Some((catalog.by_id(*id)?, *mode)));
    for (table, mode) in tables {
        // A write takes ROW EXCLUSIVE or more on its table, and SELECT … FOR UPDATE takes ROW SHARE.
        match table.family.materialized {
            Some(_) if mode >= Mode::RowExclusive => table.check_changeable()?,
            Some(_) if mode == Mode::RowShare => {
                sql_bail!(WRONG_OBJECT_TYPE, "cannot lock rows in materialized view \"{}\"", table.name);
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns whether the plan writes a table with triggers or rules, directly or through foreign keys. That needs the
/// executor.
fn has_triggers_or_rules(plan: &StatementPlan, catalog: &CatalogSnapshot) -> bool {
    let inserts = match &plan.kind {
        PlanKind::Key(plan) => matches!(**plan, KeyPlan::Insert(_)),
        _ => false,
    };
    let needs_executor = |id: u32| {
        catalog.has_rules(id) || if inserts { catalog.computes_rows(id) } else { catalog.computes_changes(id) }
    };
    plan.writes && plan.tables.iter().any(|(id, mode)| *mode >= Mode::RowExclusive && needs_executor(*id))
}

/// Checks the query of a cursor. Fails with 0A000 if it changes rows, or locks rows in a WITH HOLD or SCROLL cursor.
fn check_cursor_query(cursor: &pg::DeclareCursor, query: &StatementPlan) -> SqlResult<()> {
    let unsupported = |message: &str| SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message);

    if query.as_of.is_some() && query.writes {
        return Err(SqlError::unsupported("AS OF SYSTEM TIME in a cursor that changes or locks rows"));
    }
    if query.changes_rows() {
        return Err(unsupported("DECLARE CURSOR must not contain data-modifying statements in WITH"));
    }
    if query.locks_rows() && cursor.hold {
        return Err(unsupported("DECLARE CURSOR WITH HOLD ... FOR UPDATE is not supported")
            .with_detail("Holdable cursors must be READ ONLY."));
    }
    if query.locks_rows() && cursor.scroll == Some(true) {
        return Err(unsupported("DECLARE SCROLL CURSOR ... FOR UPDATE is not supported")
            .with_detail("Scrollable cursors must be READ ONLY."));
    }
    Ok(())
}

/// Returns whether a result column is a `regclass` or another OID alias type, whose names only the executor resolves.
fn returns_oid_alias(plan: &StatementPlan) -> bool {
    plan.fields.iter().flat_map(|fields| fields.iter()).any(|field| field.column_type.pg_type.is_named())
}

/// Returns whether the table of a key plan has virtual generated columns, which only the executor computes.
fn has_virtual_columns(plan: &StatementPlan) -> bool {
    matches!(&plan.kind, PlanKind::Key(plan) if plan.target().table.has_virtual_columns())
}
