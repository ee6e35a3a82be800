//! Builds the analyser's catalog (`pg::AnalyzerCatalog`) from the tables, sequences and objects that a statement can
//! reference.
//!
//! The selection is transitive: a view or function also brings in everything that its definition references.

pub mod analyzer_cache;
mod invalidation;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use pg::{
    AnalyzerCatalog, NewColumn, ObjectKind, UniqueKey,
    definitions::{is_comment, without_body},
    lexemes::computes_sequence,
    oids::object_of,
};

use self::analyzer_cache::{CacheKey, CachedAnalyzerCatalog};
use crate::{
    CatalogSnapshot, ColumnDescriptor, Identity, Object, Table, TableDescriptor,
    cluster::{self, View},
    descriptor::{ExpressionIndex, IndexDescriptor, PRIMARY_INDEX, TEMPORARY},
    error::SqlResult,
    name::{INFORMATION_SCHEMA, PG_CATALOG, quoted},
    oids,
    sequence::Owner,
    snapshot::{directory::words, usage::tables_using},
    table_locks::Mode,
    types::ColumnType,
};

/// For an SQL word that looks up objects at run time, returns the kind of those objects: `Type` for `to_regtype`, for
/// example. A statement with such a word may need any object of that kind.
fn kind_implied_by(word: &str) -> Option<ObjectKind> {
    let of_type = word.strip_suffix("out").or(word.strip_suffix("in")).filter(|_| word.starts_with("reg"));
    match of_type.or(word.strip_prefix("to_")).unwrap_or(word) {
        "regtype" | "regclass" | "format_type" | "oidvectortypes" => Some(ObjectKind::Type),
        "regtypemod" | "pg_input_is_valid" | "pg_input_error_info" => Some(ObjectKind::Type),
        "regproc" | "regprocedure" => Some(ObjectKind::Function),
        // The system tables and columns whose `regproc` values can be functions of users.
        "pg_aggregate" | "pg_amproc" | "pg_operator" | "rngcanonical" | "rngsubdiff" => Some(ObjectKind::Function),
        "typsend" | "typoutput" | "typreceive" => Some(ObjectKind::Function),
        "regoper" | "regoperator" => Some(ObjectKind::Operator),
        "regnamespace" => Some(ObjectKind::Schema),
        "regcollation" => Some(ObjectKind::Collation),
        _ => None,
    }
}

/// The kinds of objects that text search functions look up at run time.
pub const TEXT_SEARCH: [ObjectKind; 2] = [ObjectKind::TextSearchConfiguration, ObjectKind::TextSearchDictionary];

/// Collects the parts of a catalog snapshot that a statement needs.
struct RequestedObjects<'a> {
    snapshot: &'a CatalogSnapshot,
    /// The catalog whose relations a `regclass` value can name. Usually it is `snapshot`.
    regclass_catalog: &'a CatalogSnapshot,
    tables: BTreeMap<u32, &'a Table>,
    /// The ids of the tables that the statement references directly. The SQL analyser needs their full definitions. For
    /// their partitions and children, it needs only the columns.
    direct_tables: BTreeSet<u32>,
    objects: BTreeMap<u32, &'a Object>,
    sequences: BTreeSet<u32>,
    /// The (schema, name) pairs in the statement that may refer to a system table which the SQL analyser (crate `pg`)
    /// does not already know.
    system_table_names: BTreeSet<(&'static str, String)>,
    /// The queue of SQL texts that have yet to be scanned for the names of catalog objects.
    pending_texts: Vec<String>,
    /// Whether the statement may modify rows. If so, the triggers and rules of its tables are needed too.
    may_write: bool,
    /// Whether the statement may refer to any relation without naming it, for example through `regclass`.
    may_use_any_relation: bool,
    /// Whether the statement may look up any collation through `regcollation`.
    names_collations: bool,
    /// Whether the SQL analyser also needs the tables' CHECK constraints and indexes that call functions. True for DDL.
    needs_constraints: bool,
    /// Whether the statement will be executed, and not only analysed. If so, the bodies of functions are needed too.
    will_execute: bool,
    /// If set, a PL/pgSQL EXECUTE is assumed to reference all tables, since its SQL is unknown until run time.
    expands_dynamic_sql: bool,
}

/// Builds the catalog in which the SQL analyser resolves the names of `sql`. It holds only the objects that the
/// statement may reference.
pub fn of(sql: &str, snapshot: &CatalogSnapshot) -> SqlResult<Arc<AnalyzerCatalog>> {
    let mut requested_objects = RequestedObjects::new(sql, snapshot);
    requested_objects.add_implicit_objects();
    requested_objects.add_dependencies();
    requested_objects.analyzer_catalog()
}

/// Returns the locks to take before dynamic SQL is analysed: one on each view and table that `sql` may reference.
pub fn table_locks(sql: &str, snapshot: &CatalogSnapshot) -> Vec<(u32, Mode)> {
    let mut requested = RequestedObjects { expands_dynamic_sql: false, ..RequestedObjects::new("", snapshot) };
    requested.add_named_in_text(sql);
    let mode = if requested.may_write { Mode::RowExclusive } else { Mode::AccessShare };
    let views = requested.objects.values().filter(|object| object.kind == ObjectKind::View);
    let tables = requested
        .direct_tables
        .iter()
        .filter(|id| !snapshot.upwards(**id).any(|table| snapshot.omits_partition(table.id)));
    views.map(|view| (view.id, Mode::AccessShare)).chain(tables.map(|id| (*id, mode))).collect()
}

/// Returns the SQL analyser's catalog for the SQL `texts` and for the bodies of the functions in `callers`. The
/// definitions come from `snapshot`, because `callers` may be from an older catalog version. A `regclass` value
/// can name the relations of `described`.
pub fn for_routines(
    callers: &AnalyzerCatalog,
    texts: &[String],
    snapshot: &CatalogSnapshot,
    described: &CatalogSnapshot,
) -> SqlResult<Arc<AnalyzerCatalog>> {
    let mut requested = RequestedObjects {
        pending_texts: texts.to_vec(),
        regclass_catalog: described,
        ..RequestedObjects::new("", snapshot)
    };
    callers.object_ids().into_iter().for_each(|id| requested.add_object_by_id(id));
    requested.add_implicit_objects();
    // Also add the tables of the catalog `callers`. A function argument, or a trigger's OLD and NEW, may have the row
    // type of such a table.
    callers
        .tables()
        .filter_map(|oid| snapshot.by_id(pg::oids::id_of(oid)?))
        .for_each(|table| requested.add_table(table));
    requested.add_dependencies();
    requested.analyzer_catalog()
}

/// Returns the names of the objects, other than tables, that the dynamic SQL text `dynamic` needs. The order is
/// deterministic.
///
/// The analyser's catalog holds only objects whose names occur in a statement's text. So the caller appends these names
/// to a statement to get the objects loaded.
pub fn needed_by(dynamic: &str, snapshot: &CatalogSnapshot) -> Vec<String> {
    let mut requested_objects = RequestedObjects::new(dynamic, snapshot);
    requested_objects.add_dependencies();
    let in_quotes = |name: &str| format!("\"{}\"", name.replace('"', "\"\""));
    let objects = requested_objects.objects.values().map(|object| match object.kind {
        ObjectKind::Trigger | ObjectKind::Rule => "\"insert\"".to_owned(),
        _ => in_quotes(&object.name),
    });
    let sequences = requested_objects
        .sequences
        .iter()
        .filter_map(|id| snapshot.sequence(*id))
        .filter(|sequence| sequence.owner.is_none());
    let system = requested_objects
        .system_table_names
        .iter()
        .filter(|(schema, name)| pg::relations::named(schema, name).is_some() || *schema == cluster::FLAREDB);
    let system = system.map(|(schema, name)| format!("{schema}.{}", in_quotes(name)));
    let regclass_cast = requested_objects.may_use_any_relation.then(|| "::regclass".to_owned());
    objects.chain(sequences.map(|sequence| in_quotes(&sequence.name))).chain(system).chain(regclass_cast).collect()
}

/// Returns an analyser catalog with the object `id` and everything that it references.
pub fn about(id: u32, snapshot: &CatalogSnapshot) -> SqlResult<Arc<AnalyzerCatalog>> {
    group(vec![id], snapshot).map(|group| Arc::clone(&group.kept.names))
}

/// Like [`about`] for a view, but also with the rules and triggers of the view and of the relations that it reads.
pub fn with_rules(view: u32, snapshot: &CatalogSnapshot) -> SqlResult<Arc<AnalyzerCatalog>> {
    let mut requested =
        RequestedObjects { may_write: true, needs_constraints: false, ..RequestedObjects::for_ddl("", snapshot) };
    requested.add_object_by_id(view);
    requested.add_dependencies();
    requested.analyzer_catalog()
}

impl CatalogSnapshot {
    /// Returns a rule's `ev_enabled`: `O` (origin), `R` (replica), `A` (always) or `D` (disabled).
    pub fn rule_state(&self, rule: &Object) -> &str {
        let table = rule.rule_of.and_then(|id| self.by_id(id));
        table
            .and_then(|table| table.annotation(crate::descriptor::annotation::AnnotationKind::RuleState, rule.id))
            .unwrap_or("O")
    }

    /// Returns whether a rule applies under the session's `session_replication_role`.
    fn rule_fires(&self, rule: &Object) -> bool {
        let is_replica = self.searched().actor.replica;
        matches!((self.rule_state(rule), is_replica), ("A", _) | ("O", false) | ("R", true))
    }
}

/// A batch of objects or tables that share one catalog for the SQL analyser. Of a table, that catalog holds only the
/// columns.
pub struct Group {
    /// The ids of the objects or tables in the group.
    pub ids: Vec<u32>,
    /// The SQL analyser's catalog that contains the group's objects and everything that they depend on.
    pub kept: Arc<CachedAnalyzerCatalog>,
}

/// The number of consecutive object ids in one `Group`, a batch of objects that share an analyser catalog. It is small,
/// because the time to build that catalog grows at least quadratically with the number of objects.
const GROUP_IDS: u32 = 32;

/// Splits the ascending `ids` of objects or tables into groups by id range, and builds the SQL analyser's catalog for
/// each group. These catalogs are cached, and creating an object invalidates only one of them. All operators are in one
/// group, because they reference each other.
///
/// Fails if an object's definition cannot be analysed. Skipping that object would let pg_dump succeed with an
/// incomplete dump.
pub fn groups(ids: impl Iterator<Item = u32>, snapshot: &CatalogSnapshot) -> SqlResult<Vec<Group>> {
    let place = |id: u32| match snapshot.object(id) {
        Some(object) if object.kind == ObjectKind::Operator => 0,
        Some(_) => id / GROUP_IDS,
        None => id / (GROUP_IDS * GROUP_IDS),
    };
    let with_hint = |error: crate::error::SqlError, ids: &[u32]| {
        let mut objects = ids.iter().filter_map(|id| snapshot.object(*id)).filter(|object| object.is_bindable());
        match objects.find(|object| about(object.id, snapshot).is_err()) {
            Some(object) => error.with_hint(format!("Drop {}.{}, and create it again.", object.schema, object.name)),
            None => error,
        }
    };
    let make = |ids: &[u32]| group(ids.to_vec(), snapshot).map_err(|error| with_hint(error, ids));
    Vec::from_iter(ids).chunk_by(|a, b| place(*a) == place(*b)).map(make).collect()
}

/// Returns one analyser catalog for all the objects or tables with these ids.
pub fn group(ids: Vec<u32>, snapshot: &CatalogSnapshot) -> SqlResult<Group> {
    let mut requested = RequestedObjects { will_execute: false, ..RequestedObjects::new("", snapshot) };
    for id in &ids {
        requested.add_object_by_id(*id);
        snapshot.by_id(*id).into_iter().for_each(|table| requested.add_table(table));
        // Add the input and output functions of an extension's type, because its `pg_type` row refers to them.
        if let Some(base) =
            snapshot.object(*id).filter(|base| base.kind == ObjectKind::Type && base.extension.is_some())
        {
            let is_own = |user: &&Object| user.extension == base.extension && user.name.starts_with(&base.name);
            let functions = snapshot.users_of(*id).filter(|user| user.kind == ObjectKind::Function);
            functions.filter(is_own).for_each(|function| requested.add_object(function));
        }
    }
    requested.add_dependencies();
    let schemas = requested
        .tables
        .values()
        .map(|table| &table.schema)
        .chain(requested.objects.values().map(|object| &object.schema));
    let schemas = Vec::from_iter(schemas.filter_map(|name| snapshot.schema(name)).map(|schema| (schema.id, schema)));
    requested.objects.extend(schemas);
    Ok(Group { ids, kept: requested.cached_catalog()? })
}

/// Returns an analyser catalog that contains `table`, its descendants and its partitioned ancestors. It also contains
/// the objects, such as views, that depend on those tables.
pub fn around(table: &TableDescriptor, snapshot: &CatalogSnapshot) -> SqlResult<Arc<AnalyzerCatalog>> {
    let mut requested_objects = RequestedObjects::for_ddl("", snapshot);
    snapshot.by_id(table.id).into_iter().for_each(|table| requested_objects.add_direct_table(table));
    requested_objects.add_dependents();
    requested_objects.analyzer_catalog()
}

/// Returns an analyser catalog that contains the table or sequence `id`. It also contains the objects that depend on
/// `id`, and the tables whose expressions reference `id`.
pub fn with_dependents(id: u32, snapshot: &CatalogSnapshot) -> SqlResult<Arc<AnalyzerCatalog>> {
    let mut requested_objects = RequestedObjects::for_ddl("", snapshot);
    requested_objects.add_by_id(id);
    snapshot.users_of(id).for_each(|user| requested_objects.add_object(user));
    tables_using(snapshot, id).for_each(|table| requested_objects.add_direct_table(table));
    requested_objects.add_dependencies();
    requested_objects.analyzer_catalog()
}

/// Returns the catalog in which to analyse `text`, a new expression (such as a check) of the table or domain `owner`.
pub fn for_expression(text: &str, owner: u32, snapshot: &CatalogSnapshot) -> SqlResult<Arc<AnalyzerCatalog>> {
    for_text((pg::binding::TextKind::Expression, text), owner, snapshot)
}

/// Like [`for_expression`], for a text of any kind. The catalog also has the type that the text is assigned to.
pub fn for_text(
    (kind, text): (pg::binding::TextKind, &str),
    owner: u32,
    snapshot: &CatalogSnapshot,
) -> SqlResult<Arc<AnalyzerCatalog>> {
    let mut requested = RequestedObjects { will_execute: false, ..RequestedObjects::new(text, snapshot) };
    snapshot.by_id(owner).into_iter().for_each(|table| requested.add_table(table));
    if let pg::binding::TextKind::Assignment(oid, _) = kind
        && let Some(id) = pg::oids::definer_of_type(oid)
    {
        snapshot.by_id(id).into_iter().for_each(|table| requested.add_table(table));
        requested.add_object_by_id(id);
    }
    requested.add_object_by_id(owner);
    requested.add_implicit_objects();
    requested.add_dependencies();
    requested.analyzer_catalog()
}

/// Returns `ids` and the ids of all objects that depend on them, directly or indirectly.
pub fn with_users(ids: impl IntoIterator<Item = u32>, snapshot: &CatalogSnapshot) -> BTreeSet<u32> {
    transitive_closure(ids, |id| snapshot.users_of(id).map(|user| user.id))
}

/// Returns the SQL analyser's catalog for a [self-contained](pg::ParsedStatement::stands_alone) DDL statement. The
/// catalog has the objects that the statement names, but not their dependents.
pub fn for_definition(sql: &str, snapshot: &CatalogSnapshot) -> SqlResult<Arc<AnalyzerCatalog>> {
    // In a COMMENT statement, the quoted comment text references no objects, so do not search it for names.
    let text = sql.split_once('\'').filter(|(head, _)| is_comment(sql) && head.matches('"').count() % 2 == 0);
    let mut requested_objects = RequestedObjects::for_ddl(text.map_or(sql, |(head, _)| head), snapshot);
    requested_objects.add_implicit_objects();
    requested_objects.add_dependencies();
    requested_objects.analyzer_catalog()
}

/// Returns the analyser's catalog for ALTER OPERATOR. It has all operators of users, because the link to a commutator or
/// a negator may be recorded in that partner's definition alone.
pub fn for_operator_change(sql: &str, snapshot: &CatalogSnapshot) -> SqlResult<Arc<AnalyzerCatalog>> {
    let mut requested_objects = RequestedObjects::for_ddl(sql, snapshot);
    let operators = snapshot.of_kind(ObjectKind::Operator).filter(|operator| operator.extension.is_none());
    operators.for_each(|operator| requested_objects.add_object(operator));
    requested_objects.add_implicit_objects();
    requested_objects.add_dependencies();
    requested_objects.analyzer_catalog()
}

/// Returns the analyser's catalog for a CREATE STATISTICS that has to choose a name. It has all statistics objects.
pub fn for_unnamed_statistics(sql: &str, snapshot: &CatalogSnapshot) -> SqlResult<Arc<AnalyzerCatalog>> {
    let mut requested_objects = RequestedObjects::for_ddl(sql, snapshot);
    snapshot.of_kind(ObjectKind::Statistics).for_each(|object| requested_objects.add_object(object));
    requested_objects.add_implicit_objects();
    requested_objects.add_dependencies();
    requested_objects.analyzer_catalog()
}

/// Returns the analyser's catalog for a [`pg::OperatorClassStatement`], which has all operator classes and families.
pub fn for_operator_classes(sql: &str, snapshot: &CatalogSnapshot) -> SqlResult<Arc<AnalyzerCatalog>> {
    let mut requested_objects = RequestedObjects::for_ddl(sql, snapshot);
    let all =
        [ObjectKind::OperatorFamily, ObjectKind::OperatorClass].into_iter().flat_map(|kind| snapshot.of_kind(kind));
    all.for_each(|object| requested_objects.add_object(object));
    requested_objects.add_dependencies();
    requested_objects.analyzer_catalog()
}

/// Returns the analyser catalog for a DDL statement that changes existing objects. It contains the objects that the
/// statement names, and all objects that depend on them.
pub fn for_change(statement: &pg::ParsedStatement, snapshot: &CatalogSnapshot) -> SqlResult<Arc<AnalyzerCatalog>> {
    let (text, mut requested_objects) = (statement.text(), RequestedObjects::for_ddl(statement.text(), snapshot));
    let words = words(text);
    let named_objects = snapshot.candidates_in(&words).into_iter().filter_map(|id| snapshot.object(id));
    let named_objects =
        named_objects.filter(|object| object.kind != ObjectKind::Schema && names_object(text, &words, object));
    let named_objects =
        named_objects.filter(|object| snapshot.searched().begins_with_temporary || !needs_schema(&words, object));
    let changed = with_users(named_objects.map(|object| object.id), snapshot);
    changed.iter().for_each(|id| requested_objects.add_object_by_id(*id));
    requested_objects.add_implicit_objects();
    requested_objects.sequences.extend(changed.iter().filter(|id| snapshot.sequence(**id).is_some()));
    changed
        .iter()
        .flat_map(|id| tables_using(snapshot, *id))
        .for_each(|table| requested_objects.add_direct_table(table));
    requested_objects.add_dependencies();
    requested_objects.analyzer_catalog()
}

/// Returns true if the SQL `text` contains `name`, either as one of the text's `words` or in double quotes.
fn has_name(text: &str, words: &BTreeSet<String>, name: &str) -> bool {
    words.contains(name) || text.contains(&format!("\"{}\"", name.replace('"', "\"\"")))
}

fn names_object(text: &str, words: &BTreeSet<String>, object: &Object) -> bool {
    let mut names = std::iter::once(&object.name).chain(&object.others);
    match object.kind {
        ObjectKind::Note | ObjectKind::Extension | ObjectKind::Query | ObjectKind::Condition | ObjectKind::Database => {
            false
        }
        ObjectKind::Cast => false,
        ObjectKind::Operator => names.any(|name| text.contains(name) || words.contains(name)),
        _ => names.any(|name| has_name(text, words, name)),
    }
}

/// Returns true for a temporary function or operator if a text with these `words` names no temporary schema. The search
/// path never finds such an object (PostgreSQL manual, `search_path`).
fn needs_schema(words: &BTreeSet<String>, object: &Object) -> bool {
    matches!(object.kind, ObjectKind::Function | ObjectKind::Operator)
        && object.schema.starts_with(TEMPORARY)
        && !words.contains("pg_temp")
        && !words.contains(&object.schema)
}

/// Returns the ids in `first` and all ids that are transitively reachable from them through `step`.
fn transitive_closure<I: Iterator<Item = u32>>(
    first: impl IntoIterator<Item = u32>,
    step: impl Fn(u32) -> I,
) -> BTreeSet<u32> {
    let (mut next, mut reached) = (Vec::from_iter(first), BTreeSet::new());
    while let Some(id) = next.pop() {
        if reached.insert(id) {
            next.extend(step(id));
        }
    }
    reached
}

/// Returns an analyser catalog that contains `table` and the objects that its defaults, checks and other expressions
/// reference.
pub fn of_table(table: &TableDescriptor, snapshot: &CatalogSnapshot) -> SqlResult<Arc<AnalyzerCatalog>> {
    let mut requested = RequestedObjects { will_execute: false, ..RequestedObjects::new("", snapshot) };
    snapshot.by_id(table.id).into_iter().for_each(|table| requested.add_direct_table(table));
    requested.add_dependencies();
    requested.analyzer_catalog()
}

impl<'a> RequestedObjects<'a> {
    fn new(sql: &str, snapshot: &'a CatalogSnapshot) -> Self {
        RequestedObjects {
            snapshot,
            regclass_catalog: snapshot,
            tables: BTreeMap::new(),
            direct_tables: BTreeSet::new(),
            objects: BTreeMap::new(),
            sequences: BTreeSet::new(),
            system_table_names: BTreeSet::new(),
            pending_texts: vec![sql.to_owned()],
            may_write: false,
            may_use_any_relation: false,
            names_collations: false,
            needs_constraints: false,
            will_execute: true,
            expands_dynamic_sql: true,
        }
    }

    /// Starts collecting the catalog objects that the DDL statement `sql` needs for its analysis. All schemas are
    /// included.
    fn for_ddl(sql: &str, snapshot: &'a CatalogSnapshot) -> Self {
        let schemas = snapshot.of_kind(ObjectKind::Schema).map(|schema| (schema.id, schema));
        RequestedObjects {
            needs_constraints: true,
            will_execute: false,
            objects: schemas.collect(),
            ..RequestedObjects::new(sql, snapshot)
        }
    }

    /// Adds the objects that a statement can use without naming them: casts, and text search objects, which a setting
    /// or a column may name. `satisfies_hash_partition` may get the oid of any partitioned table.
    fn add_implicit_objects(&mut self) {
        let (snapshot, function) = (self.snapshot, pg::SATISFIES_HASH_PARTITION.as_bytes());
        let has_call =
            |text: &String| text.as_bytes().windows(function.len()).any(|window| window.eq_ignore_ascii_case(function));
        if self.will_execute && self.pending_texts.iter().any(has_call) {
            snapshot
                .tables()
                .filter(|table| table.family.partitioned_by.is_some())
                .for_each(|table| self.add_table(table));
        }
        let all = TEXT_SEARCH.into_iter().chain([ObjectKind::Cast]).flat_map(|kind| snapshot.of_kind(kind));
        all.for_each(|object| self.add_object(object));
    }

    /// Collects the objects, such as views, that depend on any table collected so far.
    fn add_dependents(&mut self) {
        let users = self.tables.keys().flat_map(|id| self.snapshot.users_of(*id));
        Vec::from_iter(users).into_iter().for_each(|object| self.add_object(object));
        self.add_dependencies();
    }

    /// Adds a table. Also adds its descendants, whose rows a scan includes, and its partitioned ancestors, whose
    /// triggers fire for it.
    fn add_direct_table(&mut self, table: &'a Table) {
        if !self.direct_tables.insert(table.id) {
            return;
        }
        let snapshot = self.snapshot;
        self.add_table(table);
        snapshot
            .policies_of(table.id)
            .iter()
            .flat_map(|policy| policy.conditions())
            .for_each(|id| self.add_object_by_id(id));
        if !table.family.children.is_empty() {
            snapshot.descendants(table.id).into_iter().for_each(|member| self.add_table(member));
        }
        std::iter::successors(Some(table), |table| snapshot.partitioned(table.id))
            .for_each(|above| self.add_table(above));
    }

    fn add_table(&mut self, table: &'a Table) {
        if self.tables.insert(table.id, table).is_some() {
            return;
        }
        table.collation_ids().for_each(|id| self.add_object_by_id(id));
        self.sequences.extend(table.columns.iter().filter_map(|column| column.sequence));
        for id in table.columns.iter().filter_map(|column| object_of(column.column_type.pg_type.oid())) {
            self.add_object_by_id(id);
        }
        let snapshot = self.snapshot;
        table.row_types().filter_map(|id| snapshot.by_id(id)).for_each(|other| self.add_table(other));
        // The default of a serial column references only its sequence, so its text need not be scanned.
        let is_drawn = |text: &str| {
            table.columns.iter().any(|column| column.sequence.is_some() && column.default.as_deref() == Some(text))
        };
        self.pending_texts
            .extend(table.expressions().filter(|text| !is_drawn(text)).chain(table.named_types()).map(str::to_owned));
    }

    /// Adds the table, sequence or object with this id to those that the analyser's catalog must contain.
    fn add_by_id(&mut self, id: u32) {
        let snapshot = self.snapshot;
        self.add_object_by_id(id);
        self.sequences.extend(snapshot.sequence(id).map(|sequence| sequence.id));
        snapshot.by_id(id).into_iter().for_each(|table| self.add_direct_table(table));
    }

    fn add_object_by_id(&mut self, id: u32) {
        if let Some(object) = self.snapshot.object(id) {
            self.add_object(object);
        }
    }

    fn add_object(&mut self, object: &'a Object) {
        let is_off = object.kind == ObjectKind::Rule && self.will_execute && !self.snapshot.rule_fires(object);
        let is_unknown = object.kind == ObjectKind::Note || !object.kind.has_sql_definition();
        if is_off || is_unknown || self.objects.insert(object.id, object).is_some() {
            return;
        }
        let is_unread = object.kind == ObjectKind::Function && !self.will_execute;
        let statements = object.statements.iter().filter(|text| !is_comment(text));
        self.pending_texts.extend(statements.map(|text| if is_unread { without_body(text) } else { text.clone() }));
        object.objects.iter().for_each(|id| self.add_object_by_id(*id));
        for table in object.tables.iter().filter_map(|id| self.snapshot.by_id(*id)) {
            self.add_direct_table(table);
        }
    }

    fn add_dependencies(&mut self) {
        while !self.pending_texts.is_empty() {
            while let Some(text) = self.pending_texts.pop() {
                self.add_named_in_text(&text);
            }
            if self.may_write {
                self.add_triggers_and_rules();
            }
        }
    }

    /// Adds everything that `text` may reference.
    fn add_named_in_text(&mut self, text: &str) {
        let (words, snapshot) = (words(text), self.snapshot);
        let is_named = |name: &str| has_name(text, &words, name);
        pg::aliases::ids(text).into_iter().for_each(|id| self.add_by_id(id));
        self.may_write |= ["insert", "update", "delete", "merge"].iter().any(|word| words.contains(*word));
        self.may_use_any_relation |=
            words.iter().any(|word| word.ends_with("regclass") || kind_implied_by(word).is_some());
        // `pg_relation_size` and similar functions take a `regclass` argument without an explicit cast, so a text that
        // calls them may refer to any relation.
        self.may_use_any_relation |= words.iter().any(|word| word.starts_with("pg_") && word.ends_with("_size"));
        // These functions return a `regclass`, which may be any relation.
        self.may_use_any_relation |= words.iter().any(|word| word.starts_with("pg_partition_"));
        self.may_use_any_relation |=
            words.contains("pg_filenode_relation") || words.contains("pg_get_replica_identity_index");
        self.names_collations |= words.iter().any(|word| kind_implied_by(word) == Some(ObjectKind::Collation));
        if words.contains(cluster::FLAREDB) {
            let views = words
                .iter()
                .filter(|word| View::named(cluster::FLAREDB, word).is_some() || *word == pg::check_table::NAME);
            self.may_use_any_relation |= words.contains(pg::check_table::NAME);
            self.system_table_names.extend(views.map(|word| (cluster::FLAREDB, word.clone())));
        }
        if ["nextval", "currval", "setval"].iter().any(|word| words.contains(*word)) && computes_sequence(text) {
            self.sequences.extend(snapshot.sequences().map(|sequence| sequence.id));
        }
        if words.contains("pg_show_all_settings") {
            self.pending_texts.push("pg_settings".to_owned());
        }
        let standard = words.contains(INFORMATION_SCHEMA)
            || snapshot.searched().schemas().any(|candidate| candidate == INFORMATION_SCHEMA);
        for word in &words {
            let system = [(PG_CATALOG, word.starts_with("pg_")), (INFORMATION_SCHEMA, standard)];
            let named_relations = system.iter().filter(|(_, may_be)| *may_be && !pg::relations::is_known(word));
            self.system_table_names.extend(named_relations.map(|(schema, _)| (*schema, word.clone())));
        }
        // The statement of a PL/pgSQL EXECUTE is unknown until run time, so it may use any table.
        if self.will_execute
            && self.expands_dynamic_sql
            && words.contains("execute")
            && (words.contains("language") || words.contains("do"))
        {
            snapshot.tables().for_each(|table| self.add_direct_table(table));
        }
        // Triggers on different tables may share a name. Collect a trigger only if the text also names its table, or a
        // partition of that.
        let is_near = |object: &Object| {
            let tables =
                object.rule_of.filter(|id| snapshot.by_id(*id).is_some()).map(|id| snapshot.with_partitions(id));
            tables.is_none_or(|tables| tables.iter().any(|table| is_named(&table.name)))
        };
        // With `pg_temp` first on the search path, a definition without a schema may replace a temporary function.
        let may_replace = self.needs_constraints && snapshot.searched().begins_with_temporary;
        let named = |object: &&Object| {
            names_object(text, &words, object) && is_near(object) && (may_replace || !needs_schema(&words, object))
        };
        for id in snapshot.candidates_in(&words) {
            snapshot
                .by_id(id)
                .into_iter()
                .filter(|table| is_named(&table.name))
                .for_each(|table| self.add_direct_table(table));
            snapshot.object(id).into_iter().filter(named).for_each(|object| self.add_object(object));
            self.sequences
                .extend(snapshot.sequence(id).filter(|candidate| is_named(&candidate.name)).map(|member| member.id));
        }
        let spoken = words.iter().filter_map(|word| kind_implied_by(word)).flat_map(|kind| snapshot.of_kind(kind));
        spoken.for_each(|object| self.add_object(object));
        // The comparisons of an extension's type are no objects of their own.
        if words.iter().any(|word| kind_implied_by(word) == Some(ObjectKind::Operator)) {
            snapshot
                .of_kind(ObjectKind::Type)
                .filter(|candidate| candidate.extension.is_some())
                .for_each(|member| self.add_object(member));
        }
    }

    /// Collects the triggers and rules of all tables and views collected so far.
    fn add_triggers_and_rules(&mut self) {
        let snapshot = self.snapshot;
        let views = self.objects.values().filter(|object| object.kind == ObjectKind::View).map(|view| view.id);
        for id in Vec::from_iter(self.tables.keys().copied().chain(views)) {
            let fires = |object: &&Object| match object.kind {
                ObjectKind::Trigger => true,
                ObjectKind::Rule => object.rule_of == Some(id) || object.objects.contains(&id),
                _ => false,
            };
            snapshot.users_of(id).filter(fires).for_each(|trigger| self.add_object(trigger));
        }
    }

    /// Returns true if `table` is another session's temporary table that inherits from a parent. A statement on the
    /// parent must skip it.
    fn is_other_session_child(&self, table: &TableDescriptor) -> bool {
        self.will_execute && !table.family.parents.is_empty() && self.snapshot.is_other_temporary(table)
    }

    /// Returns the ids of the partitions that statements skip because DETACH PARTITION CONCURRENTLY is in progress.
    fn omitted_partitions(&self) -> Vec<u32> {
        let pending = self.tables.values().filter_map(|table| table.family.detach_pending);
        pending
            .filter(|id| self.will_execute && self.tables.contains_key(id) && self.snapshot.omits_partition(*id))
            .collect()
    }

    fn analyzer_catalog(&self) -> SqlResult<Arc<AnalyzerCatalog>> {
        self.cached_catalog().map(|cached| Arc::clone(&cached.names))
    }

    fn cached_catalog(&self) -> SqlResult<Arc<CachedAnalyzerCatalog>> {
        let snapshot = self.snapshot;
        if self.will_execute {
            self.tables.values().try_for_each(|table| table.check_collator_versions())?;
        }
        let sources = || CacheKey {
            tables: self
                .tables
                .values()
                .map(|table| (Table::clone(table), self.direct_tables.contains(&table.id)))
                .collect(),
            detached: self
                .tables
                .values()
                .filter(|table| self.is_other_session_child(table))
                .map(|table| table.id)
                .chain(self.omitted_partitions())
                .collect(),
            is_postgres15: pg::dialect::is_postgres15(),
            objects: self.objects.values().copied().cloned().collect(),
            sequences: self.sequences.iter().filter_map(|id| snapshot.sequence(*id)).cloned().collect(),
            system: self.system_table_names.clone(),
            constraints: self.needs_constraints,
            default_collation: snapshot.default_collation(),
            names_collations: self.names_collations && self.will_execute,
            relations: None,
        };
        let cached = analyzer_cache::get_or_build(sources(), || self.build_catalog())?;
        if !self.may_use_any_relation {
            return Ok(cached);
        }
        let described = self.regclass_catalog;
        let views = described.of_kind(ObjectKind::View).cloned().collect();
        let relations = Some((described.tables().cloned().collect(), described.sequences().cloned().collect(), views));
        analyzer_cache::get_or_build(CacheKey { relations, ..sources() }, || {
            add_relation_names(AnalyzerCatalog::clone(&cached.names), described)
        })
    }

    fn build_catalog(&self) -> SqlResult<AnalyzerCatalog> {
        let mut making =
            AnalyzerCatalogBuilder { catalog: AnalyzerCatalog::new(), added_ids: BTreeSet::new(), requested: self };
        making.catalog.set_default_collation(self.snapshot.default_collation());
        for schema in self.objects.values().filter(|object| object.kind == ObjectKind::Schema) {
            making.add_object(schema)?;
        }
        for collation in self.objects.values().filter(|object| object.kind == ObjectKind::Collation) {
            making.add_object(collation)?;
        }
        for sequence in self.sequences.iter().filter_map(|id| self.snapshot.sequence(*id)) {
            making.catalog.add_sequence(sequence.id, &sequence.schema, &sequence.name)?;
        }
        for (schema, name) in &self.system_table_names {
            if *schema == cluster::FLAREDB {
                making.catalog.add_own_schema(schema)?;
            }
            let Some(view) = View::named(schema, name).filter(|_| *schema == cluster::FLAREDB) else {
                making.catalog.add_relation(schema, name)?;
                continue;
            };
            let columns: Vec<(&str, u32)> =
                view.columns().iter().map(|(name, pg_type)| (*name, pg_type.oid())).collect();
            making.catalog.add_view(schema, name, &columns)?;
        }
        // Add the types before the tables, because adding an object between two tables makes the builder copy the whole
        // analyser catalog.
        let is_plain_type = |object: &&&Object| object.kind == ObjectKind::Type && object.tables.is_empty();
        self.objects.values().filter(is_plain_type).try_for_each(|object| making.add_object(object))?;
        self.tables.values().try_for_each(|table| making.add_table(table))?;
        self.objects.values().try_for_each(|object| making.add_object(object))?;
        self.omitted_partitions().into_iter().try_for_each(|id| making.catalog.detach(id))?;
        if self.names_collations && self.will_execute {
            making.catalog.add_collation_names()?;
        }
        Ok(making.catalog.finish()?)
    }
}

/// Adds the collected items to an analyser catalog in dependency order.
struct AnalyzerCatalogBuilder<'a> {
    catalog: AnalyzerCatalog,
    added_ids: BTreeSet<u32>,
    requested: &'a RequestedObjects<'a>,
}

/// Adds the names of all relations in `snapshot` that the analyser catalog `names` still lacks.
fn add_relation_names(mut names: AnalyzerCatalog, snapshot: &CatalogSnapshot) -> SqlResult<AnalyzerCatalog> {
    for table in snapshot.tables() {
        names.add_name(oids::of(table.id), &table.schema, &table.name)?;
        oids::indexes(table).try_for_each(|(oid, name)| names.add_name(oid, &table.schema, name))?;
    }
    for sequence in snapshot.sequences() {
        names.add_name(oids::of(sequence.id), &sequence.schema, &sequence.name)?;
    }
    for view in snapshot.of_kind(ObjectKind::View) {
        names.add_name(oids::view(view.id), &view.schema, &view.name)?;
    }
    for toast in snapshot.tables().filter_map(|table| crate::toast::ToastTable::of(table)) {
        let schema = toast.schema();
        toast.relations().iter().try_for_each(|(oid, name)| names.add_name(*oid, &schema, name))?;
    }
    Ok(names)
}

impl AnalyzerCatalogBuilder<'_> {
    fn add_table(&mut self, table: &TableDescriptor) -> SqlResult<()> {
        if !self.added_ids.insert(table.id) {
            return Ok(());
        }
        for id in table.columns.iter().filter_map(|column| object_of(column.column_type.pg_type.oid())) {
            if let Some(object) = self.requested.objects.get(&id) {
                self.add_object(object)?;
            }
        }
        for id in table.row_types() {
            if let Some(other) = self.requested.tables.get(&id) {
                self.add_table(other)?;
            }
        }
        // First add the functions that the table's expressions call, and the types that they cast to.
        let texts: Vec<&str> = table.expressions().collect();
        let routine_ids = table.family.callable.named();
        let called = self.requested.objects.values().filter(|object| {
            let is_type = object.kind == ObjectKind::Type && !object.tables.contains(&table.id);
            routine_ids.contains(&object.id)
                || (is_type && texts.iter().any(|text| text.contains(&quoted(&object.name))))
        });
        called.into_iter().try_for_each(|function| self.add_object(function))?;
        let requested = self.requested;
        routine_ids.iter().filter_map(|id| requested.tables.get(id)).try_for_each(|other| self.add_table(other))?;
        let parents = table.family.parents.iter().filter_map(|id| self.requested.tables.get(id));
        let parents: Vec<&Table> = parents.copied().filter(|_| !self.requested.is_other_session_child(table)).collect();
        parents.iter().try_for_each(|parent| self.add_table(parent))?;
        match self.requested.direct_tables.contains(&table.id) || table.family.partitioned_by.is_some() {
            true => add(&mut self.catalog, table, self.requested.snapshot)?,
            false => add_table_columns(&mut self.catalog, table)?,
        }
        // Only DDL needs the table's CHECK constraints and indexes, and only if the table's expressions reference a
        // user-defined object.
        if self.requested.needs_constraints && !table.family.callable.is_empty() {
            for check in &table.checks {
                self.catalog.add_constraint(
                    &table.schema,
                    &table.name,
                    &check.name,
                    &check.expr,
                    oids::of(check.id),
                )?;
            }
            let btree = |index: &&ExpressionIndex| !index.unique && index.definition.contains(" USING btree ");
            for index in table.expression_indexes.iter().filter(btree).filter(|index| index.exclusion.is_none()) {
                self.catalog.add_index(oids::of(index.id), &index.statement(table))?;
            }
        }
        attach_to_parents(&mut self.catalog, table, &parents)
    }

    fn add_object(&mut self, object: &Object) -> SqlResult<()> {
        if !self.added_ids.insert(object.id) {
            return Ok(());
        }
        for needed in object.objects.iter().filter_map(|id| self.requested.objects.get(id)) {
            self.add_object(needed)?;
        }
        for needed in object.tables.iter().filter_map(|id| self.requested.tables.get(id)) {
            self.add_table(needed)?;
        }
        if matches!(object.kind, ObjectKind::Extension | ObjectKind::Database) {
            return Ok(());
        }
        if object.is_gone() {
            return Ok(self.catalog.drop_public()?);
        }
        for temporary in object.path.iter().chain([&object.schema]).filter(|schema| schema.starts_with(TEMPORARY)) {
            self.catalog.add_schema(temporary)?;
        }
        let parts = transitive_closure([object.id], |id| {
            self.requested.objects.get(&id).into_iter().flat_map(|part| part.objects.iter().copied())
        });
        self.catalog.add_object_of(object.id, &object.statements, object.statement_path(), &parts)?;
        Ok(self.catalog.set_body_path(object.id, &object.path)?)
    }
}

/// Adds a table with only its column names and types.
fn add_table_columns(names: &mut AnalyzerCatalog, table: &TableDescriptor) -> SqlResult<()> {
    let columns: Vec<NewColumn> = table.visible().map(|(_, column)| new_column(column)).collect();
    add_collations(names, table);
    Ok(names.add_table(table.id, (&table.schema, &table.name), &columns, &[])?)
}

/// Returns an analyser catalog with a partitioned table, its descendants and its ancestors. The table `apart` is
/// included, but not attached to its parent.
pub fn tree(snapshot: &CatalogSnapshot, table: u32, apart: Option<u32>) -> SqlResult<AnalyzerCatalog> {
    let above: Vec<&Table> =
        std::iter::successors(snapshot.partitioned(table), |table| snapshot.partitioned(table.id)).collect();
    let all = Vec::from_iter(above.into_iter().rev().chain(snapshot.descendants(table)));
    let mut names = snapshot.callable(all.iter().filter_map(|table| table.family.partitioned_by.as_deref())).names()?;
    for table in all {
        match &table.family.partitioned_by {
            None => add_table_columns(&mut names, table)?,
            Some(by) => {
                let columns: Vec<NewColumn> = table.visible().map(|(_, column)| new_column(column)).collect();
                add_collations(&mut names, table);
                names.add_partitioned(table.id, (&table.schema, &table.name), &columns, &[], by)?;
            }
        }
        if let Some(parent) = snapshot.partitioned(table.id).filter(|_| apart != Some(table.id)) {
            attach_to_parents(&mut names, table, &[parent])?;
        }
    }
    Ok(names)
}

/// Tells `names` the collations of the columns that do not have their type's.
pub fn add_collations(names: &mut AnalyzerCatalog, table: &TableDescriptor) {
    for (at, (_, column)) in table.visible().enumerate() {
        if let Some(oid) = table.declared_collation(column) {
            names.set_column_collation(table.id, at, oid, column.collator);
        }
    }
}

/// Describes a column by its name and type only, without default, identity or generation expression.
pub fn new_column(column: &ColumnDescriptor) -> NewColumn {
    let ColumnType { pg_type, type_mod } = column.column_type;
    NewColumn {
        name: column.name.clone(),
        oid: pg_type.oid(),
        type_mod,
        default: None,
        identity: None,
        generated: None,
        is_virtual: false,
    }
}

/// Attaches a table that is already in `names` to `parents`, as a partition or an inheritance child.
fn attach_to_parents(names: &mut AnalyzerCatalog, table: &TableDescriptor, parents: &[&Table]) -> SqlResult<()> {
    let parents: Vec<u32> = parents.iter().map(|parent| parent.id).collect();
    match (&table.family.partition, parents.as_slice()) {
        (_, []) => Ok(()),
        (Some(partition), [parent, ..]) => Ok(names.attach(table.id, *parent, &partition.bound)?),
        (None, parents) => Ok(names.inherit(table.id, parents)?),
    }
}

/// Returns the table's unique indexes. `visible` has the positions of the columns that the analyser knows.
fn unique_keys(table: &TableDescriptor, visible: &[usize]) -> Vec<UniqueKey> {
    let visible_positions =
        |at: &[usize]| at.iter().map(|at| visible.iter().position(|candidate| candidate == at)).collect::<Option<_>>();
    let key = table.primary_key.as_ref().filter(|_| table.is_valid_index(PRIMARY_INDEX)).and_then(|name| {
        let columns = visible_positions(&table.key)?;
        Some(UniqueKey {
            oid: oids::primary_index(table),
            name: name.clone(),
            columns,
            constraint: true,
            primary: true,
            deferrable: false,
            definition: None,
        })
    });
    let unique = |index: &IndexDescriptor| {
        let at: Vec<usize> = index.columns.iter().map(|column| column.at).collect();
        Some(UniqueKey {
            oid: oids::of(index.id),
            name: index.name.clone(),
            columns: visible_positions(&at)?,
            constraint: index.constraint,
            primary: index.primary,
            deferrable: index.is_deferrable(),
            definition: None,
        })
    };
    let uniques =
        table.indexes.iter().filter(|index| index.unique && table.is_valid_index(index.id)).filter_map(unique);
    let on_expressions = table.expression_indexes.iter().filter(|index| index.unique && table.is_valid_index(index.id));
    let on_expressions = on_expressions.map(|index| UniqueKey {
        oid: oids::of(index.id),
        name: index.name.clone(),
        columns: Vec::new(),
        constraint: false,
        primary: false,
        deferrable: false,
        definition: Some(index.statement(table)),
    });
    key.into_iter().chain(uniques).chain(on_expressions).collect()
}

/// Adds a table with its visible columns and its unique constraints.
pub fn add(names: &mut AnalyzerCatalog, table: &TableDescriptor, snapshot: &CatalogSnapshot) -> SqlResult<()> {
    let visible: Vec<usize> = table.visible().map(|(at, _)| at).collect();
    let column = |at: &usize| {
        let column = &table.columns[*at];
        let drawn = column.sequence.and_then(|id| snapshot.sequence(id));
        let next = drawn.map(|from| {
            let name = format!("{}.{}", quoted(&from.schema), quoted(&from.name));
            format!("nextval('{}')", name.replace('\'', "''"))
        });
        NewColumn {
            name: column.name.clone(),
            oid: column.column_type.pg_type.oid(),
            type_mod: column.column_type.type_mod,
            default: next.or_else(|| column.default.clone()),
            identity: column.identity.map(|identity| identity == Identity::Always),
            generated: column.generated.clone(),
            is_virtual: column.is_virtual,
        }
    };
    let columns: Vec<NewColumn> = visible.iter().map(column).collect();
    let uniques = unique_keys(table, &visible);
    let name = (table.schema.as_str(), table.name.as_str());
    add_collations(names, table);
    match &table.family.partitioned_by {
        None => names.add_table(table.id, name, &columns, &uniques)?,
        Some(by) => names.add_partitioned(table.id, name, &columns, &uniques, by)?,
    }
    for (index, _) in table.exclusions() {
        let is_key = table.temporal_primary_key().is_some_and(|key| key.id == index.id && !key.is_deferrable());
        let key = if is_key { table.key_columns(index) } else { Vec::new() };
        let key = Vec::from_iter(key.iter().filter_map(|at| visible.iter().position(|candidate| candidate == at)));
        names.add_exclusion(table.id, oids::of(index.id), &index.name, &key)?;
    }
    add_owned_sequences(names, table, snapshot)
}

/// Records which sequences the columns of a table own.
fn add_owned_sequences(
    names: &mut AnalyzerCatalog,
    table: &TableDescriptor,
    snapshot: &CatalogSnapshot,
) -> SqlResult<()> {
    for (number, (_, column)) in (1..).zip(table.visible()) {
        let drawn = column.sequence.and_then(|id| snapshot.sequence(id));
        let is_own = |owner: Owner| (owner.table, owner.column) == (table.id, column.id);
        if let Some(own_sequence) = drawn.filter(|sequence| sequence.owner.is_some_and(is_own)) {
            names.own_sequence(&own_sequence.schema, &own_sequence.name, table.id, number)?;
        }
    }
    Ok(())
}
