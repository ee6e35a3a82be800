//! A client's statement that the executor runs: a query, a write, CALL or DO.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, analyzer_catalog,
    error::{SqlError, SqlResult},
    name::quoted,
    oids,
    table_locks::Mode,
    types::{ColumnType, Datum, PgType, values},
    user_types,
};
use executor::plan_cache::{CachedQuery, ValidCatalog};
use pg::{AnalyzerCatalog, Kind, Statement, Value, WriteKind};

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
    /// The statement's text plus the names of its parameter types, and the part of the catalog that was loaded for the
    /// names in that text. The statement was analysed against that part.
    pub(super) text_and_catalog: (String, Arc<AnalyzerCatalog>),
    valid_for: ValidCatalog,
}

fn not_a_query_error() -> SqlError {
    SqlError::unsupported("a statement other than one query, write, CALL or DO where a query is expected")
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
        let statements = pg::parse(sql).map_err(|error| SqlError::located(error, sql))?;
        let [parsed] = &statements[..] else { return Err(not_a_query_error()) };
        Self::analyze_parsed(parsed, sql, catalog, declared, session_snapshot)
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
        // Also load the types of the declared parameters into the analyser's catalog, since the text need not name
        // them.
        let types = declared.iter().filter_map(|pg_type| catalog.object(pg::oids::object_of(pg_type.oid())?));
        let naming = types.fold(sql.to_owned(), |text, object| text + "\n" + &quoted(&object.name));
        let tables = declared.iter().filter_map(|pg_type| catalog.by_id(pg::oids::table_of_type(pg_type.oid())?));
        let naming = tables.fold(naming, |text, object| text + "\n" + &quoted(&object.name));
        let names = analyzer_catalog::of(&naming, catalog)?;
        let declared =
            Vec::from_iter(declared.iter().map(|pg_type| if *pg_type == PgType::Unknown { 0 } else { pg_type.oid() }));
        let mut analyzed = QueryStatement {
            text_and_catalog: (naming, Arc::clone(&names)),
            write_kind: parsed.write_kind(),
            ..Self::default()
        };
        let mut types = Vec::new();
        let statements = match parsed.kind() {
            // The body of DO is compiled as an anonymous function that is private to this statement.
            Kind::Code => {
                let mut names = Arc::unwrap_or_clone(names);
                let call = pg::parse(&names.add_code(parsed, session_snapshot).map_err(located)?)?
                    .pop()
                    .ok_or_else(not_a_query_error)?;
                analyzed.tag = Some("DO");
                vec![(Statement::new(&call, Arc::new(names), &[], false, session_snapshot)?, true)]
            }
            Kind::Rows => {
                match Statement::by_rules(parsed, Arc::clone(&names), &declared, true, session_snapshot)
                    .map_err(located)?
                {
                    Some((products, original_types, no_copy)) => {
                        (types, analyzed.no_copy) = (original_types, no_copy.map(SqlError::from));
                        products
                    }
                    None => {
                        analyzed.tag = parsed.is_call().then_some("CALL");
                        let statement = Statement::with_needed_types(parsed, names, &declared, true, session_snapshot);
                        vec![(statement.map_err(located)?, true)]
                    }
                }
            }
            _ => return Err(not_a_query_error()),
        };
        for (statement, is_main) in statements {
            if statement.parameters().len() > types.len() || types.contains(&0) {
                types = statement.parameters().to_vec();
            }
            analyzed.main = is_main.then_some(analyzed.queries.len()).or(analyzed.main);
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
        params.iter().zip(&self.parameter_types).map(|(datum, to)| values::value(datum, to.plain())).collect()
    }

    /// Whether an analysis against `catalog` would give the same statement.
    pub fn is_valid(&self, catalog: &Arc<CatalogSnapshot>) -> bool {
        let (text, names) = &self.text_and_catalog;
        self.queries.first().is_some_and(|first| Arc::ptr_eq(first.catalog(), catalog))
            || self.valid_for.check(catalog, || {
                !self.queries.is_empty()
                    && self.queries.iter().all(|query| query.is_valid(catalog))
                    && analyzer_catalog::of(text, catalog).is_ok_and(|now| Arc::ptr_eq(&now, names))
            })
    }

    /// Returns whether substituting `values` for this statement's parameters gives the statement `other`; see
    /// [`Statement::is_instance`].
    pub(super) fn is_instance(&self, values: &[Value], other: &QueryStatement) -> bool {
        let ([query], [other_query]) = (&self.queries[..], &other.queries[..]) else { return false };
        Arc::ptr_eq(&self.text_and_catalog.1, &other.text_and_catalog.1)
            && query.statement().is_instance(values, other_query.statement())
    }

    /// Returns the result columns for RowDescription; `None` if the statement returns no rows.
    pub(super) fn fields(&self) -> SqlResult<Option<Arc<[Field]>>> {
        let has_result = |query: &&Arc<CachedQuery>| match &query.statement().query().write {
            Some(write) => write.returning.is_some(),
            None => self.tag.is_none() || query.column_types.iter().any(|oid| *oid != pg::oid::VOID),
        };
        self.main_query().filter(has_result).map(|query| fields_of(query)).transpose()
    }

    /// Returns the position and the columns of the SELECT among the actions of the statement's rules, whose rows the
    /// simple query protocol sends. Fails with 0A000 if the statement would return several results.
    pub fn select_action(&self) -> SqlResult<Option<(usize, Arc<[Field]>)>> {
        let mut selects = (0..self.queries.len()).filter(|at| self.queries[*at].statement().is_select_action());
        let Some(at) = self.write_kind.and_then(|_| selects.next()) else { return Ok(None) };
        if selects.next().is_some() || self.fields()?.is_some() {
            return Err(SqlError::unsupported("a statement whose rules make it return several results"));
        }
        Ok(Some((at, fields_of(&self.queries[at])?)))
    }
}

fn fields_of(query: &CachedQuery) -> SqlResult<Arc<[Field]>> {
    query.statement().columns().into_iter().map(|column| field(column, query.catalog())).collect()
}

fn field(column: pg::Column, catalog: &CatalogSnapshot) -> SqlResult<Field> {
    // Report the row type of a view, or of a table if no column has that type, to the client as `record`. Likewise a
    // composite type that contains a view's row type.
    let is_known = pg::oids::object_of(column.oid).is_none() || user_types::row(column.oid).is_some();
    let record =
        || PgType::from_oid(if pg::types::is_array(column.oid) { pg::oid::RECORD_ARRAY } else { pg::oid::RECORD });
    let pg_type = PgType::from_oid(column.oid).filter(|_| is_known).or_else(record).ok_or_else(not_a_query_error)?;
    let origin = column.origin.and_then(|(oid, at)| {
        let table = catalog.by_id(pg::oids::id_of(oid)?)?;
        Some((oids::of(table.id), i16::try_from(table.visible().nth(at)?.1.id).ok()?))
    });
    let (table_oid, column_id) = origin.unwrap_or_default();
    Ok(Field {
        table_oid,
        column_id,
        ..Field::computed(column.name, ColumnType { pg_type, type_mod: column.type_mod })
    })
}
