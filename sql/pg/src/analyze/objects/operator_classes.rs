//! User-defined operator families and operator classes (manual, 38.16).
//!
//! A family and each of its classes are separate objects, whose stored statements are generated from the catalog. A
//! member (an operator or a support function) is stored with the class that it is an integral part of, or else with
//! its family. An extension's class is one object together with its family, and keeps the statement of its script.

use std::collections::BTreeSet;

use rupg_analyze::Env;
use rupg_catalog::{
    AmOp, AmProc, Catalog, DepKind, ObjRef, OpFamily, PG_AMOP, PG_AMPROC, PG_OPCLASS, PG_OPFAMILY, PG_PROC, PG_TYPE,
    RangePart,
};
use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin::{self, Named};
use rupg_sql::nodes::{Node, ObjectType};

use crate::{
    Address, AnalyzerCatalog, Object, ObjectKind, ParsedStatement, SessionSnapshot,
    ddl::policy::name_parts,
    extensions,
    functions::partition_classes::user_class,
    oids::{PG_CATALOG, PUBLIC, object_of, object_oid_range, oid_of_relation, table_of},
    parse::parsed::{name_of, not_yet, parse, qualified_name, quoted},
    runtime::Runtime,
    values::index_classes::{BTREE, HASH, METHODS},
};

/// The most members of an operator family. Each takes an oid from the range of its object.
const MAX_MEMBERS: usize = 990;

/// What CREATE OPERATOR CLASS, CREATE OPERATOR FAMILY or ALTER OPERATOR FAMILY … ADD or DROP requires of its user.
#[derive(Clone, Debug)]
pub struct OperatorClassStatement {
    /// What only a superuser may do, such as "create an operator class".
    pub action: &'static str,
    /// The schema that qualifies the name of the class or family.
    pub schema: Option<String>,
}

impl OperatorClassStatement {
    /// Returns `None` for any other statement.
    pub fn of(parsed: &ParsedStatement) -> Option<Self> {
        let (action, name) = match &parsed.node {
            Node::CreateOpClassStmt(create) => ("create an operator class", &create.opclassname),
            Node::CreateOpFamilyStmt(create) => ("create an operator family", &create.opfamilyname),
            Node::AlterOpFamilyStmt(alter) => ("alter an operator family", &alter.opfamilyname),
            _ => return None,
        };
        Some(OperatorClassStatement { action, schema: name_of(name).0 })
    }
}

impl ObjectKind {
    /// Returns true for an operator class or an operator family.
    pub fn is_class_or_family(self) -> bool {
        matches!(self, ObjectKind::OperatorClass | ObjectKind::OperatorFamily)
    }
}

impl Address {
    /// Returns true for the address of an operator or a support function within an operator family.
    pub fn is_family_member(self) -> bool {
        matches!(self.class, PG_AMOP | PG_AMPROC)
    }
}

/// The members that are stored with one class or family.
struct FamilyMembers<'a> {
    operators: Vec<&'a AmOp>,
    functions: Vec<&'a AmProc>,
}

impl<'a> FamilyMembers<'a> {
    /// Returns the members of `family` that are a part of `class`, or of no class if that is `None`.
    fn from_catalog(catalog: &'a Catalog, family: u32, class: Option<u32>) -> Self {
        let is_own = |member: ObjRef| {
            let mut rows = catalog.depends().iter().filter(|row| row.object == member && row.kind == DepKind::Internal);
            rows.find(|row| row.referenced.class == PG_OPCLASS).map(|row| row.referenced.oid) == class
        };
        let operators = catalog.amops().filter(|row| row.family == family && is_own(ObjRef::new(PG_AMOP, row.oid)));
        let functions = catalog.amprocs().filter(|row| row.family == family && is_own(ObjRef::new(PG_AMPROC, row.oid)));
        let mut members = FamilyMembers { operators: operators.collect(), functions: functions.collect() };
        members.operators.sort_by_key(|row| (row.left, row.right, row.strategy));
        members.functions.sort_by_key(|row| (row.left, row.right, row.number));
        members
    }

    /// Returns the oids of the types, operators, functions and families that the members refer to.
    fn references(&self) -> impl Iterator<Item = u32> {
        let operators = self.operators.iter().flat_map(|row| [row.left, row.right, row.operator, row.sortfamily]);
        operators.chain(self.functions.iter().flat_map(|row| [row.left, row.right, row.function]))
    }
}

/// Returns the family with this oid if a user has created it.
fn user_family(catalog: &Catalog, oid: u32) -> Option<&OpFamily> {
    catalog.opfamily(oid).filter(|_| catalog.opclass(oid + 1).is_none())
}

fn schema_name(catalog: &Catalog, namespace: u32) -> &str {
    match namespace {
        PG_CATALOG => "pg_catalog",
        PUBLIC => "public",
        _ => catalog.schema(namespace).map_or("", |schema| &schema.name),
    }
}

fn method_name(method: u32) -> &'static str {
    METHODS.iter().find(|(_, oid)| *oid == method).map_or("", |(name, _)| name)
}

/// Returns the qualified name of a built-in or user-defined operator family.
fn family_name(catalog: &Catalog, oid: u32) -> Option<String> {
    let family_name = catalog.opfamily(oid).map(|row| qualified_name(schema_name(catalog, row.namespace), &row.name));
    family_name
        .or_else(|| builtin::named_by_oid(Named::Opfamily, oid).map(|row| qualified_name("pg_catalog", row.name)))
}

/// Fails with 23505 if a family has two members in one place, or one operator twice, and with 54000 if it has too many.
fn check_members(catalog: &Catalog, family: u32) -> Result<()> {
    let operators = Vec::from_iter(catalog.amops().filter(|row| row.family == family));
    let functions = Vec::from_iter(catalog.amprocs().filter(|row| row.family == family));
    if operators.len() + functions.len() > MAX_MEMBERS {
        let message = format!("an operator family cannot have more than {MAX_MEMBERS} members");
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    let strategies = BTreeSet::from_iter(operators.iter().map(|row| (row.left, row.right, row.strategy)));
    let purposes = BTreeSet::from_iter(operators.iter().map(|row| (row.left, row.right, row.operator, row.purpose)));
    let numbers = BTreeSet::from_iter(functions.iter().map(|row| (row.left, row.right, row.number)));
    let indexes = [
        ("pg_amop_fam_strat_index", strategies.len() < operators.len()),
        ("pg_amop_opr_fam_index", purposes.len() < operators.len()),
        ("pg_amproc_fam_proc_index", numbers.len() < functions.len()),
    ];
    indexes.into_iter().find(|(_, has_duplicate)| *has_duplicate).map_or(Ok(()), |(index, _)| {
        Err(Error::new(
            SqlState::UNIQUE_VIOLATION,
            format!("duplicate key value violates unique constraint \"{index}\""),
        ))
    })
}

/// Fails with 0A000 if a range type has a user-defined operator class for its bounds.
pub(in crate::analyze) fn check_range_classes(catalog: &Catalog) -> Result<()> {
    let has_user_class = |row: &rupg_catalog::Type| match &row.range {
        Some(RangePart::Range(range)) => user_class(catalog, range.subopc).is_some(),
        _ => false,
    };
    if catalog.types().any(has_user_class) {
        Err(not_yet("a range type with a user-defined operator class"))
    } else {
        Ok(())
    }
}

impl AnalyzerCatalog {
    /// Runs an [`OperatorClassStatement`]. A new family gets the id `id`, and a new class `id + 1`. This catalog must
    /// contain all classes and families of the database.
    ///
    /// Fails as PostgreSQL does, and with 0A000 for a change of an extension's family, and for a default class that
    /// would define how its type is sorted or compared.
    pub fn define_operator_class(
        &mut self,
        parsed: &ParsedStatement,
        id: u32,
        session_snapshot: &SessionSnapshot,
    ) -> Result<()> {
        let (before, first) = (self.clone(), oid_of_relation(id));
        self.run_with_id(parsed, id, session_snapshot)?;
        if let Node::CreateOpClassStmt(_) = &parsed.node {
            // The class and a family that is created along with it must not share the oids of one object.
            let family = self.catalog().opfamily(first).cloned();
            let name = family_name(self.catalog(), first);
            *self = before.clone();
            if let Some((family, name)) = family.zip(name) {
                let create = parse(&format!("CREATE OPERATOR FAMILY {name} USING {}", method_name(family.method)))?;
                create.iter().try_for_each(|create| self.run_with_id(create, id, session_snapshot))?;
            }
            self.run_with_id(parsed, id + 1, session_snapshot)?;
            self.check_default_class(oid_of_relation(id + 1))?;
        }
        let size = |catalog: &Catalog, family: u32| {
            let members = catalog.amops().map(|row| row.family).chain(catalog.amprocs().map(|row| row.family));
            members.chain(catalog.opclasses().map(|row| row.family)).filter(|member| *member == family).count()
        };
        let catalog = self.catalog();
        let mut changed = catalog.opfamilies().filter(|row| size(catalog, row.oid) != size(before.catalog(), row.oid));
        changed.try_for_each(|family| match user_family(catalog, family.oid) {
            Some(_) => check_members(catalog, family.oid),
            None => Err(not_yet("a change of an extension's operator family")),
        })
    }

    fn run_with_id(&mut self, parsed: &ParsedStatement, id: u32, session_snapshot: &SessionSnapshot) -> Result<()> {
        let method = match &parsed.node {
            Node::CreateOpClassStmt(create) => create.amname.as_deref(),
            Node::CreateOpFamilyStmt(create) => create.amname.as_deref(),
            Node::AlterOpFamilyStmt(alter) => alter.amname.as_deref(),
            _ => None,
        };
        if let Some(method) = method.filter(|method| extensions::access_method(method).is_some()) {
            return Err(not_yet(&format!("a user-defined operator class or family for access method {method}")));
        }
        self.catalog_mut().set_next_oid(object_oid_range(id).start);
        self.run_ddl(parsed, session_snapshot).map(drop)
    }

    /// Fails with 0A000 for a default class from which PostgreSQL would take the order or the equality of its type.
    fn check_default_class(&self, oid: u32) -> Result<()> {
        let Some(class) = self.catalog().opclass(oid).filter(|class| class.default) else { return Ok(()) };
        let has_equality = crate::values::index_classes::has_builtin_order(class.intype);
        match class.method == BTREE || (class.method == HASH && !has_equality) {
            true => Err(not_yet(&format!("a user-defined default {} operator class", method_name(class.method)))),
            false => Ok(()),
        }
    }

    /// If object `id` is a user-defined operator class, returns the name of its access method, the oid of the type that
    /// it indexes, and whether it is the default for that type.
    pub fn operator_class_input(&self, id: u32) -> Option<(&'static str, u32, bool)> {
        let class = user_class(self.catalog(), oid_of_relation(id))?;
        Some((method_name(class.method), class.intype, class.default))
    }

    /// Returns the user-defined operator class or family with this id.
    pub(crate) fn class_or_family(&self, id: u32) -> Option<Object> {
        let (catalog, oid) = (self.catalog(), oid_of_relation(id));
        let (kind, namespace, name, members, own_types) = match user_class(catalog, oid) {
            Some(class) => {
                let (members, own_types) =
                    (FamilyMembers::from_catalog(catalog, class.family, Some(oid)), [class.intype, class.keytype]);
                (
                    ObjectKind::OperatorClass,
                    class.namespace,
                    &class.name,
                    members,
                    [&own_types[..], &[class.family]].concat(),
                )
            }
            None => {
                let family = user_family(catalog, oid)?;
                (
                    ObjectKind::OperatorFamily,
                    family.namespace,
                    &family.name,
                    FamilyMembers::from_catalog(catalog, oid, None),
                    Vec::new(),
                )
            }
        };
        let used = BTreeSet::from_iter(members.references().chain(own_types).chain([namespace]));
        Some(Object {
            kind,
            schema: schema_name(catalog, namespace).to_owned(),
            name: name.clone(),
            others: Vec::new(),
            rule_of: None,
            tables: Vec::from_iter(BTreeSet::from_iter(used.iter().filter_map(|oid| table_of(*oid)))),
            objects: Vec::from_iter(BTreeSet::from_iter(used.iter().filter_map(|oid| object_of(*oid)))),
        })
    }

    /// Generates the statements that create the user-defined class or family with this id.
    pub(crate) fn class_or_family_statements(&self, id: u32) -> Option<Vec<String>> {
        let (catalog, oid) = (self.catalog(), oid_of_relation(id));
        let Some(class) = user_class(catalog, oid) else {
            let (family, items) = (
                self.class_or_family_name(oid)?,
                self.member_clauses(&FamilyMembers::from_catalog(catalog, oid, None))?,
            );
            let add = (!items.is_empty()).then(|| format!("ALTER {family} ADD {}", items.join(", ")));
            return Some(std::iter::once(format!("CREATE {family}")).chain(add).collect());
        };
        let mut items = self.member_clauses(&FamilyMembers::from_catalog(catalog, class.family, Some(oid)))?;
        let stored = if class.keytype == 0 { class.intype } else { class.keytype };
        items.push(format!("STORAGE {}", self.object_name(Address::new(PG_TYPE, stored), &[])?));
        Some(vec![format!(
            "CREATE OPERATOR CLASS {}{} FOR TYPE {} USING {} FAMILY {} AS {}",
            qualified_name(schema_name(catalog, class.namespace), &class.name),
            if class.default { " DEFAULT" } else { "" },
            self.object_name(Address::new(PG_TYPE, class.intype), &[])?,
            method_name(class.method),
            family_name(catalog, class.family)?,
            items.join(", ")
        )])
    }

    /// Returns the OPERATOR and FUNCTION clauses that declare `members`.
    fn member_clauses(&self, members: &FamilyMembers<'_>) -> Option<Vec<String>> {
        let catalog = self.catalog();
        let types = |left: u32, right: u32| {
            let [left, right] = [left, right].map(|type_oid| self.object_name(Address::new(PG_TYPE, type_oid), &[]));
            Some(format!("({}, {})", left?, right?))
        };
        let operator = |row: &&AmOp| {
            crate::catalog::thread_types::include(self.types());
            let operator_name =
                catalog.operator(row.operator).map(|operator| (operator.namespace, operator.name.as_str()));
            let (namespace, name) = operator_name.or_else(|| {
                // The comparisons of an extension's type are in the schema of that type.
                let namespace = catalog.type_by_oid(row.left).map_or(PG_CATALOG, |type_row| type_row.namespace);
                Some((namespace, builtin::operator_by_oid(row.operator)?.name))
            })?;
            let order = family_name(catalog, row.sortfamily).map(|family| format!(" FOR ORDER BY {family}"));
            let (schema, types) = (quoted(schema_name(catalog, namespace)), types(row.left, row.right)?);
            Some(format!("OPERATOR {} {schema}.{name} {types}{}", row.strategy, order.unwrap_or_default()))
        };
        let function = |row: &&AmProc| {
            let name = self.object_name(Address::new(PG_PROC, row.function), &[])?;
            Some(format!("FUNCTION {} {} {name}", row.number, types(row.left, row.right)?))
        };
        members.operators.iter().map(operator).chain(members.functions.iter().map(function)).collect()
    }

    /// Returns the words that name a class or a family in statements, such as `OPERATOR CLASS s.c USING hash`.
    pub(crate) fn class_or_family_name(&self, oid: u32) -> Option<String> {
        let catalog = self.catalog();
        let class = catalog.opclass(oid).map(|row| ("CLASS", row.namespace, &row.name, row.method));
        let (keyword, namespace, name, method) =
            class.or_else(|| catalog.opfamily(oid).map(|row| ("FAMILY", row.namespace, &row.name, row.method)))?;
        let name = qualified_name(schema_name(catalog, namespace), name);
        Some(format!("OPERATOR {keyword} {name} USING {}", method_name(method)))
    }

    /// Resolves the name of a class or a family of an access method. `system_table` is `PG_OPCLASS` or `PG_OPFAMILY`.
    /// Returns `None` if there is no such object.
    pub(crate) fn find_class_or_family(
        &self,
        system_table: u32,
        method: u32,
        name: &[Option<Node>],
        session_snapshot: &SessionSnapshot,
    ) -> Option<u32> {
        let (catalog, (schema, name), runtime) =
            (self.catalog(), name_of(name), Runtime::for_analysis(session_snapshot, self));
        let path = match &schema {
            Some(schema) => Vec::from_iter(runtime.namespace(schema)),
            None if session_snapshot.schemas.iter().any(|schema| schema == "pg_catalog") => Env::search_path(&runtime),
            None => [vec![PG_CATALOG], Env::search_path(&runtime)].concat(),
        };
        let is_class = system_table == PG_OPCLASS;
        let built_in = builtin::named(if is_class { Named::Opclass } else { Named::Opfamily }).iter();
        let classes = catalog.opclasses().map(|row| (row.oid, row.method, row.namespace, row.name.as_str()));
        let families = catalog.opfamilies().map(|row| (row.oid, row.method, row.namespace, row.name.as_str()));
        let all = (built_in.map(|row| (row.oid, row.method, row.namespace, row.name)))
            .chain(classes.filter(|_| is_class))
            .chain(families.filter(|_| !is_class));
        let same_name =
            Vec::from_iter(all.filter(|(_, row_method, _, own_name)| *row_method == method && *own_name == name));
        path.into_iter().find_map(|namespace| {
            same_name.iter().find(|(_, _, row_namespace, _)| *row_namespace == namespace).map(|row| row.0)
        })
    }

    /// Resolves the class or family that COMMENT or OWNER TO names. Returns `None` for another kind of object. Fails
    /// with 42704 if it does not exist, and with 0A000 if it is built in or belongs to an extension.
    pub(crate) fn altered_class_or_family(
        &self,
        kind: ObjectType,
        name: &Node,
        session_snapshot: &SessionSnapshot,
    ) -> Option<Result<ObjRef>> {
        let (system_table, noun) = match kind {
            ObjectType::OBJECT_OPCLASS => (PG_OPCLASS, "operator class"),
            ObjectType::OBJECT_OPFAMILY => (PG_OPFAMILY, "operator family"),
            _ => return None,
        };
        let Node::List(parts) = name else { return None };
        let (method, name) = (name_of(parts.get(..1)?).1, parts.get(1..)?);
        let undefined = |message: String| Some(Err(Error::new(SqlState::UNDEFINED_OBJECT, message)));
        let method_oid = METHODS.iter().find(|(candidate, _)| *candidate == method).map(|(_, oid)| *oid);
        let Some(method_oid) = method_oid.or_else(|| extensions::access_method(&method)) else {
            return undefined(format!("access method \"{method}\" does not exist"));
        };
        let Some(oid) = self.find_class_or_family(system_table, method_oid, name, session_snapshot) else {
            let name = name_parts(name).join(".");
            return undefined(format!("{noun} \"{name}\" does not exist for access method \"{method}\""));
        };
        Some(match object_of(oid).and_then(|id| self.class_or_family(id)) {
            Some(_) => Ok(ObjRef::new(system_table, oid)),
            None => Err(not_yet(&format!("a change of an {noun} that is built in or belongs to an extension"))),
        })
    }

    /// Runs COMMENT ON OPERATOR CLASS or FAMILY. Returns false for any other statement.
    pub(crate) fn comment_on_class_or_family(
        &mut self,
        node: &Node,
        session_snapshot: &SessionSnapshot,
    ) -> Result<bool> {
        let Node::CommentStmt(comment) = node else { return Ok(false) };
        let found = comment
            .object
            .as_ref()
            .and_then(|name| self.altered_class_or_family(comment.objtype, name, session_snapshot));
        let Some(object) = found.transpose()? else { return Ok(false) };
        let text = comment.comment.as_deref().filter(|text| !text.is_empty()).map(str::to_owned);
        self.catalog_mut().set_description(object, text);
        Ok(true)
    }
}
