//! Lookups and checks for the functions, types and operators that GRANT and OWNER TO refer to.

use std::{collections::BTreeSet, sync::LazyLock};

use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin::{self, Owned};
use rupg_sql::nodes::Node;

use crate::{
    AnalyzerCatalog, SessionSnapshot,
    ddl::access::{Class, TypedName},
    oids,
    oids::{OWNER, SQL},
    parse::parsed::parse,
};

/// Returns the name of a built-in function, and whether PUBLIC may execute it in a new database.
pub fn builtin_function(oid: u32) -> Option<(&'static str, bool)> {
    static RESTRICTED: LazyLock<BTreeSet<u32>> = LazyLock::new(|| {
        builtin::owned(Owned::Function).iter().filter(|row| row.acl.is_some()).map(|row| row.oid).collect()
    });
    let row = builtin::proc_by_oid(oid).filter(|_| oid < rupg_catalog::FIRST_NORMAL_OID)?;
    Some((row.name, !RESTRICTED.contains(&oid)))
}

/// Returns the name and the argument types of a built-in function.
pub fn builtin_signature(oid: u32) -> Option<(&'static str, &'static [u32])> {
    builtin::proc_by_oid(oid).filter(|_| oid < rupg_catalog::FIRST_NORMAL_OID).map(|row| (row.name, row.argtypes))
}

impl AnalyzerCatalog {
    /// Resolves the name of a function, type or operator to its oid. Fails like PostgreSQL if the name is unknown
    /// (42883, 42704), ambiguous (42725) or of another kind of object (42809).
    ///
    /// The rupg library exports no such lookup. So this runs GRANT or OWNER TO on a copy of the catalog, and finds the
    /// row that changed.
    pub fn find(&self, class: Class, name: &TypedName, session_snapshot: &SessionSnapshot) -> Result<u32> {
        if class == Class::Collation {
            return self.altered_collation(&name.node, session_snapshot);
        }
        let lost = || Error::internal("a lookup has marked no object");
        if let Some(found) = self.find_generated_object(class, &name.node, session_snapshot) {
            return found;
        }
        let text = match class {
            Class::Operator => "ALTER OPERATOR + (int, int) OWNER TO pg_monitor",
            _ => "GRANT ALL ON TYPE t TO pg_monitor",
        };
        let mut parsed = parse(text)?.pop().ok_or_else(lost)?;
        match &mut parsed.node {
            Node::AlterOwnerStmt(alter) => alter.object = Some(name.node.clone()),
            Node::GrantStmt(grant) => {
                grant.objtype = if class == Class::Aggregate { Class::Function } else { class }.object_type();
                grant.objects = vec![Some(name.node.clone())];
            }
            _ => return Err(lost()),
        }
        let mut marked = self.clone();
        marked.run_ddl(&parsed, session_snapshot)?;
        let granted = marked.catalog().object_acls().map(|(object, _)| object.oid).next();
        granted
            .or_else(|| marked.catalog().operators().find(|row| row.owner != OWNER).map(|row| row.oid))
            .ok_or_else(lost)
    }

    /// Fails with 42501 if only a superuser may define the function with this object id: it is leakproof, or in an
    /// untrusted language.
    pub fn check_trusted(&self, id: u32) -> Result<()> {
        let Some(function) = self.catalog().function(oids::oid_of_relation(id)) else { return Ok(()) };
        let message = match function.lang {
            _ if function.leakproof => "only superuser can define a leakproof function",
            _ if function.kind == b'a' => return Ok(()),
            SQL | oids::PLPGSQL => return Ok(()),
            oids::C => "permission denied for language c",
            _ => "permission denied for language internal",
        };
        Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message))
    }

    /// The oid of the relation that the trigger or rule with this object id belongs to.
    pub fn relation_of(&self, id: u32) -> Option<u32> {
        let room = oids::object_oid_range(id);
        let trigger =
            self.catalog().triggers().find(|trigger| room.contains(&trigger.oid)).map(|trigger| trigger.relation);
        trigger.or_else(|| self.catalog().rules().find(|rule| room.contains(&rule.oid)).map(|rule| rule.relation))
    }

    /// Returns true if the function with this object id can be the function of an event trigger.
    pub fn returns_event_trigger(&self, id: u32) -> bool {
        self.catalog()
            .function(oids::oid_of_relation(id))
            .is_some_and(|function| function.rettype == rupg_types::oid::EVENT_TRIGGER)
    }

    /// `pg_language.oid` of the function with this object id; `None` for an aggregate.
    pub fn language_of(&self, id: u32) -> Option<u32> {
        self.catalog()
            .function(oids::oid_of_relation(id))
            .filter(|function| function.kind != b'a')
            .map(|function| function.lang)
    }
}
