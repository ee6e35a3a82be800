//! Resolves the operator class of an index key (manual, 11.10). Pure logic, without I/O.

use pg::{
    ObjectKind,
    index_classes::{self, IndexClass},
};

use crate::{
    CatalogSnapshot, Object,
    error::{SqlError, SqlResult, sql_error},
    name::{PG_CATALOG, RelationName},
};

/// The operator class of an index key.
#[derive(Clone, Copy, Debug)]
pub struct KeyClass<'a> {
    /// The definition of the class.
    pub class: &'static IndexClass,
    /// The schema of an extension's class; `None` for a built-in one.
    pub schema: Option<&'a str>,
    /// Whether the key has this class without naming it.
    pub is_default: bool,
}

impl KeyClass<'_> {
    /// Returns the name by which a stored definition refers to the class.
    pub fn stored_name(&self) -> RelationName {
        RelationName { schema: self.schema.map(str::to_owned), name: self.class.name.clone() }
    }
}

impl CatalogSnapshot {
    /// Returns the class of a new index key of the type `type_oid`: the one that it names, or else the default one.
    ///
    /// Fails with 42704 if there is none, with 42804 if it is for another type, and with 0A000 if it is a user's.
    pub fn class_of_key(
        &self,
        method: &str,
        type_oid: u32,
        explicit_class: Option<&RelationName>,
    ) -> SqlResult<KeyClass<'_>> {
        let Some(explicit_class) = explicit_class else {
            self.check_no_user_default(method, type_oid)?;
            return self.class_of_stored_key(method, type_oid, None);
        };

        let mut path = Vec::from_iter(self.searched().schemas());
        if !path.contains(&PG_CATALOG) {
            path.insert(0, PG_CATALOG);
        }
        for schema in explicit_class.schema.as_deref().map_or(path, |schema| vec![schema]) {
            let is_named = |object: &&Object| object.schema == schema && object.name == explicit_class.name;
            if self.user_classes(method).any(|(candidate, ..)| is_named(&candidate)) {
                return Err(SqlError::unsupported("an index with a user-defined operator class"));
            }
            let is_here =
                |class: &&IndexClass| class.name == explicit_class.name && self.schema_of_class(class) == Some(schema);
            if index_classes::of_method(method).any(|class| is_here(&class)) {
                return self.class_of_stored_key(method, type_oid, Some(explicit_class));
            }
        }

        if let Some(schema) = &explicit_class.schema {
            self.securable_schema(schema)?;
        }
        Err(undefined_class_error(method, explicit_class))
    }

    /// Returns the class of a key of an existing index, whatever the search path. Fails as [`Self::class_of_key`] does.
    pub fn class_of_stored_key(
        &self,
        method: &str,
        type_oid: u32,
        explicit_class: Option<&RelationName>,
    ) -> SqlResult<KeyClass<'_>> {
        let classes = Vec::from_iter(
            index_classes::of_method(method).filter(|candidate| self.schema_of_class(candidate).is_some()),
        );
        let default = index_classes::default_among(&classes, type_oid);
        let class = match explicit_class {
            Some(explicit_class) => classes
                .into_iter()
                .find(|candidate| candidate.name == explicit_class.name)
                .ok_or_else(|| undefined_class_error(method, explicit_class))?,
            None => default.ok_or_else(|| index_classes::no_default(method, type_oid))?,
        };

        class.check_input(type_oid)?;
        Ok(KeyClass {
            class,
            schema: class.extension.and(self.schema_of_class(class)),
            is_default: default == Some(class),
        })
    }

    /// Fails with 0A000 if a user-defined class may be the default for the type `type_oid`.
    pub fn check_no_user_default(&self, method: &str, type_oid: u32) -> SqlResult<()> {
        let accepts = |input: u32| {
            input == pg::types::below_domains(type_oid, -1).0 || index_classes::input_types(type_oid).contains(&input)
        };
        match self.user_classes(method).find(|(_, input, is_default)| *is_default && accepts(*input)) {
            Some((class, ..)) => {
                Err(SqlError::unsupported(format!("a key with the user-defined operator class {}", class.name)))
            }
            None => Ok(()),
        }
    }

    /// Returns the `pg_opclass.oid` of a class. Returns `None` if its extension has not created it.
    pub fn oid_of_class(&self, class: &IndexClass) -> Option<u32> {
        if class.extension.is_none() {
            return Some(class.oid);
        }
        let mut created = self.of_kind(ObjectKind::OperatorClass).filter(|candidate| candidate.extension.is_some());
        let object =
            created.find(|candidate| candidate.name == class.name && candidate.access_method() == class.method)?;
        Some(object.id)
    }

    /// Returns the schema of a class, or `None` if its extension is not installed.
    fn schema_of_class(&self, class: &IndexClass) -> Option<&str> {
        let Some(extension) = class.extension else { return Some(PG_CATALOG) };
        self.of_kind(ObjectKind::Extension).find(|object| object.name == extension).map(|object| object.schema.as_str())
    }

    /// Returns the user-defined classes of an access method, each with its type and whether it is that type's default.
    fn user_classes(&self, method: &str) -> impl Iterator<Item = (&Object, u32, bool)> {
        self.of_kind(ObjectKind::OperatorClass).filter(|class| class.extension.is_none()).filter_map(move |class| {
            let definition = self.definition_of(class.id).ok()?;
            let row = definition.first::<pg::catalog::OperatorClass>()?;
            (row.method == crate::oids::access_method(method)).then_some((class, row.input_type, row.is_default))
        })
    }
}

fn undefined_class_error(method: &str, class: &RelationName) -> SqlError {
    let name = class.schema.iter().chain([&class.name]).map(String::as_str).collect::<Vec<_>>().join(".");
    sql_error!(UNDEFINED_OBJECT, "operator class \"{name}\" does not exist for access method \"{method}\"")
}
