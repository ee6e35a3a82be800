//! The operator classes that an index key can have: the built-in ones, and those that the scripts of extensions declare
//! (manual, 11.10).

use std::sync::LazyLock;

use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin::{self, OpclassRow};
use rupg_sql::nodes::{CreateOpClassStmt, Node};
use rupg_types::oid;

use crate::{
    catalog::types,
    extensions::{self, base_type},
    oids::PG_CATALOG,
    parse::parsed::name_of,
};

/// The `pg_am.oid` of btree.
pub(crate) const BTREE: u32 = 403;
/// The `pg_am.oid` of hash.
pub(crate) const HASH: u32 = 405;
/// The `pg_am.oid` of GiST.
pub(crate) const GIST: u32 = 783;
/// The built-in access methods of indexes, with their oids in `pg_am`.
pub(crate) const METHODS: [(&str, u32); 6] =
    [("btree", BTREE), ("hash", HASH), ("gist", GIST), ("spgist", 4000), ("gin", 2742), ("brin", 3580)];

/// The type that an operator class indexes.
#[derive(Clone, Debug, PartialEq, Eq)]
enum InputType {
    /// A built-in type, by its oid.
    Builtin(u32),
    /// A type of an extension, by its name.
    Extension(String),
    /// The array type of an extension's type.
    ExtensionArray(String),
}

/// A built-in operator class, or one that an extension declares.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexClass {
    /// The name of the class.
    pub name: String,
    /// The name of its access method.
    pub method: String,
    /// The name of the extension that declares the class; `None` for a built-in class.
    pub extension: Option<&'static str>,
    /// The `pg_opclass.oid` of a built-in class, otherwise 0.
    pub oid: u32,
    /// The `pg_opfamily.oid` of a built-in class, otherwise 0.
    pub(crate) family: u32,
    /// Whether the class has an operator FOR ORDER BY.
    pub has_distance: bool,
    input: InputType,
    is_default: bool,
}

static ALL: LazyLock<Vec<IndexClass>> = LazyLock::new(|| {
    let declared = extensions::ALL.iter().flat_map(|extension| {
        let statements = extension.statements().unwrap_or_default().into_iter();
        statements.filter_map(move |parsed| match &parsed.node {
            Node::CreateOpClassStmt(create) => IndexClass::from_declaration(create, extension.name),
            _ => None,
        })
    });
    builtin::opclasses().iter().filter_map(IndexClass::from_builtin).chain(declared).collect()
});

/// Returns the classes of an access method: the built-in ones, and then those of all available extensions.
pub fn of_method(method: &str) -> impl Iterator<Item = &'static IndexClass> {
    ALL.iter().filter(move |class| class.method == method)
}

/// Returns the class among `classes` that is the default for a key of the type `type_oid`.
pub fn default_among(classes: &[&'static IndexClass], type_oid: u32) -> Option<&'static IndexClass> {
    candidate_input_types(type_oid)
        .into_iter()
        .find_map(|input| classes.iter().copied().find(|class| class.is_default && class.input == input))
}

/// Returns the error 42704 for a key of the type `type_oid` that names no class, and whose type has no default one.
pub fn no_default(method: &str, type_oid: u32) -> Error {
    let message =
        format!("data type {} has no default operator class for access method \"{method}\"", types::shown(type_oid));
    Error::new(SqlState::UNDEFINED_OBJECT, message).with_hint(
        "You must specify an operator class for the index or define a default operator class for the data type.",
    )
}

/// Returns whether a built-in class is the default of its type in PostgreSQL 15, where `inet_ops` of GiST is not.
pub(crate) fn is_builtin_default(class: &OpclassRow) -> bool {
    class.default && (class.method, class.intype) != (GIST, oid::INET)
}

/// Returns whether the GiST class of this name is a default although its extension's script does not say so. The script
/// cannot, because the rupg library has another default for `inet`.
pub fn is_undeclared_default(name: &str) -> bool {
    name == "gist_inet_ops"
}

impl IndexClass {
    fn from_builtin(row: &OpclassRow) -> Option<Self> {
        let (method, _) = METHODS.iter().find(|(_, oid)| *oid == row.method)?;
        (!crate::functions::compat::pg19::later_type(row.intype)).then(|| IndexClass {
            name: row.name.to_owned(),
            method: (*method).to_owned(),
            extension: None,
            oid: row.oid,
            family: row.family,
            has_distance: builtin::amops_of_family(row.family).any(|member| member.purpose == b'o'),
            input: InputType::Builtin(row.intype),
            is_default: is_builtin_default(row),
        })
    }

    fn from_declaration(create: &CreateOpClassStmt, extension: &'static str) -> Option<Self> {
        let type_name = create.datatype.as_ref()?;
        let method = create.amname.as_deref()?;
        let name = name_of(&type_name.names).1;
        let orders = |item: &Node| matches!(item, Node::CreateOpClassItem(item) if !item.order_family.is_empty());

        Some(IndexClass {
            name: name_of(&create.opclassname).1,
            method: method.to_owned(),
            extension: Some(extension),
            oid: 0,
            family: 0,
            has_distance: extensions::access_method(method).is_some() || create.items.iter().flatten().any(orders),
            input: match builtin::type_by_name(PG_CATALOG, &name).filter(|row| row.oid < crate::oids::FIRST_USER) {
                Some(row) => InputType::Builtin(row.oid),
                None if type_name.arrayBounds.is_empty() => InputType::Extension(name),
                None => InputType::ExtensionArray(name),
            },
            is_default: create.isDefault || is_undeclared_default(&name_of(&create.opclassname).1),
        })
    }

    /// Fails with 42804 unless the class accepts a key of the type `type_oid`.
    pub fn check_input(&self, type_oid: u32) -> Result<()> {
        if candidate_input_types(type_oid).contains(&self.input) {
            return Ok(());
        }
        let message = format!("operator class \"{}\" does not accept data type {}", self.name, types::shown(type_oid));
        Err(Error::new(SqlState::DATATYPE_MISMATCH, message))
    }

    /// Returns whether the class has another equality than the type `type_oid` itself, as `text_ops` has for `citext`.
    pub fn changes_equality(&self, type_oid: u32) -> bool {
        let input = candidate_input_types(type_oid).into_iter().next();
        let padded = InputType::Builtin(oid::BPCHAR);
        self.name == "record_image_ops"
            || (input.as_ref() != Some(&self.input)
                && (self.input == padded || matches!(input, Some(InputType::Extension(_)))))
    }
}

/// Returns the types whose operator classes accept a key of the type `type_oid`, in the order of preference.
fn candidate_input_types(type_oid: u32) -> Vec<InputType> {
    crate::kernel::register_type(type_oid);
    let builtin = input_types(type_oid).into_iter().map(InputType::Builtin);
    if let Some((_, base)) = base_type::find_through_domains(type_oid) {
        return [InputType::Extension(base.name.to_owned())]
            .into_iter()
            .chain(builtin.filter(|_| base.is_text))
            .collect();
    }
    let array =
        base_type::find_through_arrays(type_oid).map(|(_, base)| InputType::ExtensionArray(base.name.to_owned()));
    array.into_iter().chain(builtin).collect()
}

/// Returns the types whose built-in operator classes and operators accept values of the type `type_oid`, in the order
/// of preference.
pub fn input_types(type_oid: u32) -> Vec<u32> {
    crate::kernel::register_type(type_oid);
    let base = crate::tree::base_type(type_oid);
    let polymorphic = builtin::type_by_oid(base).and_then(|row| match (row.kind, row.category) {
        (b'e', _) => Some(oid::ANYENUM),
        (b'r', _) => Some(oid::ANYRANGE),
        (b'm', _) => Some(oid::ANYMULTIRANGE),
        (b'c', _) => Some(oid::RECORD),
        (_, b'A') => Some(oid::ANYARRAY),
        _ => None,
    });

    let casts = builtin::casts().iter().filter(|cast| (cast.source, cast.method, cast.context) == (base, b'b', b'i'));
    let mut coercible = Vec::from_iter(casts.map(|cast| cast.target));
    coercible.sort_by_key(|target| *target != oid::TEXT);
    [base].into_iter().chain(polymorphic).chain(coercible).collect()
}

/// Returns whether the graph of a vector index can hold values of this vector type.
pub fn has_vector_graph(type_oid: u32) -> bool {
    crate::kernel::register_type(type_oid);
    crate::extensions::vector_index::has_graph(type_oid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_type_has_the_default_class_of_what_it_is_coercible_to() {
        let default = |method: &str, extension: Option<&str>, type_oid: u32| {
            let classes = Vec::from_iter(
                of_method(method).filter(|class| class.extension.is_none() || class.extension == extension),
            );
            default_among(&classes, type_oid).map(|class| class.name.as_str())
        };
        assert_eq!(default("btree", None, oid::VARCHAR), Some("text_ops"));
        assert_eq!(default("gin", None, oid::TEXT_ARRAY), Some("array_ops"));
        assert_eq!(default("gin", None, oid::INT4), None);
        assert_eq!(default("gist", None, oid::INET), None);
        assert_eq!(default("gist", Some("btree_gist"), oid::INET), Some("gist_inet_ops"));
    }
}
