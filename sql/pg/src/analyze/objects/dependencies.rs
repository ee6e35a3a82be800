//! The addresses and dependencies of user-defined objects: the rows of `pg_depend` (manual, 53.18).

pub use rupg_catalog::PG_CAST;
use rupg_catalog::{Catalog, ObjRef, RelKind};
pub use rupg_catalog::{
    DepKind as DependencyKind, PG_ATTRDEF, PG_CLASS, PG_CONSTRAINT, PG_EXTENSION, PG_LANGUAGE, PG_NAMESPACE,
    PG_OPCLASS, PG_OPERATOR, PG_OPFAMILY, PG_PROC, PG_REWRITE, PG_TRIGGER, PG_TS_DICT, PG_TYPE,
};
use rupg_catalog::{PG_AMOP, PG_AMPROC, PG_STATISTIC_EXT, PG_TS_CONFIG, PG_TS_TEMPLATE};
use rupg_common::{Error, Result};
use rupg_sql::nodes::{DropBehavior, Node, ObjectType};
use rupg_types::{Value, oid};

use crate::{
    AnalyzerCatalog, ParsedStatement, SessionSnapshot, TableName,
    ddl::access::Class,
    oids,
    oids::{PUBLIC, VIEWS, object_of},
    parse::parsed::not_yet,
};

pub use rupg_catalog::PG_COLLATION;

/// `pg_class.oid` of `pg_policy`.
pub const PG_POLICY: u32 = 3256;
/// `pg_class.oid` of `pg_event_trigger`.
pub const PG_EVENT_TRIGGER: u32 = 3466;
/// `pg_class.oid` of `pg_publication`.
pub const PG_PUBLICATION: u32 = 6104;
/// `pg_class.oid` of `pg_publication_rel`.
pub const PG_PUBLICATION_REL: u32 = 6106;
/// `pg_class.oid` of `pg_publication_namespace`.
pub const PG_PUBLICATION_NAMESPACE: u32 = 6237;
/// `pg_class.oid` of `pg_subscription`.
pub const PG_SUBSCRIPTION: u32 = 6100;

/// Identifies an object or a column, like PostgreSQL's `ObjectAddress`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    /// The oid of the system table that lists the object.
    pub class: u32,
    /// The object's oid.
    pub oid: u32,
    /// `attnum` of a column, 0 for the whole object.
    pub column: u32,
}

impl Address {
    /// Returns the address of a whole object, rather than of one of its columns.
    pub fn new(class: u32, oid: u32) -> Self {
        Address { class, oid, column: 0 }
    }

    /// Returns the address of the whole relation with this oid.
    pub fn relation(oid: u32) -> Self {
        Address::new(PG_CLASS, oid)
    }

    /// Returns the address without its column number.
    pub fn whole(self) -> Self {
        Address { column: 0, ..self }
    }

    /// Returns true if `other` is this same address, or is a column of the relation at this address.
    pub fn covers(self, other: Address) -> bool {
        self == other || self == other.whole()
    }

    /// Converts the rupg library's object reference. A system column maps to the whole relation.
    pub(crate) fn from_obj_ref(object: ObjRef) -> Self {
        Address { class: object.class, oid: object.oid, column: object.sub.try_into().unwrap_or(0) }
    }

    fn to_obj_ref(self) -> ObjRef {
        ObjRef { class: self.class, oid: self.oid, sub: self.column as i32 }
    }
}

/// A row of `pg_depend`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Dependency {
    /// The dependent object (`classid`, `objid`, `objsubid`).
    pub dependent: Address,
    /// The object that `dependent` depends on (`refclassid`, `refobjid`, `refobjsubid`).
    pub referenced: Address,
    /// The kind of dependency (`pg_depend.deptype`).
    pub kind: DependencyKind,
}

/// A DROP statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DropStatement {
    /// The kind and the names of the dropped objects, if they are relations. [`AnalyzerCatalog::dropped_by`] resolves
    /// other objects.
    pub relations: Option<(Class, Vec<TableName>)>,
    /// The kind and the names of the dropped objects, if they are publications, subscriptions or event triggers.
    pub unqualified: Option<(Class, Vec<String>)>,
    /// True if IF EXISTS was given.
    pub if_exists: bool,
    /// True if CASCADE was given.
    pub cascade: bool,
    /// True for DROP INDEX CONCURRENTLY.
    pub concurrently: bool,
}

impl ParsedStatement {
    /// Returns the details of a DROP statement, or `None` for any other statement.
    pub fn dropping(&self) -> Option<DropStatement> {
        if let Node::DropSubscriptionStmt(drop) = &self.node {
            let unqualified = Some((Class::Subscription, vec![crate::ddl::policy::text_or_empty(&drop.subname)]));
            let (if_exists, cascade) = (drop.missing_ok, drop.behavior == DropBehavior::DROP_CASCADE);
            return Some(DropStatement { relations: None, unqualified, if_exists, cascade, concurrently: false });
        }
        let Node::DropStmt(drop) = &self.node else { return None };
        let classes = [Class::Table, Class::View, Class::MaterializedView, Class::Index, Class::Sequence];
        let class = classes.into_iter().find(|class| class.object_type() == drop.removeType);
        let name =
            |name: &Node| if let Node::List(parts) = name { Some(crate::parse::parsed::name_of(parts)) } else { None };
        let unqualified = [Class::Publication, Class::EventTrigger]
            .into_iter()
            .find(|candidate| candidate.object_type() == drop.removeType);
        Some(DropStatement {
            unqualified: unqualified.map(|class| (class, crate::ddl::policy::name_parts(&drop.objects))),
            relations: class.map(|class| (class, drop.objects.iter().flatten().filter_map(name).collect())),
            if_exists: drop.missing_ok,
            concurrently: drop.concurrent,
            cascade: drop.behavior == DropBehavior::DROP_CASCADE,
        })
    }
}

/// Returns the notice of IF EXISTS for the error `message`.
pub(in crate::analyze) fn skipping_notice(message: &str) -> Error {
    Error::new(rupg_common::SqlState::SUCCESSFUL_COMPLETION, format!("{message}, skipping")).as_notice()
}

/// Returns the addresses of the user-defined objects whose ids `is_wanted` accepts. Omits objects that have an internal
/// dependency on another object, such as a view's row type.
fn addresses(catalog: &Catalog, is_wanted: impl Fn(u32) -> bool) -> Vec<Address> {
    let views = catalog.relations().filter(|relation| relation.kind == RelKind::View);
    let all = (catalog.schemas().map(|row| (PG_NAMESPACE, row.oid)))
        .chain(views.map(|row| (PG_CLASS, row.oid)))
        .chain(catalog.stat_exts().map(|row| (PG_STATISTIC_EXT, row.oid)))
        .chain(catalog.ts_configs().map(|row| (PG_TS_CONFIG, row.oid)))
        .chain(catalog.ts_templates().map(|row| (PG_TS_TEMPLATE, row.oid)))
        .chain(catalog.types().map(|row| (PG_TYPE, row.oid)))
        .chain(catalog.functions().map(|row| (PG_PROC, row.oid)))
        .chain(catalog.operators().filter(|row| row.code != 0).map(|row| (PG_OPERATOR, row.oid)))
        .chain(catalog.triggers().map(|row| (PG_TRIGGER, row.oid)))
        .chain(catalog.rules().filter(|row| row.event != VIEWS).map(|row| (PG_REWRITE, row.oid)))
        .chain(catalog.opclasses().map(|row| (PG_OPCLASS, row.oid)))
        .chain(catalog.opfamilies().map(|row| (PG_OPFAMILY, row.oid)))
        .chain(catalog.ts_dictionaries().map(|row| (PG_TS_DICT, row.oid)));
    let is_part = |address: &Address| {
        let mut rows = catalog.depends().iter();
        rows.any(|row| row.kind == DependencyKind::Internal && row.object == address.to_obj_ref())
    };
    let addresses = all.filter(|(_, oid)| object_of(*oid).is_some_and(&is_wanted));
    addresses.map(|(class, oid)| Address::new(class, oid)).filter(|address| !is_part(address)).collect()
}

impl AnalyzerCatalog {
    /// Returns the catalog addresses (catalog oid and row oid) of the object with this id. There may be several: an
    /// operator class also has its family, and an operator may have its commutator.
    pub fn addresses(&self, id: u32) -> Vec<Address> {
        if let Some(cast) = self.cast_by_id(id) {
            return vec![Address::new(PG_CAST, cast.oid)];
        }

        if self.collation_object(id).is_some() {
            return vec![Address::new(PG_COLLATION, oids::oid_of_relation(id))];
        }
        addresses(self.catalog(), |candidate| candidate == id)
    }

    /// The oid of the function behind an operator.
    pub fn operator_function(&self, operator: u32) -> Option<u32> {
        self.catalog().operator(operator).map(|row| row.code)
    }

    /// Returns the `pg_depend` rows of the object with this id, and of whatever was created along with it, such as an
    /// array type. A table column is identified by its 1-based position, not counting dropped columns.
    pub fn dependencies(&self, id: u32) -> Vec<Dependency> {
        let room = oids::object_oid_range(id);
        let rows = self.catalog().depends().iter().filter(|row| room.contains(&row.object.oid));
        let dependency = |row: &rupg_catalog::Depend| Dependency {
            dependent: Address::from_obj_ref(row.object),
            referenced: Address::from_obj_ref(row.referenced),
            kind: row.kind,
        };
        rows.map(dependency).chain(self.cast_dependencies(id)).collect()
    }

    /// Resolves the names in a DROP statement. Returns the objects' addresses, and a notice for each name that IF
    /// EXISTS skips. Errors match PostgreSQL's.
    ///
    /// The rupg library has no function for this lookup. So each name is dropped with CASCADE from a copy of the
    /// catalog. Of the objects that disappear, the named one is recognised by having the most dependents.
    pub fn dropped_by(
        &self,
        parsed: &ParsedStatement,
        session_snapshot: &SessionSnapshot,
    ) -> Result<(Vec<Address>, Vec<Error>)> {
        let Node::DropStmt(drop) = &parsed.node else { return Err(Error::internal("no DROP")) };
        if drop.removeType == ObjectType::OBJECT_CAST {
            return self.dropped_cast(drop, session_snapshot);
        }

        if drop.removeType == ObjectType::OBJECT_COLLATION {
            return self.dropped_collations(drop, session_snapshot);
        }
        let (before, mut named, mut notices) = (addresses(self.catalog(), |_| true), Vec::new(), Vec::new());
        for name in &drop.objects {
            let (mut one, mut after) = (parsed.clone(), self.clone());
            if let Node::DropStmt(one) = &mut one.node {
                (one.objects, one.behavior) = (vec![name.clone()], DropBehavior::DROP_CASCADE);
            }
            let mut outcome = match after.run_ddl(&one, session_snapshot) {
                Err(error) if drop.missing_ok && error.state() == rupg_common::SqlState::UNDEFINED_SCHEMA => {
                    vec![skipping_notice(error.message())]
                }
                other => other?,
            };
            let left = addresses(after.catalog(), |_| true);
            let is_schema = drop.removeType == ObjectType::OBJECT_SCHEMA;
            let deleted = before.iter().filter(|old| !left.contains(old) && (old.class == PG_NAMESPACE) == is_schema);
            let reach = |old: &&Address| self.catalog().deletions(&[old.to_obj_ref()]).map_or(0, |all| all.len());
            let public = after.catalog().schema_dropped(PUBLIC) && !self.catalog().schema_dropped(PUBLIC);
            match deleted.max_by_key(reach).copied().or(public.then(|| Address::new(PG_NAMESPACE, PUBLIC))) {
                Some(address) => named.push(address),
                None if outcome.iter().any(|notice| notice.message().ends_with("skipping")) => {
                    notices.append(&mut outcome)
                }
                None => return Err(not_yet("DROP of this built-in object")),
            }
        }
        Ok((named, notices))
    }

    /// Returns a copy of this catalog without `part`: an operator, a member of an operator family, a composite
    /// type's attribute or a domain's constraint.
    pub fn without(&self, part: Address) -> Result<AnalyzerCatalog> {
        let (mut names, mut catalog) = (self.clone(), Catalog::clone(self.catalog()));
        let deleted =
            catalog.deletions(&[part.to_obj_ref()]).map_err(|_| Error::internal("a part cannot be dropped alone"))?;
        catalog.remove(&deleted)?;
        names.set_catalog(catalog);
        Ok(names)
    }

    /// Returns the name of a relation, type, function or operator, qualified as needed under the search path `schemas`.
    pub(crate) fn object_name(&self, address: Address, schemas: &[String]) -> Option<String> {
        let aliases = [
            (PG_CLASS, oid::REGCLASS),
            (PG_TYPE, oid::REGTYPE),
            (PG_PROC, oid::REGPROCEDURE),
            (PG_OPERATOR, oid::REGOPERATOR),
        ];
        let (_, alias) = aliases.into_iter().find(|(class, _)| *class == address.class)?;
        let session_snapshot = SessionSnapshot { schemas: schemas.to_vec(), ..SessionSnapshot::default() };
        self.output(alias, &Value::Oid(address.oid), &session_snapshot).ok()?
    }

    /// Describes an object as PostgreSQL's messages do, such as `column a of table t`. Names are qualified unless they
    /// are on the search path `schemas`. Returns `None` for an unknown address.
    pub fn described(&self, address: Address, schemas: &[String]) -> Option<String> {
        let (catalog, name) = (self.catalog(), || self.object_name(address, schemas));
        let on = |relation: u32| self.described(Address::relation(relation), schemas);
        Some(match address.class {
            PG_CLASS if address.column != 0 => {
                let column = catalog.relation(address.oid)?.column(address.column as i16)?;
                format!("column {} of {}", column.name, on(address.oid)?)
            }
            PG_CLASS => match catalog.relation(address.oid)?.kind {
                RelKind::View => format!("view {}", name()?),
                RelKind::Composite => format!("composite type {}", name()?),
                _ => format!("table {}", name()?),
            },
            PG_TYPE => format!("type {}", name()?),
            PG_CAST | PG_STATISTIC_EXT | PG_TS_CONFIG | PG_TS_DICT | PG_TS_TEMPLATE => {
                self.describe_generated_object(address, schemas)?
            }
            PG_OPCLASS | PG_OPFAMILY | PG_AMOP | PG_AMPROC => self.describe_generated_object(address, schemas)?,
            PG_COLLATION => format!("collation {}", self.collation_display_name(address.oid, schemas)),
            PG_PROC => format!("function {}", name()?),
            PG_OPERATOR => format!("operator {}", name()?),
            PG_CONSTRAINT => format!("constraint {}", catalog.constraint(address.oid)?.name),
            PG_TRIGGER => catalog
                .trigger(address.oid)
                .and_then(|trigger| Some(format!("trigger {} on {}", trigger.name, on(trigger.relation)?)))?,
            PG_REWRITE => catalog
                .rule(address.oid)
                .and_then(|rule| Some(format!("rule {} on {}", rule.name, on(rule.relation)?)))?,
            _ => return None,
        })
    }
}
