//! The system information functions that read the catalog: names, definitions and privileges of objects.

use std::sync::Arc;

use catalog::indexes::with_clause;
use catalog::{
    CatalogSnapshot, Object, Sequence, TableDescriptor, analyzer_catalog,
    dependency::partition_members,
    descriptor::{
        IndexColumn, IndexDescriptor,
        annotation::{AnnotationKind, WHOLE},
    },
    error::{SqlError, SqlResult, SqlState},
    foreign_key::validity_words,
    indexes,
    name::{PG_CATALOG, quoted},
    oids,
    sequence::Owner,
    toast::ToastTable,
    types::{Datum, NO_TYPE_MOD, PgType, values},
};
use pg::{Address, DefinitionFunction, ObjectKind, Value};

use crate::{
    access::privilege_inquiry,
    objects::{
        pg_type,
        user_objects::{self, Description},
    },
};

/// PostgreSQL's number for UTF8 in `pg_database.encoding`.
pub const UTF8_ENCODING: i64 = 6;

/// The separator in `pg_attrdef.adbin`, which holds two texts of an expression: the fully parenthesized one and the
/// pretty one. `pg_get_expr` picks one of them.
pub const FORMS: char = '\u{1f}';

/// The prefix of the placeholder `expression of <oid>`, which `pg_constraint.conbin` and `pg_proc.proargdefaults` hold
/// instead of an expression tree. `pg_get_expr` expands the placeholder to SQL text.
const EXPRESSION_OF: &str = "expression of ";

/// The prefix of the placeholder `condition of <oid>`, which `pg_trigger.tgqual` holds instead of an expression tree.
pub(crate) const CONDITION_OF: &str = "condition of ";

/// Returns the placeholder that a system table shows for a constraint's expression or a function's argument defaults.
/// `pg_get_expr` expands it.
pub(crate) fn expression_placeholder(oid: u32) -> String {
    format!("{EXPRESSION_OF}{oid}")
}

/// The oid of the function `pg_describe_object` in `pg_proc`.
const DESCRIBE_OBJECT: u32 = 3537;
const RELATION_IS_UPDATABLE: u32 = 3842;
const COLUMN_IS_UPDATABLE: u32 = 3843;

/// The bits for UPDATE, INSERT and DELETE in the result of `pg_relation_is_updatable`.
const ALL_CHANGES: i32 = 1 << 2 | 1 << 3 | 1 << 4;

/// The catalog snapshot that system information functions read: the one their statement was planned against.
#[derive(Clone, Debug)]
pub struct FunctionCatalog(Arc<CatalogSnapshot>);

/// The implementation of a function. It is called only with non-NULL arguments.
type FunctionImpl = fn(&FunctionCatalog, &[Datum]) -> SqlResult<Datum>;

/// The functions by name. The privilege functions are in [`privilege_inquiry`].
const FUNCTIONS: &[(&str, FunctionImpl)] = &[
    (pg::partition_tree::PARENT, |names, a| {
        let Some((table, oid)) = names.partition_tree_member(&a[0]) else { return Ok(Datum::Null) };
        Ok(Datum::Oid(names.parent_oid(table, oid).filter(|_| !names.0.is_detach_pending(table.id)).unwrap_or(0)))
    }),
    (pg::partition_tree::CHILD, |names, a| {
        let member = names.partition_tree_member(&a[0]).filter(|(table, _)| table.family.partitioned_by.is_some());
        let Some((table, oid)) = member else { return Ok(Datum::Null) };
        let children = table
            .family
            .children
            .iter()
            .filter(|id| !names.0.omits_partition(**id))
            .filter_map(|id| names.0.by_id(*id));
        let mut below = children.filter_map(|child| names.child_oid(child, oid));
        Ok(Datum::Oid(as_oid(&a[1]).and_then(|at| below.nth(at as usize)).unwrap_or(0)))
    }),
    ("col_description", |names, a| names.comment(&a[0], a[1].as_i64().unwrap_or(0), None)),
    ("obj_description", |names, a| names.comment(&a[0], 0, a.get(1))),
    ("pg_basetype", |_, a| {
        let found = as_oid(&a[0]).filter(|oid| *oid != 0).and_then(PgType::from_oid);
        Ok(found.map_or(Datum::Null, |pg_type| Datum::Oid(pg_type.below_domains().oid())))
    }),
    ("pg_collation_actual_version", |names, a| {
        crate::objects::pg_collation::actual_version(&names.0, as_oid(&a[0]).unwrap_or(0))
    }),
    ("pg_database_collation_actual_version", |names, a| {
        let database = names.0.databases().find(|own| Some(oids::database(own.id)) == as_oid(&a[0]));
        Ok(database.map_or(Datum::Null, |own| crate::objects::pg_collation::database_version(&names.0, own.id)))
    }),
    ("pg_index_column_has_property", |names, a| {
        let index = names.find_index(&a[0]);
        Ok(index
            .and_then(|index| index.column_property(&names.0, a[1].as_i64()?, as_text(&a[2])))
            .map_or(Datum::Null, Datum::Bool))
    }),
    ("pg_index_has_property", |names, a| {
        Ok(names.find_index(&a[0]).and_then(|index| index.property(as_text(&a[1]))).map_or(Datum::Null, Datum::Bool))
    }),
    ("pg_collation_is_visible", |names, a| Ok(Datum::Bool(names.is_object_on_search_path(&a[0])))),
    ("pg_column_is_updatable", |names, a| match names.table_of(&a[0]) {
        Some(table) => Ok(Datum::Bool(table.family.materialized.is_none() && a[1].as_i64() > Some(0))),
        None => names.is_updatable(COLUMN_IS_UPDATABLE, a),
    }),
    ("pg_conversion_is_visible", |_, _| Ok(Datum::Bool(true))),
    ("pg_describe_object", |names, a| {
        let [class, oid, column] = [0, 1, 2].map(|at| as_oid(&a[at]).unwrap_or(0));
        let address = Address { class, oid, column };
        match names.0.entity(address) {
            Some(_) => Ok(Datum::text(names.0.described(address))),
            None if let Some(text) = crate::relations::internal_objects::description(&names.0, address) => {
                Ok(Datum::text(text))
            }
            None => match super::object_address::describe_global_object(&names.0, address)? {
                Some(shown) => Ok(shown.map_or(Datum::Null, Datum::text)),
                None => names.call_object_function(DESCRIBE_OBJECT, &a[1], a),
            },
        }
    }),
    ("pg_filenode_relation", |names, a| {
        let is_default = matches!(as_oid(&a[0]), Some(0 | oids::TABLESPACE));
        let found = names.class_column("relfilenode", &a[1], "oid")?.filter(|_| is_default && as_oid(&a[1]) != Some(0));
        let is_temporary = |oid: &u32| {
            names
                .0
                .securable(*oid)
                .and_then(|own| own.schema)
                .is_some_and(|schema| schema.starts_with(catalog::descriptor::TEMPORARY))
        };
        Ok(found.filter(|oid| !is_temporary(oid)).map_or(Datum::Null, Datum::Oid))
    }),
    ("pg_function_is_visible", |names, a| Ok(Datum::Bool(names.is_object_on_search_path(&a[0])))),
    ("pg_get_constraintdef", FunctionCatalog::get_constraintdef),
    ("pg_get_expr", FunctionCatalog::get_expr),
    ("pg_get_function_arg_default", |names, a| {
        let schemas = names.schemas();
        let object = as_oid(&a[0]).and_then(pg::oids::object_of).and_then(|id| names.0.object(id));
        let (Some(object), Some(number)) = (object, a[1].as_i64()) else { return Ok(Datum::Null) };
        let oid = oids::view(object.id);
        let default =
            analyzer_catalog::about(object.id, &names.0)?.default_of_argument(oid, number as i32, &schemas)?;
        Ok(default.map_or(Datum::Null, Datum::text))
    }),
    ("pg_get_function_arguments", |names, a| shown(&names.0, DefinitionFunction::Arguments, a)),
    ("pg_get_function_identity_arguments", |names, a| shown(&names.0, DefinitionFunction::IdentityArguments, a)),
    ("pg_get_function_result", |names, a| shown(&names.0, DefinitionFunction::Result, a)),
    ("pg_get_function_sqlbody", |names, a| shown(&names.0, DefinitionFunction::SqlBody, a)),
    ("pg_get_functiondef", |names, a| shown(&names.0, DefinitionFunction::Function, a)),
    ("pg_get_indexdef", |names, a| Ok(names.index_definition(&a[0], a.get(1), is_true(a.get(2))))),
    ("pg_get_partition_constraintdef", |names, a| {
        let shown = names
            .table_of(&a[0])
            .map(|table| crate::relations::pg_partitioned_table::constraint_definition(&names.0, table));
        Ok(shown.transpose()?.flatten().map_or(Datum::Null, Datum::text))
    }),
    ("pg_get_partkeydef", |names, a| {
        let shown =
            names.table_of(&a[0]).map(|table| crate::relations::pg_partitioned_table::key_definition(&names.0, table));
        Ok(shown.transpose()?.flatten().map_or(Datum::Null, Datum::text))
    }),
    ("pg_get_replica_identity_index", |names, a| names.replica_identity_index(&a[0])),
    ("pg_get_ruledef", FunctionCatalog::get_ruledef),
    ("pg_get_serial_sequence", |names, a| names.serial_sequence(&a[0], &a[1])),
    ("pg_get_statisticsobjdef", |names, a| names.statistics_object_def(pg::STATISTICS_DEFINITION, &a[0])),
    ("pg_get_statisticsobjdef_columns", |names, a| names.statistics_object_def(pg::STATISTICS_COLUMNS, &a[0])),
    ("pg_get_statisticsobjdef_expressions", |names, a| names.statistics_object_def(pg::STATISTICS_EXPRESSIONS, &a[0])),
    ("pg_get_triggerdef", |names, a| {
        match as_oid(&a[0]).and_then(|oid| crate::relations::internal_triggers::with_oid(&names.0, oid)) {
            Some(trigger) => Ok(Datum::text(trigger.definition(&names.0, is_true(a.get(1))))),
            None => shown(&names.0, DefinitionFunction::Trigger, a),
        }
    }),
    ("pg_get_userbyid", |names, a| {
        let oid = as_oid(&a[0]).unwrap_or(0);
        Ok(Datum::text(
            names.0.roles().by_oid(oid).map_or_else(|| format!("unknown (OID={oid})"), |role| role.name.clone()),
        ))
    }),
    ("pg_get_viewdef", |names, a| match &a[0] {
        Datum::Text(name) => {
            let view = Datum::Oid(oids::relation(&names.0, name.as_str())?);
            shown(&names.0, DefinitionFunction::View, &[&[view], &a[1..]].concat())
        }
        _ => shown(&names.0, DefinitionFunction::View, a),
    }),
    ("pg_is_in_recovery", |_, _| Ok(Datum::Bool(false))),
    ("pg_is_other_temp_schema", |names, a| {
        let others = oids::temporary_schemas(&names.0).into_iter().filter(|schema| *schema != names.own_temp_schema());
        Ok(Datum::Bool(others.into_iter().any(|schema| Some(oids::temporary(schema)) == as_oid(&a[0]))))
    }),
    ("pg_my_temp_schema", |names, _| {
        let own = Some(names.own_temp_schema()).filter(|schema| !schema.is_empty());
        Ok(Datum::Oid(own.map_or(0, oids::temporary)))
    }),
    ("pg_opclass_is_visible", |names, a| Ok(Datum::Bool(names.is_object_on_search_path(&a[0])))),
    ("pg_operator_is_visible", |names, a| Ok(Datum::Bool(names.is_object_on_search_path(&a[0])))),
    ("pg_opfamily_is_visible", |names, a| Ok(Datum::Bool(names.is_object_on_search_path(&a[0])))),
    ("pg_relation_filenode", |names, a| {
        Ok(names.class_column("oid", &a[0], "relfilenode")?.filter(|file| *file != 0).map_or(Datum::Null, Datum::Oid))
    }),
    ("pg_relation_is_publishable", |names, a| {
        let exists = as_oid(&a[0]).and_then(|oid| names.0.securable(oid)).is_some();
        Ok(if exists {
            Datum::Bool(names.table_of(&a[0]).is_some_and(|own| own.is_publishable()))
        } else {
            Datum::Null
        })
    }),
    ("pg_relation_is_updatable", |names, a| match names.table_of(&a[0]) {
        Some(table) => Ok(Datum::Int4(if table.family.materialized.is_none() { ALL_CHANGES } else { 0 })),
        None => names.is_updatable(RELATION_IS_UPDATABLE, a),
    }),
    ("pg_statistics_obj_is_visible", |names, a| Ok(Datum::Bool(names.is_object_on_search_path(&a[0])))),
    ("pg_table_is_visible", |names, a| Ok(Datum::Bool(names.is_visible(&a[0])))),
    ("pg_tablespace_location", |_, _| Ok(Datum::text(""))),
    ("pg_type_is_visible", |names, a| Ok(Datum::Bool(names.is_object_on_search_path(&a[0])))),
    ("shobj_description", |names, a| {
        let mut comments = crate::objects::pg_shdescription::comments(&names.0);
        let found =
            comments.find(|((class, _), subject, _)| Some(*subject) == as_oid(&a[0]) && as_text(&a[1]) == *class);
        Ok(found.map_or(Datum::Null, |(.., comment)| Datum::text(comment)))
    }),
];

/// Calls the system information function `name`, which reads the catalog. Returns `None` if there is no such function.
pub fn call(name: &str, snapshot: &Arc<CatalogSnapshot>, arguments: &[Datum]) -> Option<SqlResult<Datum>> {
    let names = FunctionCatalog(Arc::clone(snapshot));
    // The comments on large objects are not part of the catalog.
    if name == "obj_description" && arguments.get(1).is_some_and(|class| as_text(class) == "pg_largeobject") {
        return None;
    }
    if name == "format_type" {
        return Some(Ok(names.type_name(&arguments[0], &arguments[1])));
    }
    let is = |pattern: &str| pattern.strip_suffix('*').map_or(pattern == name, |begin| name.starts_with(begin));
    let Some((_, body)) = FUNCTIONS.iter().find(|(pattern, _)| is(pattern)) else {
        return privilege_inquiry::call(name, snapshot, arguments);
    };
    Some(if arguments.iter().any(Datum::is_null) { Ok(Datum::Null) } else { body(&names, arguments) })
}

fn as_text(datum: &Datum) -> &str {
    match datum {
        Datum::Text(text) => text.as_str(),
        _ => "",
    }
}

fn is_true(datum: Option<&Datum>) -> bool {
    matches!(datum, Some(Datum::Bool(true)))
}

/// Returns the SQL name of the type `oid` with its modifier, such as `numeric(8,2)`.
fn format_type(oid: &Datum, type_mod: &Datum) -> Datum {
    let Some(oid) = as_oid(oid) else { return Datum::Null };
    // As in PostgreSQL, a NULL modifier and -1 give different results. With NULL, the type's plain name is shown. With
    // -1, `character` is shown as `bpchar` and `bit` is quoted, because the plain names imply a length of 1.
    Datum::text(match (PgType::from_oid(oid), type_mod.as_i64().and_then(|value| i32::try_from(value).ok())) {
        _ if oid == 0 => "-".to_owned(),
        (None, _) if let Some(name) = pg_type::system_type_name(oid) => name,
        (Some(pg_type), None) => pg_type.sql_name().to_owned(),
        (_, type_mod) => pg::io::shown_with(oid, type_mod.unwrap_or(NO_TYPE_MOD)),
    })
}

fn as_oid(datum: &Datum) -> Option<u32> {
    datum.as_i64().and_then(|value| u32::try_from(value).ok())
}

/// Deparses a view, function or trigger. `arguments` holds its oid or name, and optionally the `pretty` flag.
pub fn shown(
    snapshot: &CatalogSnapshot,
    definition_function: DefinitionFunction,
    arguments: &[Datum],
) -> SqlResult<Datum> {
    let function = |name: &str| {
        let parts = oids::split_name(name);
        let mut functions = snapshot.of_kind(ObjectKind::Function);
        functions.find(|function| parts.last() == Some(&function.name)).map(|function| oids::view(function.id))
    };
    let oid = match arguments {
        [Datum::Text(name), ..] => function(name.as_str()),
        [oid, ..] => as_oid(oid),
        [] => None,
    };
    let Some(oid) = oid else { return Ok(Datum::Null) };
    if definition_function == DefinitionFunction::View
        && let Some(query) = pg::oids::id_of(oid).and_then(|id| snapshot.query_of(id))
    {
        return shown(snapshot, definition_function, &[&[Datum::Oid(oids::view(query.id))], &arguments[1..]].concat());
    }
    let object = pg::oids::object_of(oid).and_then(|id| snapshot.object(id));
    if definition_function == DefinitionFunction::View && object.is_none() {
        return Ok(pg::AnalyzerCatalog::query_of_system_view(oid)?.map_or(Datum::Null, Datum::text));
    }
    let names = object.map_or_else(
        || Ok(Arc::new(pg::AnalyzerCatalog::new())),
        |object| analyzer_catalog::about(object.id, snapshot),
    )?;
    let schemas = snapshot.searched().lookup_order();
    // `pg_get_viewdef(view, wrap_column)` implies the pretty form.
    let pretty = matches!(arguments.get(1), Some(Datum::Bool(true) | Datum::Int4(_)));
    match (names.shown(definition_function, oid, &schemas, pretty).map_err(SqlError::from), object) {
        (Err(_), Some(object)) if let Some(text) = stored_text(definition_function, object) => {
            Ok(Datum::text(snapshot.without_aliases(&text)))
        }
        (result, _) => Ok(result?.map_or(Datum::Null, Datum::text)),
    }
}

/// Returns the stored SQL text of a rule or function, which has the same meaning as the deparsed one. It keeps a dump
/// complete if the definition cannot be analysed any more.
fn stored_text(function: DefinitionFunction, object: &Object) -> Option<String> {
    let mut statements = object.statements.iter().filter(|text| !pg::definitions::is_comment(text));
    match function {
        DefinitionFunction::Rule => Some(Vec::from_iter(statements.map(|text| format!("{text};"))).join("\n")),
        DefinitionFunction::SqlBody => pg::binding::standard_body(statements.next()?).map(str::to_owned),
        DefinitionFunction::Function => {
            statements.next().filter(|text| pg::binding::standard_body(text).is_some()).cloned()
        }
        _ => None,
    }
}

/// The id of the table, index, sequence or constraint with that oid.
fn id_of(datum: &Datum) -> Option<u32> {
    as_oid(datum).and_then(pg::oids::id_of)
}

impl FunctionCatalog {
    /// Returns the COMMENT text of the object `oid`, or of its column number `column` if that is not 0.
    fn comment(&self, oid: &Datum, column: i64, catalog: Option<&Datum>) -> SqlResult<Datum> {
        let class = match catalog {
            None => None,
            Some(Datum::Text(name)) => {
                let Some(relation) = pg::relations::named("pg_catalog", name.as_str()) else { return Ok(Datum::Null) };
                Some(relation.oid)
            }
            Some(_) => return Ok(Datum::Null),
        };
        let object = as_oid(oid);
        let is_it = |Description { subject: described_subject, .. }: &Description| {
            Some(described_subject.oid) == object
                && i64::from(described_subject.column) == column
                && class.is_none_or(|class| class == described_subject.class)
        };
        let comment_text =
            user_objects::descriptions(&self.0, object)?.into_iter().find(is_it).map(|description| description.text);
        let comment_text = comment_text.or_else(|| user_objects::builtin_description(object?, class, column));
        Ok(comment_text.map_or(Datum::Null, Datum::text))
    }
    /// Creates the context in which the catalog functions read `snapshot`.
    pub fn of(snapshot: &Arc<CatalogSnapshot>) -> Self {
        FunctionCatalog(Arc::clone(snapshot))
    }

    /// The schema of the session's temporary relations; empty while it has none.
    fn own_temp_schema(&self) -> &str {
        &self.0.searched().temporary
    }

    fn schemas(&self) -> Vec<String> {
        self.0.searched().lookup_order()
    }

    /// Returns true if `schema` is on the search path.
    fn is_on_search_path(&self, schema: &str) -> bool {
        self.0.searched().schemas().any(|searched| searched == schema)
    }

    /// Formats a stored expression for `pg_get_expr`. In `nextval('schema.name')`, omits the schema if it is on the
    /// search path.
    fn deparse_expression(&self, expression: &str, pretty: Option<&Datum>) -> String {
        let (plain, short) = expression.split_once(FORMS).unwrap_or((expression, expression));
        let expression = if is_true(pretty) { short } else { plain };
        const BEGIN: &str = "nextval('";
        let named = expression.strip_prefix(BEGIN).and_then(|rest| {
            let parts = oids::split_name(rest.strip_suffix("'::regclass)")?);
            let [schema, name] = parts.as_slice() else { return None };
            self.is_on_search_path(schema).then(|| format!("{BEGIN}{}'::regclass)", quoted(name)))
        });
        named.unwrap_or_else(|| expression.to_owned())
    }

    fn table_of(&self, datum: &Datum) -> Option<&Arc<TableDescriptor>> {
        self.0.by_id(id_of(datum)?)
    }

    /// Returns the TOAST table whose oid, or whose index's oid, is in `datum`.
    fn toast_of(&self, datum: &Datum) -> Option<ToastTable<'_>> {
        ToastTable::with_oid(&self.0, as_oid(datum)?)
    }

    /// Returns the oid in the column `result_column` of the row of `pg_class` that has this oid in the column
    /// `key_column`.
    fn class_column(&self, key_column: &str, oid: &Datum, result_column: &str) -> SqlResult<Option<u32>> {
        let Some(classes) = crate::table(&self.0, PG_CATALOG, "pg_class")? else { return Ok(None) };
        let row = as_oid(oid).and_then(|oid| classes.find(key_column, &Value::Oid(oid))?.pop());
        Ok(row.zip(classes.place(result_column)).and_then(|(row, column)| classes.rows()[row][column].as_oid()))
    }

    /// Implements `pg_get_replica_identity_index`. As in PostgreSQL, it fails with 42809 for an index or a composite
    /// type, and with XX000 for an unknown oid.
    fn replica_identity_index(&self, relation: &Datum) -> SqlResult<Datum> {
        if let Some(table) = self.table_of(relation) {
            return Ok(table.replica_identity_index().map_or(Datum::Null, |(oid, _)| Datum::Oid(oid)));
        }
        let Some(classes) = crate::table(&self.0, PG_CATALOG, "pg_class")? else { return Ok(Datum::Null) };
        let oid = as_oid(relation).unwrap_or(0);
        let row = classes.find("oid", &Value::Oid(oid)).and_then(|mut rows| rows.pop());
        let row = row.ok_or_else(|| SqlError::internal(format!("could not open relation with OID {oid}")))?;
        let values = &classes.rows()[row];
        let kind = match classes.place("relkind").map(|at| &values[at]) {
            Some(Value::Char(b'i' | b'I')) => "indexes",
            Some(Value::Char(b'c')) => "composite types",
            _ => return Ok(Datum::Null),
        };
        let name = classes.place("relname").and_then(|at| values[at].as_str()).unwrap_or_default();
        Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, format!("cannot open relation \"{name}\""))
            .with_detail(format!("This operation is not supported for {kind}.")))
    }

    /// Returns the index of any kind whose oid is in `datum`.
    fn find_index(&self, datum: &Datum) -> Option<indexes::Index<'_>> {
        indexes::of(self.owning_table(datum)?).find(|index| Some(index.oid) == as_oid(datum))
    }

    /// Returns the table whose oid is in `datum`. For the oid of an index or constraint, returns the table that has it.
    fn owning_table(&self, datum: &Datum) -> Option<&Arc<TableDescriptor>> {
        self.0.table_with(as_oid(datum)?)
    }

    fn table_by_primary_key_oid(
        &self,
        datum: &Datum,
        id_of: fn(&TableDescriptor) -> u32,
    ) -> Option<&Arc<TableDescriptor>> {
        let id = as_oid(datum)?;
        self.0.table_with(id).filter(|table| table.primary_key.is_some() && id_of(table) == id)
    }

    /// Returns true if the schema of a function, type or operator class is on the search path. Built-ins always are.
    fn is_object_on_search_path(&self, datum: &Datum) -> bool {
        let object = as_oid(datum).and_then(pg::oids::object_of).and_then(|id| self.0.object(id));
        object.is_none_or(|object| self.is_on_search_path(&object.schema))
    }

    /// Returns true if the relation's unqualified name resolves to it.
    fn is_visible(&self, datum: &Datum) -> bool {
        if self.toast_of(datum).is_some() {
            return false;
        }
        let relation = self.owning_table(datum);
        let view = as_oid(datum).and_then(pg::oids::object_of).and_then(|id| self.0.object(id));
        let index = relation.and_then(|table| oids::indexes(table).find(|(oid, _)| Some(*oid) == as_oid(datum)));
        let (schema, name) = match (relation, self.sequence_of(datum), view) {
            (Some(table), ..) => (&table.schema, index.map_or(&table.name, |(_, name)| name)),
            (_, Some(sequence), _) => (&sequence.schema, &sequence.name),
            (.., Some(view)) => (&view.schema, &view.name),
            _ => {
                let system = pg::relations::all().iter().find(|candidate| Some(candidate.oid) == as_oid(datum));
                return system
                    .is_some_and(|relation| relation.schema == PG_CATALOG || self.is_on_search_path(relation.schema))
                    || as_oid(datum).and_then(crate::relations::system_indexes::find).is_some();
            }
        };
        self.is_on_search_path(schema)
            && !self
                .0
                .searched()
                .schemas()
                .take_while(|searched| searched != schema)
                .any(|before| self.0.has_relation(before, name))
    }

    /// `format_type`: returns a type's name and modifier, schema-qualified if the search path requires it.
    pub fn type_name(&self, datum: &Datum, type_mod: &Datum) -> Datum {
        if let Some((oid, table)) = as_oid(datum).zip(self.owning_table(datum)) {
            let array = if oid == pg::oids::row_type_array(oids::of(table.id)) { "[]" } else { "" };
            return Datum::text(format!("{}{array}", self.0.shown_relation(&table.schema, &table.name)));
        }
        let user_object = as_oid(datum).and_then(|oid| Some((oid, self.0.object(pg::oids::object_of(oid)?)?)));
        let Some((oid, object)) = user_object else { return format_type(datum, type_mod) };
        let visible = self.0.searched().schemas().any(|searched| searched == object.schema);
        let schema = if visible { String::new() } else { format!("{}.", quoted(&object.schema)) };
        let array = if pg::types::is_array(oid) { "[]" } else { "" };
        let name = if pg::types::is_multirange(oid) { object.others.first() } else { None };
        let modifier = as_oid(type_mod).map_or_else(String::new, |number| pg::types::modifier_text(oid, number as i32));
        Datum::text(format!("{schema}{}{modifier}{array}", quoted(name.unwrap_or(&object.name))))
    }

    fn index_of(&self, datum: &Datum) -> Option<(&Arc<TableDescriptor>, &IndexDescriptor)> {
        let id = id_of(datum)?;
        self.owning_table(datum).and_then(|table| Some((table, table.indexes.iter().find(|index| index.id == id)?)))
    }

    /// If the oid is a table or index in a partition tree, returns the table and the oid.
    fn partition_tree_member(&self, datum: &Datum) -> Option<(&TableDescriptor, u32)> {
        let (table, oid) = (self.owning_table(datum)?, as_oid(datum)?);
        let is_relation = oid == oids::of(table.id) || oids::indexes(table).any(|(index, _)| index == oid);
        let is_member = table.family.partitioned_by.is_some() || self.parent_oid(table, oid).is_some();
        (is_relation && is_member).then_some((table, oid))
    }

    /// Returns the oids that link the partition `table` to its parent, as `[child, parent]` pairs: one for the table,
    /// and one for each index or constraint that it inherits.
    fn child_parent_oids(&self, table: &TableDescriptor) -> impl Iterator<Item = [u32; 2]> {
        let link = self.0.partitioned(table.id).map(|parent| [table.id, parent.id].map(oids::of));
        link.into_iter()
            .chain(partition_members(&self.0, table).into_iter().map(|member| [member.own.oid, member.above.oid]))
    }

    fn parent_oid(&self, partition: &TableDescriptor, oid: u32) -> Option<u32> {
        self.child_parent_oids(partition).find(|[pair, _]| *pair == oid).map(|[_, above]| above)
    }

    fn child_oid(&self, partition: &TableDescriptor, oid: u32) -> Option<u32> {
        self.child_parent_oids(partition).find(|[_, above]| *above == oid).map(|[pair, _]| pair)
    }

    /// Returns an analyser catalog that contains the object with this oid.
    fn catalog_containing(&self, oid: u32) -> SqlResult<Arc<pg::AnalyzerCatalog>> {
        match pg::oids::object_of(oid).and_then(|id| self.0.object(id)) {
            Some(object) => analyzer_catalog::about(object.id, &self.0),
            None => Ok(Arc::new(pg::AnalyzerCatalog::new())),
        }
    }

    /// Calls a built-in function that inspects a catalog object, such as `pg_describe_object`. `function` is the
    /// function's oid, and `subject` the inspected object's oid.
    fn call_object_function(&self, function: u32, subject: &Datum, arguments: &[Datum]) -> SqlResult<Datum> {
        let value = |datum: &Datum| values::value(datum, datum.pg_type().plain());
        let arguments = arguments.iter().map(value).collect::<SqlResult<Vec<_>>>()?;
        Ok(
            match self.catalog_containing(as_oid(subject).unwrap_or(0))?.inquire(
                function,
                &arguments,
                &self.schemas(),
            )? {
                Value::Text(text) => Datum::text(text),
                _ => Datum::Null,
            },
        )
    }

    /// Calls `pg_get_statisticsobjdef` or one of its kin, given by its oid.
    fn statistics_object_def(&self, function: u32, object: &Datum) -> SqlResult<Datum> {
        let oid = as_oid(object).unwrap_or(0);
        Ok(match self.catalog_containing(oid)?.shown_statistics(function, oid, &self.schemas())? {
            texts @ Value::Array(_) => {
                values::datum(texts, PgType::from_oid(pg::oid::TEXT_ARRAY).unwrap_or(PgType::Unknown).plain())?
            }
            Value::Text(text) => Datum::text(text),
            _ => Datum::Null,
        })
    }

    /// Calls `pg_relation_is_updatable` or `pg_column_is_updatable` for a relation that is no table. The last argument
    /// says whether INSTEAD OF triggers count.
    fn is_updatable(&self, function: u32, arguments: &[Datum]) -> SqlResult<Datum> {
        let oid = as_oid(&arguments[0]).unwrap_or(0);
        let mut names = match pg::oids::object_of(oid).and_then(|id| self.0.object(id)) {
            Some(view) => Arc::unwrap_or_clone(analyzer_catalog::with_rules(view.id, &self.0)?),
            None => pg::AnalyzerCatalog::new(),
        };
        if is_true(arguments.last()) {
            names.add_rules_for_instead_triggers()?;
        }
        let mut all = vec![Value::Oid(oid)];
        for datum in &arguments[1..] {
            all.push(values::value(datum, datum.pg_type().plain())?);
        }
        Ok(match names.inquire(function, &all, &self.schemas())? {
            Value::Bool(truth) => Datum::Bool(truth),
            Value::Int4(events) => Datum::Int4(events),
            _ => Datum::Null,
        })
    }

    /// Implements `pg_get_expr`, whose first argument is a placeholder or the text of an expression.
    fn get_expr(&self, arguments: &[Datum]) -> SqlResult<Datum> {
        let (stored, pretty) = (as_text(&arguments[0]), arguments.get(2));
        let oid_after = |prefix: &str| stored.strip_prefix(prefix).and_then(|oid| oid.parse::<u32>().ok());
        match (oid_after(EXPRESSION_OF), oid_after(CONDITION_OF)) {
            (Some(oid), _) => self.stored_expression(oid, is_true(pretty)),
            (_, Some(oid)) => self.trigger_condition(oid, is_true(pretty)),
            (None, None) => Ok(Datum::text(self.deparse_expression(stored, pretty))),
        }
    }

    /// Returns the WHEN condition of the trigger `oid`, as its definition shows it.
    fn trigger_condition(&self, oid: u32, pretty: bool) -> SqlResult<Datum> {
        let definition = shown(&self.0, DefinitionFunction::Trigger, &[Datum::Oid(oid), Datum::Bool(pretty)])?;
        let rest = as_text(&definition).split_once(" WHEN (").map(|(_, rest)| rest);
        let condition = rest.and_then(|rest| rest.rsplit_once(") EXECUTE FUNCTION "));
        Ok(condition.map_or(Datum::Null, |(condition, _)| Datum::text(condition)))
    }

    /// Implements `pg_get_expr` for an [`expression_placeholder`] placeholder. Returns the argument defaults of the function
    /// `oid`, or the condition of the CHECK constraint `oid`.
    fn stored_expression(&self, oid: u32, pretty: bool) -> SqlResult<Datum> {
        if let Some(defaults) = self.catalog_containing(oid)?.shown_argument_defaults(oid, &self.schemas())? {
            return Ok(Datum::text(defaults));
        }
        let definition = self.get_constraintdef(&[Datum::Oid(oid), Datum::Bool(pretty)])?;
        let condition = as_text(&definition).strip_prefix("CHECK (").and_then(|rest| rest.rsplit_once(')'));
        Ok(condition.map_or(Datum::Null, |(condition, _)| Datum::text(condition)))
    }

    /// Implements `pg_get_constraintdef`, for the constraints of both domains and tables.
    fn get_constraintdef(&self, arguments: &[Datum]) -> SqlResult<Datum> {
        match as_oid(&arguments[0]).and_then(pg::oids::object_of) {
            Some(_) => shown(&self.0, DefinitionFunction::Constraint, arguments),
            None => Ok(self.constraint_definition(&arguments[0], arguments.get(1))),
        }
    }

    /// Implements `pg_get_ruledef`, also for the `_RETURN` rule of a view.
    fn get_ruledef(&self, arguments: &[Datum]) -> SqlResult<Datum> {
        let object = as_oid(&arguments[0]).and_then(pg::oids::table_of).and_then(|id| self.0.object(id));
        let Some(view) = object.filter(|object| matches!(object.kind, ObjectKind::View | ObjectKind::Query)) else {
            return shown(&self.0, DefinitionFunction::Rule, arguments);
        };
        let table = view.rule_of.and_then(|id| self.0.by_id(id));
        let (schema, name) = table.map_or((&view.schema, &view.name), |table| (&table.schema, &table.name));
        let is_short = is_true(arguments.get(1)) && self.is_on_search_path(schema);
        let schema = if is_short { String::new() } else { format!("{}.", quoted(schema)) };
        let query =
            shown(&self.0, DefinitionFunction::View, &[&[Datum::Oid(oids::view(view.id))], &arguments[1..]].concat())?;
        Ok(Datum::text(format!(
            "CREATE RULE \"_RETURN\" AS\n    ON SELECT TO {schema}{} DO INSTEAD {}",
            quoted(name),
            as_text(&query)
        )))
    }

    /// Returns the SQL text of each column, and the CREATE INDEX statement, of the index whose oid is in `datum`.
    /// Returns `None` unless it is an expression index, a partial index or a non-btree index.
    fn expression_index_def(&self, datum: &Datum, pretty: bool) -> Option<(Vec<String>, String)> {
        let id = id_of(datum)?;
        let mut on_expressions = self
            .owning_table(datum)
            .into_iter()
            .flat_map(|table| table.expression_indexes.iter().map(move |index| (table, index)));
        let (table, index) = on_expressions.find(|(_, index)| index.id == id)?;
        let mut shown_index = indexes::shown(&self.0, table, index);
        shown_index.columns.extend(index.clauses().included.iter().map(|name| quoted(name)));
        Some((shown_index.columns, if pretty { shown_index.definition.pretty } else { shown_index.definition.plain }))
    }

    fn sequence_of(&self, datum: &Datum) -> Option<&Sequence> {
        self.0.sequence(id_of(datum)?)
    }

    fn constraint_definition(&self, datum: &Datum, pretty: Option<&Datum>) -> Datum {
        if let Some(table) = self.table_by_primary_key_oid(datum, oids::primary_constraint) {
            return Datum::text(primary_key_definition(table));
        }
        if let Some(definition) = as_oid(datum).and_then(crate::relations::system_indexes::constraint_definition) {
            return Datum::text(definition);
        }
        let check = self
            .owning_table(datum)
            .and_then(|table| Some((table, table.checks.iter().find(|check| Some(check.id) == id_of(datum))?)));
        if let Some((table, check)) = check {
            let schemas = self.schemas();
            let names = analyzer_catalog::of_table(table, &self.0);
            let deparsed = names.and_then(|names| Ok(names.shown_check(table.id, &check.expr, &schemas)?));
            let text = match deparsed {
                Ok(deparsed) if is_true(pretty) => deparsed.pretty,
                Ok(deparsed) => deparsed.plain,
                Err(_) => format!("({})", self.0.without_aliases(&check.expr)),
            };
            let validity = validity_words(check.enforced, !check.not_valid);
            return Datum::text(format!("CHECK ({text}){}{validity}", inheritance_words(check.no_inherit)));
        }
        if let Some(table) = self.owning_table(datum)
            && let Some(found) = table.not_nulls().find(|found| Some(oids::not_null(table, found.at)) == as_oid(datum))
        {
            let (column, validity) = (quoted(&table.columns[found.at].name), validity_words(true, !found.not_valid));
            return Datum::text(format!("NOT NULL {column}{}{validity}", inheritance_words(found.no_inherit)));
        }
        if let Some((table, oid)) = self.owning_table(datum).zip(as_oid(datum))
            && let Some(definition) = catalog::indexes::exclusions::definition(&self.0, table, oid, is_true(pretty))
        {
            return definition;
        }
        if let Some(definition) = self.foreign_key_definition(datum) {
            return definition;
        }
        let unique = self.owning_table(datum).and_then(|table| {
            let is = |index: &&IndexDescriptor| Some(oids::unique_constraint(index)) == as_oid(datum);
            table.indexes.iter().filter(|index| index.constraint).find(is).map(|index| (table, index))
        });
        unique.map_or(Datum::Null, |(table, index)| Datum::text(unique_definition(table, index)))
    }

    fn foreign_key_definition(&self, datum: &Datum) -> Option<Datum> {
        if let Some(constraint) = self.0.partition_constraint_with(as_oid(datum)?) {
            let key = self.0.key_within(constraint.key, constraint.partition).ok()?;
            return Some(Datum::text(key.definition(
                constraint.child,
                constraint.partition,
                !self.is_on_search_path(&constraint.partition.schema),
            )));
        }
        let id = id_of(datum)?;
        let found = |table: &Arc<TableDescriptor>| {
            Some((Arc::clone(table), table.foreign_keys.iter().find(|key| key.id == id)?.clone()))
        };
        let (child, key) = self.owning_table(datum).and_then(found)?;
        let parent = self.0.by_id(key.parent)?;
        Some(Datum::text(key.definition(&child, parent, !self.is_on_search_path(&parent.schema))))
    }

    /// `pg_get_indexdef`: returns the index definition, or the text of one column if `column` is positive.
    fn index_definition(&self, datum: &Datum, column: Option<&Datum>, pretty: bool) -> Datum {
        let (columns, definition) =
            match (self.table_by_primary_key_oid(datum, oids::primary_index), self.index_of(datum)) {
                (Some(table), _) => (
                    column_names(table, &[&table.key[..], &table.key_included()[..]].concat()),
                    primary_index_definition(table),
                ),
                (None, Some((table, index))) => {
                    let definition = self.0.with_visible_classes(index_definition(table, index));
                    (index.positions().map(|at| quoted(&table.columns[at].name)).collect(), definition)
                }
                _ if let Some(index) = as_oid(datum).and_then(crate::relations::system_indexes::find) => {
                    (index.column_names(), index.definition())
                }
                (None, None)
                    if let Some(toast) =
                        self.toast_of(datum).filter(|candidate| Some(candidate.index()) == as_oid(datum)) =>
                {
                    let ([(_, table), (_, index)], schema) = (toast.relations(), toast.schema());
                    let columns = Vec::from_iter(
                        crate::relations::pg_attribute::TOAST_COLUMNS[..2].iter().map(|column| column.0.to_owned()),
                    );
                    let keys = columns.join(", ");
                    (columns, format!("CREATE UNIQUE INDEX {index} ON {schema}.{table} USING btree ({keys})"))
                }
                (None, None) => match self.expression_index_def(datum, pretty) {
                    Some(on_expressions) => on_expressions,
                    None => return Datum::Null,
                },
            };
        match column.and_then(Datum::as_i64) {
            Some(at) if at > 0 => columns.get(at as usize - 1).map_or(Datum::Null, |name| Datum::text(name.as_str())),
            _ if pretty => Datum::text(self.with_visible_table(datum, definition)),
            _ => Datum::text(definition),
        }
    }

    /// Removes the table's schema from the `definition` of an index, if the search path finds the table without it.
    fn with_visible_table(&self, index: &Datum, definition: String) -> String {
        let (schema, name) = match self.owning_table(index) {
            Some(table) if self.is_visible(&Datum::Oid(oids::of(table.id))) => {
                (quoted(&table.schema), quoted(&table.name))
            }
            _ => return definition,
        };
        definition.replacen(&format!(" {schema}.{name} USING "), &format!(" {name} USING "), 1)
    }

    fn serial_sequence(&self, table: &Datum, column: &Datum) -> SqlResult<Datum> {
        let (Datum::Text(table), Datum::Text(column)) = (table, column) else { return Ok(Datum::Null) };
        let found = pg::oids::id_of(oids::relation(&self.0, table.as_str())?).and_then(|id| self.0.by_id(id));
        let found = found.ok_or_else(|| {
            SqlError::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is not a table", table.as_str()))
        })?;
        if catalog::access::SYSTEM_COLUMNS.contains(&column.as_str()) {
            return Ok(Datum::Null);
        }
        let at =
            found.position(column.as_str()).ok_or_else(|| SqlError::undefined_column(column.as_str(), &found.name))?;
        let owner = Owner { table: found.id, column: found.columns[at].id };
        let owned = self.0.sequences().find(|sequence| sequence.owner == Some(owner));
        Ok(owned.map_or(Datum::Null, |sequence| {
            Datum::text(format!("{}.{}", quoted(&sequence.schema), quoted(&sequence.name)))
        }))
    }
}

fn inheritance_words(no_inherit: bool) -> &'static str {
    if no_inherit { " NO INHERIT" } else { "" }
}

fn column_names(table: &TableDescriptor, positions: &[usize]) -> Vec<String> {
    positions.iter().map(|at| quoted(&table.columns[*at].name)).collect()
}

/// Returns the primary key's definition in CREATE TABLE syntax.
pub fn primary_key_definition(table: &TableDescriptor) -> String {
    format!(
        "PRIMARY KEY ({}){}",
        column_names(table, &table.key).join(", "),
        include_clause(table, &table.key_included())
    )
}

/// Returns the definition of the UNIQUE or deferrable PRIMARY KEY constraint that `index` enforces.
pub fn unique_definition(table: &TableDescriptor, index: &IndexDescriptor) -> String {
    let columns = index.columns.iter().map(|column| quoted(&table.columns[column.at].name));
    let kind = match (index.primary, index.nulls_distinct) {
        (true, _) => "PRIMARY KEY",
        (false, true) => "UNIQUE",
        (false, false) => "UNIQUE NULLS NOT DISTINCT",
    };
    format!(
        "{kind} ({}){}{}",
        columns.collect::<Vec<_>>().join(", "),
        include_clause(table, &index.included),
        index.deferral.words()
    )
}

/// Returns the INCLUDE clause for the columns at these positions, or an empty string.
fn include_clause(table: &TableDescriptor, positions: &[usize]) -> String {
    let names = column_names(table, positions);
    if names.is_empty() { String::new() } else { format!(" INCLUDE ({})", names.join(", ")) }
}

/// Returns the CREATE INDEX statement for the index of the table's primary key.
pub fn primary_index_definition(table: &TableDescriptor) -> String {
    let parameters = with_clause(&index_parameters(table, oids::primary_index(table)));
    let (name, end) = (table.primary_key.as_deref().unwrap_or_default(), include_clause(table, &table.key_included()));
    format_create_index(table, true, name, &column_names(table, &table.key), &format!("{end}{parameters}"))
}

/// The storage parameters of the primary key or of a plain index, each as `name=value`.
pub fn index_parameters(table: &TableDescriptor, oid: u32) -> Vec<String> {
    let index = table.indexes.iter().find(|index| oids::of(index.id) == oid);
    let (hints, shards) = match index {
        Some(index) => (table.annotations(AnnotationKind::Parameters, index.id), index.hash_shards),
        None if oid == oids::primary_index(table) => {
            (table.annotations(AnnotationKind::KeyParameters, WHOLE), table.hash_shards)
        }
        None => return Vec::new(),
    };
    let (hints, shards) = (hints.map(str::to_owned), Some(shards).filter(|count| *count > 0));
    hints.chain(shards.map(|count| format!("{}={count}", catalog::descriptor::HASH_SHARDS))).collect()
}

/// Returns the DESC and NULLS clauses of an index key, omitting the defaults.
pub fn order_words(descending: bool, nulls_first: bool) -> &'static str {
    match (descending, nulls_first) {
        (false, false) => "",
        (false, true) => " NULLS FIRST",
        (true, true) => " DESC",
        (true, false) => " DESC NULLS LAST",
    }
}

/// Returns the CREATE INDEX statement of a plain secondary index, as `pg_get_indexdef` shows it.
pub fn index_definition(table: &TableDescriptor, index: &IndexDescriptor) -> String {
    let mut classes = table.annotations(AnnotationKind::OperatorClasses, index.id);
    let column = |column: &IndexColumn| {
        let name = format!("{} {}", quoted(&table.columns[column.at].name), classes.next().unwrap_or_default());
        format!("{}{}", name.trim_end(), order_words(column.descending, column.nulls_first))
    };
    let columns: Vec<String> = index.columns.iter().map(column).collect();
    let parameters = with_clause(&index_parameters(table, oids::of(index.id)));
    let included = include_clause(table, &index.included);
    let nulls = if index.unique && !index.nulls_distinct { " NULLS NOT DISTINCT" } else { "" };
    format_create_index(table, index.unique, &index.name, &columns, &format!("{included}{nulls}{parameters}"))
}

fn format_create_index(table: &TableDescriptor, unique: bool, name: &str, columns: &[String], end: &str) -> String {
    format!(
        "CREATE {}INDEX {} ON {}{}.{} USING btree ({}){end}",
        if unique { "UNIQUE " } else { "" },
        quoted(name),
        // As in PostgreSQL, the index of a partitioned table is shown with ONLY, because each partition's index has its
        // own definition.
        if table.family.partitioned_by.is_some() { "ONLY " } else { "" },
        quoted(&table.schema),
        quoted(&table.name),
        columns.join(", ")
    )
}
