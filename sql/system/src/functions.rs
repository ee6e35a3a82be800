//! The system information functions that read the catalog: names, definitions and privileges of objects.

pub mod definitions;
mod table_definitions;

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, Sequence, TableDescriptor,
    dependency::partition_members,
    error::{SqlError, SqlResult, sql_error},
    indexes,
    name::{PG_CATALOG, quoted},
    oids,
    sequence::Owner,
    toast::ToastTable,
    types::{Datum, PgType},
};
use pg::{Address, Value};

pub(crate) use self::definitions::{condition_placeholder, expression_placeholder};
pub use self::table_definitions::{index_definition, index_parameters, primary_key_definition, unique_definition};
use crate::{
    access::privilege_inquiry,
    objects::user_objects::{self, Description},
};

/// PostgreSQL's number for UTF8 in `pg_database.encoding`.
pub const UTF8_ENCODING: i64 = 6;

/// The bits for UPDATE, INSERT and DELETE in the result of `pg_relation_is_updatable`.
const ALL_CHANGES: i32 = 1 << 2 | 1 << 3 | 1 << 4;
/// The bits for UPDATE and DELETE, both of which an updatable column needs.
const COLUMN_CHANGES: i32 = 1 << 2 | 1 << 4;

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
        let pg_type = as_oid(&a[0]).filter(|oid| pg::catalog::type_of(*oid).is_some()).and_then(PgType::from_oid);
        Ok(pg_type.map_or(Datum::Null, |pg_type| Datum::Oid(pg_type.below_domains().oid())))
    }),
    ("pg_collation_actual_version", |names, a| {
        crate::objects::pg_collation::actual_version(&names.0, as_oid(&a[0]).unwrap_or(0))
    }),
    ("pg_database_collation_actual_version", |names, a| {
        let database = as_oid(&a[0]).and_then(|oid| names.0.database_by_id(oid));
        Ok(database
            .map_or(Datum::Null, |database| crate::objects::pg_collation::database_version(&names.0, database.id)))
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
    ("pg_collation_is_visible", |names, a| Ok(names.is_visible_as(pg::oid::REGCOLLATION, &a[0]))),
    ("pg_column_is_updatable", |names, a| match names.table_of(&a[0]) {
        Some(table) => Ok(Datum::Bool(table.family.materialized.is_none() && a[1].as_i64() > Some(0))),
        None => {
            let column = a[1].as_i64().and_then(|number| i16::try_from(number).ok()).filter(|number| *number > 0);
            let events = column.map(|column| names.updatable_events(a, Some(column))).transpose()?;
            Ok(Datum::Bool(events.is_some_and(|events| events & COLUMN_CHANGES == COLUMN_CHANGES)))
        }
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
                None => Ok(names.0.described_row(address).map_or(Datum::Null, Datum::text)),
            },
        }
    }),
    ("pg_filenode_relation", |names, a| {
        let is_default = matches!(as_oid(&a[0]), Some(0 | oids::TABLESPACE));
        let relation =
            names.class_column("relfilenode", &a[1], "oid")?.filter(|_| is_default && as_oid(&a[1]) != Some(0));
        let is_temporary = |oid: &u32| {
            names
                .0
                .securable(*oid)
                .and_then(|object| object.schema)
                .is_some_and(|schema| schema.starts_with(catalog::descriptor::TEMPORARY))
        };
        Ok(relation.filter(|oid| !is_temporary(oid)).map_or(Datum::Null, Datum::Oid))
    }),
    ("pg_function_is_visible", |names, a| Ok(names.is_visible_as(pg::oid::REGPROCEDURE, &a[0]))),
    ("pg_get_replica_identity_index", |names, a| names.replica_identity_index(&a[0])),
    ("pg_get_serial_sequence", |names, a| names.serial_sequence(&a[0], &a[1])),
    ("pg_get_userbyid", |names, a| {
        let oid = as_oid(&a[0]).unwrap_or(0);
        Ok(Datum::text(
            names.0.roles().by_oid(oid).map_or_else(|| format!("unknown (OID={oid})"), |role| role.name.clone()),
        ))
    }),
    ("pg_is_in_recovery", |names, _| Ok(Datum::Bool(names.0.is_standby()))),
    ("pg_is_other_temp_schema", |names, a| {
        let schema = as_oid(&a[0]).and_then(|oid| names.0.temporary_schema_name(oid));
        let own_schema = names.own_temp_schema();
        Ok(Datum::Bool(
            schema.is_some_and(|name| name != own_schema && name != catalog::toast::temporary_schema(own_schema)),
        ))
    }),
    ("pg_my_temp_schema", |names, _| {
        Ok(Datum::Oid(names.0.temporary_schema_oid(names.own_temp_schema()).unwrap_or(0)))
    }),
    ("pg_opclass_is_visible", |names, a| Ok(Datum::Bool(names.is_object_on_search_path(&a[0])))),
    ("pg_operator_is_visible", |names, a| Ok(names.is_visible_as(pg::oid::REGOPERATOR, &a[0]))),
    ("pg_opfamily_is_visible", |names, a| Ok(Datum::Bool(names.is_object_on_search_path(&a[0])))),
    ("pg_relation_filenode", |names, a| {
        Ok(names.class_column("oid", &a[0], "relfilenode")?.filter(|file| *file != 0).map_or(Datum::Null, Datum::Oid))
    }),
    // No relation has a file of its own.
    ("pg_relation_filepath", |_, _| Ok(Datum::Null)),
    ("pg_relation_is_publishable", |names, a| {
        let exists = as_oid(&a[0]).and_then(|oid| names.0.securable(oid)).is_some();
        Ok(if exists {
            Datum::Bool(names.table_of(&a[0]).is_some_and(|table| table.is_publishable()))
        } else {
            Datum::Null
        })
    }),
    ("pg_relation_is_updatable", |names, a| match names.table_of(&a[0]) {
        Some(table) => Ok(Datum::Int4(if table.family.materialized.is_none() { ALL_CHANGES } else { 0 })),
        None => names.updatable_events(a, None).map(Datum::Int4),
    }),
    ("pg_statistics_obj_is_visible", |names, a| Ok(Datum::Bool(names.is_object_on_search_path(&a[0])))),
    ("pg_table_is_visible", |names, a| Ok(Datum::Bool(names.is_visible(&a[0])))),
    ("pg_tablespace_location", |_, _| Ok(Datum::text(""))),
    ("pg_type_is_visible", |names, a| Ok(names.is_visible_as(pg::oid::REGTYPE, &a[0]))),
    ("shobj_description", |names, a| {
        let comment = crate::objects::pg_shdescription::comment(&names.0, as_text(&a[1]), as_oid(&a[0]).unwrap_or(0));
        Ok(comment.map_or(Datum::Null, Datum::text))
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
    let Some((_, body)) = FUNCTIONS.iter().chain(definitions::FUNCTIONS).find(|(pattern, _)| is(pattern)) else {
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

fn as_oid(datum: &Datum) -> Option<u32> {
    datum.as_i64().and_then(|value| u32::try_from(value).ok())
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

        let Some(object) = as_oid(oid) else { return Ok(Datum::Null) };
        let is_match = |Description { subject: described_subject, .. }: &Description| {
            described_subject.oid == object
                && i64::from(described_subject.column) == column
                && class.is_none_or(|class| class == described_subject.class)
        };

        let comment_text =
            user_objects::descriptions(&self.0, object)?.into_iter().find(is_match).map(|description| description.text);
        let comment_text = comment_text.or_else(|| user_objects::builtin_description(object, class, column));
        Ok(comment_text.map_or(Datum::Null, Datum::text))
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

    fn table_of(&self, datum: &Datum) -> Option<&Arc<TableDescriptor>> {
        self.0.by_id(as_oid(datum)?)
    }

    /// Returns the TOAST table whose oid, or whose index's oid, is in `datum`.
    fn toast_of(&self, datum: &Datum) -> Option<ToastTable<'_>> {
        ToastTable::with_oid(&self.0, as_oid(datum)?)
    }

    /// Returns the oid in the column `result_column` of the row of `pg_class` that has this oid in the column
    /// `key_column`.
    fn class_column(&self, key_column: &str, oid: &Datum, result_column: &str) -> SqlResult<Option<u32>> {
        let Some(oid) = as_oid(oid) else { return Ok(None) };
        let classes = crate::find_rows(&self.0, "pg_class", key_column, &Value::Oid(oid))?;
        Ok(classes.rows().last().zip(classes.place(result_column)).and_then(|(row, column)| row[column].as_oid()))
    }

    /// Implements `pg_get_replica_identity_index`. As in PostgreSQL, it fails with 42809 for an index or a composite
    /// type, and with XX000 for an unknown oid.
    fn replica_identity_index(&self, relation: &Datum) -> SqlResult<Datum> {
        if let Some(table) = self.table_of(relation) {
            return Ok(table.replica_identity_index().map_or(Datum::Null, |(oid, _)| Datum::Oid(oid)));
        }

        let oid = as_oid(relation).unwrap_or(0);
        let classes = crate::find_rows(&self.0, "pg_class", "oid", &Value::Oid(oid))?;
        let missing = || SqlError::internal(format!("could not open relation with OID {oid}"));
        let values = classes.rows().first().ok_or_else(missing)?;

        let kind = match classes.place("relkind").map(|at| &values[at]) {
            Some(Value::Char(b'i' | b'I')) => "indexes",
            Some(Value::Char(b'c')) => "composite types",
            _ => return Ok(Datum::Null),
        };
        let name = classes.place("relname").and_then(|at| values[at].as_str()).unwrap_or_default();
        Err(sql_error!(WRONG_OBJECT_TYPE, "cannot open relation \"{name}\"")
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

    /// Returns true if the schema of a function, type or operator class is on the search path. Built-ins always are.
    fn is_object_on_search_path(&self, datum: &Datum) -> bool {
        let object = as_oid(datum).and_then(|oid| self.0.object_with(oid));
        object.is_none_or(|object| self.is_on_search_path(&object.schema))
    }

    /// Returns true if the relation's unqualified name resolves to it.
    fn is_visible(&self, datum: &Datum) -> bool {
        if self.toast_of(datum).is_some() {
            return false;
        }

        let relation = self.owning_table(datum);
        let view = as_oid(datum).and_then(|oid| self.0.object_with(oid));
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

        if !self.is_on_search_path(schema) {
            return false;
        }
        let mut earlier_schemas = self.0.searched().schemas().take_while(|searched| searched != schema);
        !earlier_schemas.any(|earlier| self.0.has_relation(earlier, name))
    }

    /// `format_type`: returns a type's name and modifier, schema-qualified if the search path requires it.
    fn type_name(&self, datum: &Datum, type_mod: &Datum) -> Datum {
        let type_mod = type_mod.as_i64().and_then(|number| i32::try_from(number).ok());
        as_oid(datum)
            .map_or(Datum::Null, |oid| Datum::text(pg::kernel::format_type(&*self.0, &self.schemas(), oid, type_mod)))
    }

    /// Returns whether the search path finds an object, or NULL if there is none. `reg_type` is the identifier type of
    /// its kind, such as `regprocedure`.
    fn is_visible_as(&self, reg_type: u32, datum: &Datum) -> Datum {
        let is_visible = as_oid(datum).and_then(|oid| pg::kernel::is_visible(&*self.0, &self.schemas(), reg_type, oid));
        is_visible.map_or(Datum::Null, Datum::Bool)
    }

    /// If the oid is a table or index in a partition tree, returns the table and the oid.
    fn partition_tree_member(&self, datum: &Datum) -> Option<(&TableDescriptor, u32)> {
        let table = self.owning_table(datum)?;
        let oid = as_oid(datum)?;
        let is_relation = oid == table.id || oids::indexes(table).any(|(index, _)| index == oid);
        let is_member = table.family.partitioned_by.is_some() || self.parent_oid(table, oid).is_some();
        (is_relation && is_member).then_some((table, oid))
    }

    /// Returns the oids that link the partition `table` to its parent, as `[child, parent]` pairs: one for the table,
    /// and one for each index or constraint that it inherits.
    fn child_parent_oids(&self, table: &TableDescriptor) -> impl Iterator<Item = [u32; 2]> {
        let link = self.0.partitioned(table.id).map(|parent| [table.id, parent.id]);
        link.into_iter()
            .chain(partition_members(&self.0, table).into_iter().map(|member| [member.own.oid, member.above.oid]))
    }

    fn parent_oid(&self, partition: &TableDescriptor, oid: u32) -> Option<u32> {
        self.child_parent_oids(partition).find(|[pair, _]| *pair == oid).map(|[_, above]| above)
    }

    fn child_oid(&self, partition: &TableDescriptor, oid: u32) -> Option<u32> {
        self.child_parent_oids(partition).find(|[_, above]| *above == oid).map(|[pair, _]| pair)
    }

    /// Returns the bits of the changes that a relation other than a table accepts, or one of its columns. The first
    /// argument is the relation, and the last says whether INSTEAD OF triggers count.
    fn updatable_events(&self, arguments: &[Datum], column: Option<i16>) -> SqlResult<i32> {
        let catalog = self.0.shared();
        let session = pg::SessionSnapshot::without_path();
        let Some(relation) = as_oid(&arguments[0]).and_then(|oid| catalog.relation(oid)) else { return Ok(0) };
        Ok(analyzer::Analyzer::new(&catalog, &session).updatable_events(
            relation.oid,
            is_true(arguments.last()),
            column,
        )?)
    }

    fn sequence_of(&self, datum: &Datum) -> Option<&Sequence> {
        self.0.sequence(as_oid(datum)?)
    }

    fn serial_sequence(&self, table: &Datum, column: &Datum) -> SqlResult<Datum> {
        let (Datum::Text(table), Datum::Text(column)) = (table, column) else { return Ok(Datum::Null) };
        let descriptor = self.0.by_id(oids::relation(&self.0, table.as_str())?);
        let descriptor =
            descriptor.ok_or_else(|| sql_error!(WRONG_OBJECT_TYPE, "\"{}\" is not a table", table.as_str()))?;

        if catalog::access::SYSTEM_COLUMNS.contains(&column.as_str()) {
            return Ok(Datum::Null);
        }

        let position = descriptor
            .position(column.as_str())
            .ok_or_else(|| SqlError::undefined_column(column.as_str(), &descriptor.name))?;
        let owner = Owner { table: descriptor.id, column: descriptor.columns[position].id };
        let owned = self.0.owned_sequences(descriptor.id).find(|sequence| sequence.owner == Some(owner));
        Ok(owned.map_or(Datum::Null, |sequence| {
            Datum::text(format!("{}.{}", quoted(&sequence.schema), quoted(&sequence.name)))
        }))
    }
}
