//! The operators of exclusion constraints: which ones an operator class allows, and their evaluation (manual, CREATE
//! TABLE, EXCLUDE).

use rupg_common::{Error, Result, SqlState};
use rupg_func::Call;
use rupg_pgcatalog::builtin::{self, Named, OpclassRow, OperatorRow};
use rupg_sql::nodes::Node;
use rupg_types::{Value, oid};

use super::{keys, terms::is_trigram_class};
use crate::{
    Runtime, SessionSnapshot,
    catalog::types,
    ddl::RelationName,
    parse::parsed::{name_of, not_yet, parse},
};

/// The access methods that support exclusion constraints, with their oids in `pg_am`.
pub const METHODS: [(&str, u32); 4] = [("btree", 403), ("hash", 405), ("gist", 783), ("spgist", 4000)];
/// The other built-in access methods of indexes, with their oids in `pg_am`.
const OTHER_METHODS: [(&str, u32); 2] = [("gin", 2742), ("brin", 3580)];
/// The oid of the schema `pg_catalog`.
const PG_CATALOG: u32 = 11;

/// An operator class that an extension has created.
#[derive(Clone, Debug)]
pub struct ExtensionClass {
    name: String,
    /// The oid of the type that the class indexes.
    pub input: u32,
    /// Whether the class is the default for that type.
    pub is_default: bool,
}

impl ExtensionClass {
    /// Reads a CREATE OPERATOR CLASS statement. Returns `None` unless the class is for a built-in type.
    pub fn parse(statement: &str) -> Option<Self> {
        let Node::CreateOpClassStmt(create) = parse(statement).ok()?.pop()?.node else { return None };
        let input = builtin::type_by_name(PG_CATALOG, &name_of(&create.datatype.as_ref()?.names).1)?.oid;
        Some(ExtensionClass { name: name_of(&create.opclassname).1, input, is_default: create.isDefault })
    }
}

/// Returns the types whose operator classes and operators accept values of the type `of`, in the order of preference.
pub fn input_types(of: u32) -> Vec<u32> {
    types::use_learned_for(of);
    let base = rupg_func::base_type(of);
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

fn classes_of(method: &str) -> impl Iterator<Item = &'static OpclassRow> + use<> {
    let method = METHODS.iter().chain(&OTHER_METHODS).find(|(name, _)| *name == method).map(|(_, oid)| *oid);
    builtin::opclasses().iter().filter(move |class| Some(class.method) == method)
}

fn default_class(method: &str, of: u32) -> Option<&'static OpclassRow> {
    input_types(of).into_iter().find_map(|input| classes_of(method).find(|own| own.default && own.intype == input))
}

/// Returns whether a built-in operator class is the default for the type in one of the [`METHODS`].
pub fn has_default_class(method: &str, of: u32) -> bool {
    default_class(method, of).is_some()
}

/// A built-in operator that takes two values of one type.
#[derive(Clone, Copy, Debug)]
pub struct Operator {
    row: &'static OperatorRow,
    operand: u32,
}

impl Operator {
    /// Resolves an operator's name for two operands of the type `of`.
    pub fn find(name: &str, of: u32) -> Option<Self> {
        let taking = |input: u32| builtin::operators_named(name).find(|row| row.left == input && row.right == input);
        let row = input_types(of).into_iter().find_map(taking)?;
        Some(Operator { row, operand: rupg_func::base_type(of) })
    }

    /// Returns the operator's oid in `pg_operator`.
    pub fn oid(self) -> u32 {
        self.row.oid
    }

    /// Returns whether the operator, which must be immutable, is true for two non-NULL values.
    pub fn holds(self, operands: &[Value; 2]) -> Result<bool> {
        thread_local!(static FACTS: SessionSnapshot = SessionSnapshot::default());
        let kernel = rupg_func::kernel(self.row.code).ok_or_else(|| not_yet(&format!("operator {}", self.shown())))?;
        FACTS.with(|facts| {
            let (session, args) = (&Runtime::about(facts, self.operand), &[self.operand; 2]);
            let call = Call { session, args, ret: oid::BOOL, variadic: false, want: None };
            Ok(kernel(&call, operands)? == Value::Bool(true))
        })
    }

    fn shown(self) -> String {
        format!("{}({},{})", self.row.name, types::shown(self.row.left), types::shown(self.row.right))
    }
}

/// One key of an exclusion constraint, as far as its operator is concerned.
pub struct Element<'a> {
    /// The index's access method, one of the [`METHODS`].
    pub method: &'a str,
    /// The oid of the key's type.
    pub of: u32,
    /// The operator class that the key names, if any.
    pub class: Option<&'a RelationName>,
    /// The class that the key names or has by default, if an extension has created it.
    pub extension: Option<ExtensionClass>,
    /// The operator after WITH.
    pub operator: &'a RelationName,
}

impl Element<'_> {
    /// Checks the operator against the operator class, and returns whether that class is the type's default.
    ///
    /// Fails with 42704 or 42804 if no class fits, with 42883 for an unknown operator, and with 42809 for one that is
    /// not commutative or not in the class. Fails with 0A000 for an extension's operator other than an equality.
    pub fn check(&self) -> Result<bool> {
        let (method, name) = (self.method, &self.operator.name);
        let has_trigrams = self.extension.as_ref().is_some_and(|class| is_trigram_class(&class.name));
        if has_trigrams || types::is_of_extension(self.of) {
            let has_equality = has_trigrams || (matches!(method, "btree" | "hash") && keys::is_ordered(self.of));
            let what = format!("operator {name} of type {} in an exclusion constraint", types::shown(self.of));
            return if has_equality && name == "=" { Ok(false) } else { Err(not_yet(&what)) };
        }
        if let Some(class) = &self.extension {
            check_input(&class.name, class.input, self.of)?;
            let operator = self.commutative_operator()?;
            let is_member = matches!(name.as_str(), "=" | "<>");
            return if is_member { Ok(class.is_default) } else { Err(outside_family(operator, &class.name)) };
        }
        let class = builtin_class(method, self.class, self.of)?;
        let operator = self.commutative_operator()?;
        if !builtin::amops_of_operator(operator.oid()).any(|own| own.family == class.family && own.purpose == b's') {
            let family = builtin::named_by_oid(Named::Opfamily, class.family).map_or(class.name, |row| row.name);
            return Err(outside_family(operator, family));
        }
        // PostgreSQL 15 has no default GiST class for network addresses, unlike the rupg library.
        Ok(class.default && !(method == "gist" && class.intype == oid::INET))
    }

    fn commutative_operator(&self) -> Result<Operator> {
        let Some(found) = Operator::find(&self.operator.name, self.of).filter(|_| is_built_in(self.operator)) else {
            let operand = types::shown(self.of);
            let message = format!("operator does not exist: {operand} {} {operand}", self.operator.shown());
            return Err(Error::new(SqlState::UNDEFINED_FUNCTION, message).with_hint(
                "No operator matches the given name and argument types. You might need to add explicit type casts.",
            ));
        };
        if found.row.commutator != found.oid() {
            return Err(Error::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("operator {} is not commutative", found.shown()),
            )
            .with_detail("Only commutative operators can be used in exclusion constraints."));
        }
        Ok(found)
    }
}

/// Checks an operator class that an index names for a key of the type `of`, and that no extension has created. Fails
/// with 42704 if the access method has no such class, and with 42804 if the class is for another type.
pub fn check_builtin_class(method: &str, class: &RelationName, of: u32) -> Result<()> {
    builtin_class(method, Some(class), of).map(drop)
}

/// Returns the built-in operator class with this name, or without a name the default one for the type `of`.
fn builtin_class(method: &str, name: Option<&RelationName>, of: u32) -> Result<&'static OpclassRow> {
    let undefined =
        |problem: String| Error::new(SqlState::UNDEFINED_OBJECT, format!("{problem} for access method \"{method}\""));
    let class = match name {
        Some(named) => classes_of(method)
            .find(|class| class.name == named.name && is_built_in(named))
            .ok_or_else(|| undefined(format!("operator class \"{}\" does not exist", named.shown())))?,
        None => default_class(method, of).ok_or_else(|| {
            undefined(format!("data type {} has no default operator class", types::shown(of))).with_hint(
                "You must specify an operator class for the index or define a default operator class for the data \
                 type.",
            )
        })?,
    };
    check_input(class.name, class.intype, of).map(|()| class)
}

/// Fails with 42804 unless an operator class for the type `input` accepts a key of the type `of`.
fn check_input(class: &str, input: u32, of: u32) -> Result<()> {
    if input_types(of).contains(&input) {
        return Ok(());
    }
    let message = format!("operator class \"{class}\" does not accept data type {}", types::shown(of));
    Err(Error::new(SqlState::DATATYPE_MISMATCH, message))
}

fn is_built_in(name: &RelationName) -> bool {
    name.schema.as_deref().is_none_or(|schema| schema == "pg_catalog")
}

fn outside_family(operator: Operator, family: &str) -> Error {
    let message = format!("operator {} is not a member of operator family \"{family}\"", operator.shown());
    Error::new(SqlState::WRONG_OBJECT_TYPE, message)
        .with_detail("The exclusion operator must be related to the index operator class for the constraint.")
}
