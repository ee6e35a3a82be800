//! The objects whose stored statements are generated from the analyser's catalog, not kept as the user wrote them:
//! casts, statistics objects, operator classes and families, and text search configurations and dictionaries.

use rupg_analyze::Env;
use rupg_catalog::{Catalog, PG_CAST, PG_OPCLASS, PG_OPFAMILY, PG_STATISTIC_EXT, PG_TS_CONFIG, PG_TS_DICT};
use rupg_common::{Error, Result, SqlState};
use rupg_sql::nodes::Node;
use rupg_types::Value;

use super::text_search;
use crate::{
    Address, AnalyzerCatalog, ObjectKind, ParsedStatement, SessionSnapshot,
    ddl::access::Class,
    oids::{PG_CATALOG, object_of, oid_of_relation},
    parse::parsed::{name_of, qualified_name},
    runtime::Runtime,
};

/// The `pg_proc.oid` of `pg_get_statisticsobjdef`.
pub const STATISTICS_DEFINITION: u32 = 3415;
/// The `pg_proc.oid` of `pg_get_statisticsobjdef_columns`.
pub const STATISTICS_COLUMNS: u32 = 6174;
/// The `pg_proc.oid` of `pg_get_statisticsobjdef_expressions`.
pub const STATISTICS_EXPRESSIONS: u32 = 6173;
/// The `pg_proc.oid` of `pg_describe_object`.
const DESCRIBE_OBJECT: u32 = 3537;

/// What CREATE STATISTICS and ALTER STATISTICS have said of a statistics object.
#[derive(Clone, Debug)]
pub struct StatisticsDefinition {
    /// The names of the columns, in the table's order.
    pub columns: Vec<String>,
    /// The texts of the expressions.
    pub expressions: Vec<String>,
    /// The letters of `pg_statistic_ext.stxkind`.
    pub kinds: Vec<u8>,
    /// The statistics target; `None` for the default.
    pub target: Option<i16>,
}

impl ObjectKind {
    /// Returns true for a text search configuration or dictionary.
    pub fn is_text_search(self) -> bool {
        matches!(self, ObjectKind::TextSearchConfiguration | ObjectKind::TextSearchDictionary)
    }

    /// Returns true if the stored statements of such an object are generated from the catalog after each change.
    pub fn has_generated_definition(self) -> bool {
        self.is_text_search() || self.is_class_or_family() || matches!(self, ObjectKind::Cast | ObjectKind::Statistics)
    }
}

/// Returns the kind, the schema's oid and the name of the statistics object or text search object with this id.
pub(crate) fn object_identity(catalog: &Catalog, id: u32) -> Option<(ObjectKind, u32, &str)> {
    let oid = oid_of_relation(id);
    (catalog.stat_ext(oid).map(|row| (ObjectKind::Statistics, row.namespace, row.name.as_str())))
        .or(catalog.ts_config(oid).map(|row| (ObjectKind::TextSearchConfiguration, row.namespace, row.name.as_str())))
        .or(catalog.ts_dictionary(oid).map(|row| (ObjectKind::TextSearchDictionary, row.namespace, row.name.as_str())))
}

impl AnalyzerCatalog {
    /// Runs a DDL statement that the rupg library cannot run as it is, and returns its notices. Returns `None` for any
    /// other statement.
    pub(crate) fn run_non_rupg_ddl(
        &mut self,
        parsed: &ParsedStatement,
        session_snapshot: &SessionSnapshot,
    ) -> Result<Option<Vec<Error>>> {
        if self.run_domain_constraint_statement(&parsed.node, session_snapshot)? {
            return Ok(Some(Vec::new()));
        }
        if self.run_rule_statement(&parsed.node, session_snapshot)? {
            return Ok(Some(Vec::new()));
        }
        if self.run_text_search_statement(&parsed.node, session_snapshot)?
            || self.comment_on_class_or_family(&parsed.node, session_snapshot)?
        {
            return Ok(Some(Vec::new()));
        }
        self.run_cast_statement(&parsed.node, session_snapshot)
    }

    /// Returns the oid of each user-defined object of these kinds, with a text that changes whenever the object does.
    pub(crate) fn generated_fingerprints(&self) -> Vec<(u32, String)> {
        let catalog = self.catalog();
        let is_own = |oid: u32| object_of(oid).is_some();
        let configuration = |row: &rupg_catalog::TsConfig| {
            (row.oid, format!("{row:?} {:?}", rupg_analyze::tsdict::mappings(Some(catalog), row.oid)))
        };
        (self.casts.iter().map(|row| (row.oid, format!("{row:?}"))))
            .chain(catalog.stat_exts().map(|row| (row.oid, format!("{row:?}"))))
            .chain(catalog.ts_configs().filter(|row| is_own(row.oid)).map(configuration))
            .chain(catalog.ts_dictionaries().filter(|row| is_own(row.oid)).map(|row| (row.oid, format!("{row:?}"))))
            .collect()
    }

    /// Generates the statements that create the object with this id, with qualified names and without its comment.
    pub(crate) fn generated_statements(&self, id: u32) -> Result<Vec<String>> {
        let missing_error = || Error::internal(format!("object {id} has gone"));
        let (object, oid) = (self.object(id).ok_or_else(missing_error)?, oid_of_relation(id));
        let name = qualified_name(&object.schema, &object.name);
        match object.kind {
            ObjectKind::Cast => self.cast_statement(id).map(|text| vec![text]).ok_or_else(missing_error),
            ObjectKind::OperatorClass | ObjectKind::OperatorFamily => {
                self.class_or_family_statements(id).ok_or_else(missing_error)
            }
            ObjectKind::Statistics => {
                let create = self.statistics_statement(oid)?.ok_or_else(missing_error)?;
                let target = self.catalog().stat_ext(oid).and_then(|row| row.target);
                let target = target.map(|target| format!("ALTER STATISTICS {name} SET STATISTICS {target}"));
                Ok(std::iter::once(create).chain(target).collect())
            }
            _ => text_search::create_statements(self.catalog(), oid, &name).ok_or_else(missing_error),
        }
    }

    /// Returns the definition of the statistics object with this id. Its expressions qualify the names that are not
    /// found in `schemas`.
    pub fn statistics_definition(&self, id: u32, schemas: &[String]) -> Result<StatisticsDefinition> {
        let missing_error = || Error::internal(format!("object {id} has gone"));
        let row = self.catalog().stat_ext(oid_of_relation(id)).ok_or_else(missing_error)?;
        let relation = self.catalog().relation(row.relation).ok_or_else(missing_error)?;
        let columns = row.keys.iter().filter_map(|number| relation.column(*number)).map(|column| column.name.clone());
        let expressions = match self.shown_statistics(STATISTICS_EXPRESSIONS, row.oid, schemas)? {
            Value::Array(all) => all.values.iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect(),
            _ => Vec::new(),
        };
        Ok(StatisticsDefinition {
            columns: columns.collect(),
            expressions,
            kinds: row.kinds.clone(),
            target: row.target,
        })
    }

    /// Returns a name for the copy of a statistics object on the table `table`, which is none of `taken_names`, and the
    /// part of its CREATE STATISTICS between the name and FROM.
    pub fn copy_of_statistics(&self, id: u32, table: &str, taken_names: &[String]) -> Result<(String, String)> {
        let missing_error = || Error::internal(format!("object {id} has gone"));
        let row = self.catalog().stat_ext(oid_of_relation(id)).ok_or_else(missing_error)?;
        let Value::Text(keys) = self.shown_statistics(STATISTICS_COLUMNS, row.oid, &[])? else {
            return Err(missing_error());
        };
        let StatisticsDefinition { mut columns, expressions, .. } = self.statistics_definition(id, &[])?;
        columns.extend(expressions.iter().map(|_| "expr".to_owned()));
        let columns = columns.join("_");
        let labels =
            (0..=taken_names.len()).map(|number| if number == 0 { "stat".to_owned() } else { format!("stat{number}") });
        let mut names = labels.map(|label| rupg_catalog::names::make_object_name(table, Some(&columns), Some(&label)));
        let kinds = [(b'd', "ndistinct"), (b'f', "dependencies"), (b'm', "mcv")];
        let kinds =
            Vec::from_iter(kinds.iter().filter(|(letter, _)| row.kinds.contains(letter)).map(|(_, kind)| *kind));
        let kinds = if kinds.is_empty() { String::new() } else { format!("({}) ", kinds.join(", ")) };
        Ok((names.find(|name| !taken_names.contains(name)).ok_or_else(missing_error)?, format!("{kinds}ON {keys}")))
    }

    /// Returns the words after COMMENT ON for one of these objects; `None` for any other address.
    pub(crate) fn generated_comment_target(&self, address: Address) -> Option<String> {
        let id = object_of(address.oid)?;
        let keyword = match address.class {
            PG_CAST => {
                return self.cast_type_names(id, &[]).map(|(source, target)| format!("CAST ({source} AS {target})"));
            }
            PG_OPCLASS | PG_OPFAMILY => return self.class_or_family_name(address.oid),
            PG_STATISTIC_EXT => "STATISTICS",
            PG_TS_CONFIG => "TEXT SEARCH CONFIGURATION",
            PG_TS_DICT => "TEXT SEARCH DICTIONARY",
            _ => return None,
        };
        self.object(id).map(|object| format!("{keyword} {}", qualified_name(&object.schema, &object.name)))
    }

    /// Describes one of these objects, or a text search template, like PostgreSQL's messages.
    pub(crate) fn describe_generated_object(&self, address: Address, schemas: &[String]) -> Option<String> {
        if address.class == PG_CAST {
            let (source, target) = self.cast_type_names(object_of(address.oid)?, schemas)?;
            return Some(format!("cast from {source} to {target}"));
        }
        let arguments = [Value::Oid(address.class), Value::Oid(address.oid), Value::Int4(0)];
        self.inquire(DESCRIBE_OBJECT, &arguments, schemas).ok()?.as_str().map(str::to_owned)
    }

    /// Resolves the name of one of these objects, except a cast. Returns `None` for any other class.
    pub(crate) fn find_generated_object(
        &self,
        class: Class,
        name: &Node,
        session_snapshot: &SessionSnapshot,
    ) -> Option<Result<u32>> {
        if let Some(class) = text_search::system_table_oid(class.object_type()) {
            return Some(self.find_text_search(class, Some(name), session_snapshot));
        }
        if let Some(found) = self.altered_class_or_family(class.object_type(), name, session_snapshot) {
            return Some(found.map(|object| object.oid));
        }
        let (Class::Statistics, Node::List(parts)) = (class, name) else { return None };
        let ((schema, name), runtime) = (name_of(parts), Runtime::for_analysis(session_snapshot, self));
        let path = match &schema {
            Some(schema) => Vec::from_iter(runtime.namespace(schema)),
            None => [vec![PG_CATALOG], Env::search_path(&runtime)].concat(),
        };
        let found = path.into_iter().find_map(|namespace| self.catalog().stat_ext_by_name(namespace, &name));
        Some(found.map(|row| row.oid).ok_or_else(|| {
            let name = schema.map_or_else(|| name.clone(), |schema| format!("{schema}.{name}"));
            Error::new(SqlState::UNDEFINED_OBJECT, format!("statistics object \"{name}\" does not exist"))
        }))
    }
}
