//! `Securable`: one type for every kind of object that has an owner.

use std::sync::Arc;

use pg::{ObjectKind, TableName};

use super::Class;
use crate::{
    CatalogSnapshot, Database, ObjectDescriptor, SequenceDescriptor, TableDescriptor,
    descriptor::TEMPORARY,
    error::{SqlError, SqlResult, sql_error},
    name::PG_CATALOG,
    oids,
    role::{
        DATABASE_OWNER, MONITOR, POSTGRES_OID, READ_ALL_STATS,
        acl::{self, Acl, PUBLIC, Privileges},
        protection::{Protection, ProtectionKey, SHARED},
    },
};

/// System relations that PUBLIC may not read.
const PRIVATE_RELATIONS: [&str; 16] = [
    "pg_aios",
    "pg_authid",
    "pg_backend_memory_contexts",
    "pg_config",
    "pg_file_settings",
    "pg_hba_file_rules",
    "pg_ident_file_mappings",
    "pg_largeobject",
    "pg_replication_origin_status",
    "pg_shadow",
    "pg_shmem_allocations",
    "pg_shmem_allocations_numa",
    "pg_statistic",
    "pg_statistic_ext_data",
    "pg_subscription",
    "pg_user_mapping",
];
/// The private system relations that `pg_read_all_stats` may read.
const MEMORY_VIEWS: [&str; 4] =
    ["pg_aios", "pg_backend_memory_contexts", "pg_shmem_allocations", "pg_shmem_allocations_numa"];
/// The system columns of a table. Their `attnum` counts down from -1.
pub const SYSTEM_COLUMNS: [&str; 6] = ["ctid", "xmin", "cmin", "xmax", "cmax", "tableoid"];
/// The oids and names of the rows of `pg_language`.
const LANGUAGES: [(u32, &str); 4] = [(12, "internal"), (13, "c"), (14, "sql"), (13_708, "plpgsql")];

/// An object that has an owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Securable {
    /// The kind of object.
    pub class: Class,
    /// The object's oid. For a user-defined type, which owns a range of oids, this is the first oid of that range.
    pub oid: u32,
    /// The schema; `None` for an object that is in no schema, such as a database or an extension.
    pub schema: Option<String>,
    /// The object's name, without its schema.
    pub name: String,
}

/// Returns all privileges that can be granted on objects of a class.
pub fn all_privileges(class: Class) -> Privileges {
    match class {
        Class::Table | Class::View | Class::MaterializedView | Class::Index => {
            acl::OF_COLUMNS | acl::DELETE | acl::TRUNCATE | acl::TRIGGER | acl::MAINTAIN
        }
        Class::Sequence => acl::SELECT | acl::UPDATE | acl::USAGE,
        Class::LargeObject => acl::SELECT | acl::UPDATE,
        Class::Statistics | Class::TextSearchConfiguration | Class::TextSearchDictionary => 0,
        Class::Function | Class::Procedure | Class::Routine | Class::Aggregate => acl::EXECUTE,
        Class::Type | Class::Domain | Class::Language => acl::USAGE,
        Class::Schema => acl::USAGE | acl::CREATE,
        Class::Database => acl::CREATE | acl::TEMPORARY | acl::CONNECT,
        Class::Operator | Class::OperatorClass | Class::OperatorFamily | Class::Extension => 0,
        Class::Collation => 0,
        Class::Publication | Class::EventTrigger | Class::Subscription => 0,
    }
}

/// Returns the ACL of an object on which nothing was granted or revoked (PostgreSQL manual, table 5.2).
pub fn default_acl(class: Class, owner: u32) -> Acl {
    let all = all_privileges(class);
    let public = if matches!(class, Class::Sequence | Class::Schema) {
        0
    } else {
        acl::EXECUTE | acl::USAGE | acl::TEMPORARY | acl::CONNECT
    };
    Acl::of(owner, &[(PUBLIC, all & public), (owner, all)])
}

impl Securable {
    fn new(class: Class, oid: u32, schema: Option<&str>, name: &str) -> Self {
        Securable { class, oid, schema: schema.map(str::to_owned), name: name.to_owned() }
    }

    /// Creates the securable for a table or a materialized view.
    pub fn table(table: &TableDescriptor) -> Self {
        let class = if table.family.materialized.is_some() { Class::MaterializedView } else { Class::Table };
        Securable::new(class, table.id, Some(&table.schema), &table.name)
    }

    /// Describes an index for privilege checks. An index has no owner or privileges of its own, so it gets the oid of
    /// its table.
    pub fn index(table: &TableDescriptor, name: &str) -> Self {
        Securable::new(Class::Index, table.id, Some(&table.schema), name)
    }

    /// Creates the securable for a sequence.
    pub fn sequence(sequence: &SequenceDescriptor) -> Self {
        Securable::new(Class::Sequence, sequence.id, Some(&sequence.schema), &sequence.name)
    }

    /// Creates the securable for a database.
    pub fn database(database: &Database) -> Self {
        Securable::new(Class::Database, database.id, None, &database.name)
    }

    /// Looks up a language by name. Fails with 42704 if it does not exist.
    pub fn language(name: &str) -> SqlResult<Self> {
        let language = LANGUAGES.iter().find(|(_, candidate)| *candidate == name);
        let missing = || sql_error!(UNDEFINED_OBJECT, "language \"{name}\" does not exist");
        language.map(|(oid, name)| Securable::new(Class::Language, *oid, None, name)).ok_or_else(missing)
    }

    /// Describes a stored object, such as a view or function, for privilege checks. Returns `None` if it has no owner
    /// of its own because it is part of another object, as a trigger is.
    pub fn object(object: &ObjectDescriptor) -> Option<Self> {
        // The first statement is generated, or comes from an extension's script, so its form is fixed.
        let begins_with =
            |head: &str| object.statements.first().is_some_and(|text| text.trim_start().starts_with(head));

        let class = match object.kind {
            ObjectKind::View => Class::View,
            ObjectKind::Statistics => Class::Statistics,
            ObjectKind::TextSearchConfiguration => Class::TextSearchConfiguration,
            ObjectKind::TextSearchDictionary => Class::TextSearchDictionary,
            ObjectKind::Collation => Class::Collation,
            ObjectKind::Type => Class::Type,
            ObjectKind::Function if begins_with("CREATE PROCEDURE ") => Class::Procedure,
            ObjectKind::Function if begins_with("CREATE AGGREGATE ") => Class::Aggregate,
            ObjectKind::Function => Class::Function,
            ObjectKind::Operator => Class::Operator,
            ObjectKind::OperatorClass => Class::OperatorClass,
            ObjectKind::OperatorFamily => Class::OperatorFamily,
            ObjectKind::Schema if !object.is_initial_schema() => Class::Schema,
            ObjectKind::Extension => Class::Extension,
            ObjectKind::Publication => Class::Publication,
            ObjectKind::EventTrigger => Class::EventTrigger,
            ObjectKind::Subscription => Class::Subscription,
            _ => return None,
        };

        let schema = (object.kind.has_sql_definition() && !matches!(class, Class::Schema | Class::Extension))
            .then_some(object.schema.as_str());
        Some(Securable::new(class, object.id, schema, &object.name))
    }

    fn from_system_relation(relation: &pg::relations::SystemRelation) -> Self {
        let class = if relation.is_view { Class::View } else { Class::Table };
        Securable::new(class, relation.oid, Some(relation.schema), relation.name)
    }

    /// Returns true for a built-in object, including the databases that every cluster has.
    pub fn is_builtin(&self) -> bool {
        self.oid < pg::oids::FIRST_USER
    }

    /// Returns true for a system relation that PUBLIC may not read, because it shows secrets or the values of tables.
    pub(super) fn is_private_catalog(&self) -> bool {
        self.is_builtin() && PRIVATE_RELATIONS.contains(&self.name.as_str())
    }

    /// Returns the owner and ACL that apply while the object has no stored `Protection` record.
    pub fn initial_protection(&self) -> Protection {
        let owner = if self.oid == oids::PUBLIC_NAMESPACE { DATABASE_OWNER } else { POSTGRES_OID };
        let owner_privileges = (owner, all_privileges(self.class));
        let granted = match self.class {
            _ if !self.is_builtin() => None,
            Class::Schema if self.oid == oids::TOAST_NAMESPACE => None,
            Class::Schema => Some([owner_privileges, (PUBLIC, acl::USAGE)]),
            Class::View if MEMORY_VIEWS.contains(&self.name.as_str()) => {
                Some([owner_privileges, (READ_ALL_STATS, acl::SELECT)])
            }
            Class::View if self.name == "pg_settings" => Some([owner_privileges, (PUBLIC, acl::SELECT | acl::UPDATE)]),
            Class::Table | Class::View if !PRIVATE_RELATIONS.contains(&self.name.as_str()) => {
                Some([owner_privileges, (PUBLIC, acl::SELECT)])
            }
            Class::Function if !pg::catalog::builtin::is_public_function(self.oid) => {
                let granted = match pg::catalog::builtin::predefined_grantee(self.oid) {
                    Some("pg_monitor") => (MONITOR, acl::EXECUTE),
                    Some("pg_read_all_stats") => (READ_ALL_STATS, acl::EXECUTE),
                    _ => (PUBLIC, 0),
                };
                Some([owner_privileges, granted])
            }
            Class::Database if self.oid != oids::DATABASE => Some([(PUBLIC, acl::CONNECT), owner_privileges]),
            _ => None,
        };

        let mut protection =
            Protection { owner, acl: granted.map(|granted| Acl::of(owner, &granted)), ..Protection::default() };
        if self.oid == pg::catalog::PG_SUBSCRIPTION && self.class == Class::Table {
            // PUBLIC may read all columns but the connection string, which may hold a password.
            let columns =
                pg::relations::named(PG_CATALOG, &self.name).into_iter().flat_map(|relation| &relation.columns);
            let public = (1..).zip(columns).filter(|(_, (name, _))| *name != "subconninfo");
            protection.columns = public.map(|(number, _)| (number, Acl::of(owner, &[(PUBLIC, acl::SELECT)]))).collect();
        }
        protection
    }
}

impl CatalogSnapshot {
    /// Returns the key of the object's `Protection` record.
    pub fn protection_key(&self, object: &Securable) -> ProtectionKey {
        (if object.class == Class::Database { SHARED } else { self.searched().database }, object.oid)
    }

    /// Returns the object's owner, ACLs and policies. An object without a stored record gets the built-in defaults.
    pub fn protection(&self, object: &Securable) -> Arc<Protection> {
        let stored = self.protections().get(&self.protection_key(object));
        stored.map_or_else(|| Arc::new(object.initial_protection()), Arc::clone)
    }

    /// Returns the objects that have a stored `Protection` record (owner, ACLs and policies). The candidates are all
    /// databases, and the objects inside the session's database.
    pub fn protected(&self) -> Vec<(Securable, Arc<Protection>)> {
        self.protections().iter().filter_map(|(key, _)| self.protected_object(*key)).collect()
    }

    /// Like [`Self::protected`], without the other databases.
    pub fn protected_in_database(&self) -> Vec<(Securable, Arc<Protection>)> {
        let keys = self.protections().own_keys().chain([(SHARED, self.database_id())]);
        keys.filter_map(|key| self.protected_object(key)).collect()
    }

    /// Returns those of [`Self::protected`] whose record mentions a role.
    pub fn protected_for(&self, role: u32) -> Vec<(Securable, Arc<Protection>)> {
        if role <= crate::role::LAST_SYSTEM_OID {
            return self.protected().into_iter().filter(|(_, record)| record.mentions(role)).collect();
        }
        self.protections().mentioning(role).filter_map(|key| self.protected_object(key)).collect()
    }

    fn protected_object(&self, key: ProtectionKey) -> Option<(Securable, Arc<Protection>)> {
        let object = match key {
            (SHARED, oid) => Securable::database(self.database_by_id(oid)?),
            (_, oid) => self.securable(oid)?,
        };
        Some((object, Arc::clone(self.protections().get(&key)?)))
    }

    /// The session's database.
    pub fn own_database(&self) -> Securable {
        let id = self.searched().database;
        let name = self.database_by_id(id).map(|database| database.name.clone());
        Securable::new(Class::Database, id, None, &name.unwrap_or_default())
    }

    /// Looks up the object with this oid, or the object that it is a part of. A database is never found,
    /// because its oid may also be that of an object of another kind.
    pub fn securable(&self, oid: u32) -> Option<Securable> {
        if let Some(object) = self.object_with(oid) {
            return Securable::object(object);
        }
        if let Some(sequence) = self.sequence(oid) {
            return Some(Securable::sequence(sequence));
        }
        if let Some(table) = self.table_with(oid) {
            if !table.member_ids().any(|id| id == oid) {
                return Some(Securable::table(table));
            }
            return oids::indexes(table)
                .find(|(index, _)| *index == oid)
                .map(|(_, name)| Securable::index(table, name));
        }

        let builtin = |class, name: &str| Securable::new(class, oid, Some(PG_CATALOG), name);
        let language = LANGUAGES
            .iter()
            .find(|(candidate, _)| *candidate == oid)
            .and_then(|(_, name)| Securable::language(name).ok());
        let schema = if oid == oids::PUBLIC_NAMESPACE { self.initial_schema() } else { oids::namespace_name(oid) };
        language
            .or_else(|| schema.map(|name| Securable::new(Class::Schema, oid, None, name)))
            .or_else(|| {
                pg::relations::all().iter().find(|relation| relation.oid == oid).map(Securable::from_system_relation)
            })
            .or_else(|| {
                let function = pg::catalog::builtin::function(oid).filter(|_| oid < pg::oids::FIRST_USER);
                function.map(|function| builtin(Class::Function, &function.name))
            })
            .or_else(|| pg::catalog::builtin::type_of(oid).map(|row| builtin(Class::Type, &row.name)))
    }

    /// Looks up a schema by name. Fails with 3F000 if it does not exist.
    pub fn securable_schema(&self, name: &str) -> SqlResult<Securable> {
        if !self.has_schema(name) && !name.starts_with(TEMPORARY) {
            oids::namespace(name)?;
        }
        Ok(Securable::new(Class::Schema, oids::schema_of(self, name), None, name))
    }

    /// Looks up a relation of any kind by name. Fails with 42P01 if it does not exist, and with 42501 if the current
    /// user lacks USAGE on its schema.
    pub fn securable_relation(&self, (schema, name): &TableName) -> SqlResult<Securable> {
        let inside = |schema: &str| {
            let system = pg::relations::named(schema, name).map(Securable::from_system_relation);
            system
                .or_else(|| self.resolve(Some(schema), name).ok().map(|table| Securable::table(table)))
                .or_else(|| {
                    self.resolve_sequence(Some(schema), name).ok().map(|sequence| Securable::sequence(sequence))
                })
                .or_else(|| Securable::object(self.view(Some(schema), name)?))
                .or_else(|| self.table_of_index(Some(schema), name).map(|table| Securable::index(table, name)))
        };

        let relation = match schema {
            Some(schema) if schema.starts_with(crate::toast::SCHEMA) => {
                return Err(SqlError::unsupported("a statement on a TOAST table"));
            }
            Some(schema) => inside(schema).ok_or_else(|| SqlError::undefined_table(&format!("{schema}.{name}")))?,
            None => [PG_CATALOG]
                .into_iter()
                .chain(self.searched().schemas())
                .find_map(inside)
                .ok_or_else(|| SqlError::undefined_table(name))?,
        };
        self.check_schema_usage(&relation)?;
        Ok(relation)
    }

    /// Like [`Self::columns_of`], with the system columns of a table. Their negative `attnum` is cast to `u32`.
    pub fn columns_with_privileges(&self, relation: &Securable) -> Vec<(u32, String)> {
        let system =
            (1..).zip(SYSTEM_COLUMNS).map(|(number, name): (i32, &str)| ((-number).cast_unsigned(), name.to_owned()));
        self.columns_of(relation).into_iter().chain(system.filter(|_| relation.class != Class::View)).collect()
    }

    /// Returns the `attnum` and the name of each visible column of a relation.
    pub fn columns_of(&self, relation: &Securable) -> Vec<(u32, String)> {
        if let Some(table) = self.by_id(relation.oid) {
            return table.visible().map(|(_, column)| (column.id, column.name.clone())).collect();
        }
        if self.object(relation.oid).is_some() {
            let view = pg::catalog::Catalog::relation(self, relation.oid);
            let columns = view.iter().flat_map(|view| &view.columns);
            return columns.map(|column| (column.number as u32, column.name.clone())).collect();
        }

        let names: Vec<String> = match pg::relations::all().iter().find(|candidate| candidate.oid == relation.oid) {
            Some(system) => system.columns.iter().map(|(name, _)| (*name).to_owned()).collect(),
            None => ["last_value", "log_cnt", "is_called"].map(str::to_owned).to_vec(),
        };
        (1..).zip(names).collect()
    }
}
