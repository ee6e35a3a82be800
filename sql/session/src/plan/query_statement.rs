//! A client's statement that the executor runs: a query, a write, CALL or DO.

use std::sync::Arc;

use analyzer::{Analyzer, Lookups, Parameters, PastInput, StoredRows};
use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult},
    table_locks::Mode,
    types::{ColumnType, Datum, PgType, values},
    user_types,
};
use executor::plan_cache::{CachedQuery, ValidCatalog};
use pg::{Kind, Value, WriteKind};

use super::PlanOptions;
use crate::field::Field;

/// A client's statement after analysis, ready to be planned and run by the executor.
#[derive(Debug, Default)]
pub struct QueryStatement {
    /// The queries to run, in order: the statement itself, or its rewriting by rules (manual, 41.4).
    pub queries: Vec<Arc<CachedQuery>>,
    /// The index in `queries` of the query whose rows and count the client gets; `None` if rules removed that query.
    pub main: Option<usize>,
    /// The command tag of CALL and DO.
    pub tag: Option<&'static str>,
    /// The kind of write in the client's statement, before rules are applied.
    pub write_kind: Option<WriteKind>,
    /// The error that `COPY (statement) TO` must raise, if rewrite rules make the statement unsuitable for COPY.
    pub no_copy: Option<SqlError>,
    /// The types of the parameters.
    pub parameter_types: Vec<PgType>,
    /// Whether some parameter's type involves a domain, whose constraints must be checked.
    pub has_domain_parameters: bool,
    /// The table locks of all queries, except those that are only known after planning.
    pub locks: Vec<(u32, Mode)>,
    /// The warnings that the analysis has raised. Their positions are byte offsets in the statement's text.
    pub notices: Vec<pg::Error>,
    /// The rows that the statement reads in place of its query.
    pub stored_rows: Option<Arc<StoredRows>>,
    /// What the analysis has looked up in the catalog.
    pub(super) catalog_lookups: Lookups,
    last_validated_catalog: ValidCatalog,
}

fn not_a_query_error() -> SqlError {
    SqlError::unsupported("a statement other than one query, write, CALL or DO where a query is expected")
}

/// Parses a text with PostgreSQL's grammar. Fails with 42601, and with 0A000 unless it is exactly one statement.
fn parse_single_statement(sql: &str) -> SqlResult<pg::ParsedStatement> {
    let mut statements = pg::parse(sql).map_err(|error| SqlError::located(error, sql))?;
    statements.pop().filter(|_| statements.is_empty()).ok_or_else(not_a_query_error)
}

/// Returns the analyser's form of the parameter types that a client has specified. 0 asks it to infer a type.
pub fn declared_parameters(declared: &[PgType]) -> Parameters {
    let oid = |pg_type: &PgType| if *pg_type == PgType::Unknown { 0 } else { pg_type.oid() };
    Parameters { types: declared.iter().map(oid).collect(), is_open: true }
}

impl QueryStatement {
    /// Parses and analyses one statement. `declared` are the parameter types that the client has specified, from `$1`
    /// on.
    pub fn analyze(
        sql: &str,
        catalog: &Arc<CatalogSnapshot>,
        declared: &[PgType],
        session_snapshot: &pg::SessionSnapshot,
    ) -> SqlResult<Self> {
        Self::analyze_parsed(&parse_single_statement(sql)?, sql, catalog, declared, session_snapshot)
    }

    /// Like [`Self::analyze`], for a statement that has been parsed from `sql`.
    pub fn analyze_parsed(
        parsed: &pg::ParsedStatement,
        sql: &str,
        catalog: &Arc<CatalogSnapshot>,
        declared: &[PgType],
        session_snapshot: &pg::SessionSnapshot,
    ) -> SqlResult<Self> {
        let located = |error| SqlError::located(error, sql);
        let declared = declared_parameters(declared).types;
        let names: Arc<dyn pg::Catalog> = Arc::<CatalogSnapshot>::clone(catalog);

        let analysis = match parsed.kind() {
            Kind::Code => {
                let call = executor::routine::code_statement(parsed, &names, session_snapshot);
                let query = CachedQuery::new(call.map_err(located)?, sql.into(), catalog)?;
                return Ok(QueryStatement { tag: Some("DO"), ..Self::of_cursor(query) });
            }
            Kind::Rows => analyzer::analyze(parsed, &names, &declared, true, session_snapshot),
            _ => return Err(not_a_query_error()),
        };
        Self::of_analysis(analysis.map_err(located)?, parsed, sql, catalog)
    }

    /// Analyses a query or a write that gets `input` from the past.
    pub(super) fn over_past(
        parsed: &pg::ParsedStatement,
        input: &PastInput,
        catalog: &Arc<CatalogSnapshot>,
        PlanOptions { declared, session_snapshot }: PlanOptions<'_>,
    ) -> SqlResult<Self> {
        let sql = parsed.source().0;
        let names = catalog.shared();
        let mut analyzer = Analyzer::new(&names, session_snapshot).with_parameters(declared_parameters(declared));

        let query = analyzer.over_past(parsed.node(), input);
        let analysis =
            query.and_then(|query| analyzer.compile(query)).map_err(|error| SqlError::located(error, sql))?;
        let stored_rows = if let PastInput::Rows(rows) = input { Some(Arc::clone(rows)) } else { None };
        Ok(QueryStatement { stored_rows, ..Self::of_analysis(analysis, parsed, sql, catalog)? })
    }

    fn of_analysis(
        analysis: analyzer::Analysis,
        parsed: &pg::ParsedStatement,
        sql: &str,
        catalog: &Arc<CatalogSnapshot>,
    ) -> SqlResult<Self> {
        let analyzer::Analysis { statements, main, parameter_types: types, copy_error, notices, lookups } = analysis;
        let write_kind = parsed.write_kind();
        let no_copy = copy_error.map(SqlError::from);
        let tag = parsed.is_call().then_some("CALL");
        let mut analyzed =
            QueryStatement { main, tag, write_kind, no_copy, notices, catalog_lookups: lookups, ..Self::default() };
        // Rewrite rules may have turned the statement into several queries.
        for statement in statements {
            let query = CachedQuery::new(statement, sql.into(), catalog)?;
            analyzed.locks.extend(&query.locks);
            analyzed.queries.push(query);
        }

        analyzed.has_domain_parameters = types.iter().any(|oid| catalog.has_domain(*oid));
        let supported_types = types.into_iter().map(PgType::from_oid).collect::<Option<_>>();
        analyzed.parameter_types = supported_types
            .ok_or_else(|| SqlError::unsupported("a parameter of a pseudo-type or of the row type of a view"))?;
        Ok(analyzed)
    }

    /// Wraps the query of a cursor that a function has opened.
    pub fn of_cursor(query: Arc<CachedQuery>) -> Self {
        QueryStatement { queries: vec![query], main: Some(0), ..Self::default() }
    }

    /// Returns the query that produces the client's result rows and row count; `None` if rules have removed it.
    pub fn main_query(&self) -> Option<&Arc<CachedQuery>> {
        self.queries.get(self.main?)
    }

    /// Returns whether the statement computes its rows as the client fetches them, rather than running to completion
    /// first.
    pub fn is_streamed(&self) -> bool {
        self.tag.is_none() && self.write_kind.is_none() && matches!(&self.queries[..], [query] if !query.writes)
    }

    /// Converts the bound parameter values from `Datum` to the executor's `Value` type.
    pub fn parameters(&self, params: &[Datum]) -> SqlResult<Vec<Value>> {
        Self::values_of(params, &self.parameter_types)
    }

    /// Like [`Self::parameters`], for parameters of these `types`.
    pub fn values_of(params: &[Datum], types: &[PgType]) -> SqlResult<Vec<Value>> {
        params.iter().zip(types).map(|(datum, to)| values::value(datum, to.plain())).collect()
    }

    /// Whether an analysis against `catalog` would give the same statement.
    pub fn is_valid(&self, catalog: &Arc<CatalogSnapshot>) -> bool {
        let is_same_catalog = self.queries.first().is_some_and(|first| Arc::ptr_eq(first.catalog(), catalog));
        if is_same_catalog {
            return true;
        }

        // The full check is costly, so `last_validated_catalog` remembers the catalog for which it has passed.
        self.last_validated_catalog.check(catalog, || {
            !self.queries.is_empty()
                && self.queries.iter().all(|query| query.is_valid(catalog))
                && self.catalog_lookups.is_valid(&**catalog)
        })
    }

    /// Returns whether substituting `values` for this statement's parameters gives the statement `other`; see
    /// [`pg::Statement::is_instance`].
    pub(super) fn equals_after_binding_params(&self, values: &[Value], other: &QueryStatement) -> bool {
        let ([query], [other_query]) = (&self.queries[..], &other.queries[..]) else { return false };
        query.statement().is_instance(values, other_query.statement())
    }

    /// Returns the result columns for RowDescription; `None` if the statement returns no rows.
    pub(super) fn result_fields(&self) -> SqlResult<Option<Arc<[Field]>>> {
        let has_result = |query: &&Arc<CachedQuery>| match &query.statement().query().write {
            Some(write) => write.returning.is_some(),
            None => self.tag.is_none() || query.column_types.iter().any(|oid| *oid != pg::oid::VOID),
        };
        self.main_query().filter(has_result).map(|query| result_fields_of(query)).transpose()
    }

    /// Returns the position and the columns of the SELECT among the actions of the statement's rules, whose rows the
    /// simple query protocol sends. Fails with 0A000 if the statement would return several results.
    pub fn select_action(&self) -> SqlResult<Option<(usize, Arc<[Field]>)>> {
        if self.write_kind.is_none() {
            return Ok(None);
        }

        let others = (0..self.queries.len()).filter(|at| Some(*at) != self.main);
        let mut selects = others.filter(|at| self.queries[*at].statement().is_select_action());
        let Some(at) = selects.next() else { return Ok(None) };
        if selects.next().is_some() || self.result_fields()?.is_some() {
            return Err(SqlError::unsupported("a statement whose rules make it return several results"));
        }
        Ok(Some((at, result_fields_of(&self.queries[at])?)))
    }
}

fn result_fields_of(query: &CachedQuery) -> SqlResult<Arc<[Field]>> {
    query.statement().columns().into_iter().map(|column| describe_result_column(column, query.catalog())).collect()
}

/// Describes a result column of the analyser for the client, with the table column that it comes from, if any.
fn describe_result_column(column: pg::Column, catalog: &CatalogSnapshot) -> SqlResult<Field> {
    // Report the row type of a view, or of a table if no column has that type, to the client as `record`. Likewise a
    // composite type that contains a view's row type.
    let is_known = catalog.object_with(column.oid).is_none() || user_types::row(column.oid).is_some();
    let record =
        || PgType::from_oid(if pg::types::is_array(column.oid) { pg::oid::RECORD_ARRAY } else { pg::oid::RECORD });
    let pg_type = PgType::from_oid(column.oid).filter(|_| is_known).or_else(record).ok_or_else(not_a_query_error)?;

    let origin = column.origin.and_then(|(oid, at)| {
        let table = catalog.by_id(oid)?;
        Some((table.id, i16::try_from(table.visible().nth(at)?.1.id).ok()?))
    });
    let (table_oid, column_id) = origin.unwrap_or_default();

    Ok(Field {
        table_oid,
        column_id,
        ..Field::computed(column.name, ColumnType { pg_type, type_mod: column.type_mod })
    })
}
