//! What the CREATE statement of a domain cannot say about a constraint: its comment, and that it is NOT VALID.
//!
//! A domain is stored with all its constraints in CREATE DOMAIN. A later statement marks one of them as not valid:
//! `ALTER DOMAIN d ADD CONSTRAINT c CHECK (true) NOT VALID`, whose condition has no meaning.

use rupg_catalog::{ObjRef, PG_CONSTRAINT};
use rupg_common::{Error, Result, SqlState};
use rupg_sql::nodes::{List, Node, ObjectType};

use crate::{
    AnalyzerCatalog, SessionSnapshot,
    compat::source::scope::strings,
    oids::object_of,
    parse::parsed::{qualified_name, quoted},
    runtime::Runtime,
};

impl AnalyzerCatalog {
    /// Runs COMMENT ON a domain's constraint, or a stored mark of NOT VALID. Returns `false` for any other statement.
    pub(crate) fn run_domain_constraint_statement(
        &mut self,
        node: &Node,
        session_snapshot: &SessionSnapshot,
    ) -> Result<bool> {
        match node {
            Node::CommentStmt(comment) if comment.objtype == ObjectType::OBJECT_DOMCONSTRAINT => {
                let Some(Node::List(parts)) = &comment.object else { return Ok(false) };
                let [Some(Node::TypeName(domain)), Some(Node::String(name))] = &parts[..] else { return Ok(false) };
                let constraint = self.find_domain_constraint(&domain.names, name, session_snapshot)?;
                let text = comment.comment.as_deref().filter(|text| !text.is_empty()).map(str::to_owned);
                self.set_constraint_comment(constraint, text);
            }
            Node::AlterDomainStmt(alter) if let Some(Node::Constraint(mark)) = &alter.def => {
                let name = mark.conname.as_deref().unwrap_or_default();
                let constraint = self.find_domain_constraint(&alter.typeName, name, session_snapshot)?;
                self.catalog_mut().set_constraint_validated(constraint, false)?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Sets or removes the comment on the constraint with this oid.
    pub(crate) fn set_constraint_comment(&mut self, constraint: u32, text: Option<String>) {
        self.catalog_mut().set_description(ObjRef::new(PG_CONSTRAINT, constraint), text);
    }

    /// Returns the oid of a domain's constraint. Fails with 42704 if the domain or the constraint does not exist.
    fn find_domain_constraint(&self, domain: &List, name: &str, session_snapshot: &SessionSnapshot) -> Result<u32> {
        let text = Vec::from_iter(strings(domain).map(quoted)).join(".");
        let found = rupg_analyze::parse_type(&text, &Runtime::for_analysis(session_snapshot, self))?;
        let (type_oid, _) = found.map_err(|error| error.with_position(None))?;
        let constraint = self.catalog().constraints_of_domain(type_oid).find(|candidate| candidate.name == name);
        constraint.map(|constraint| constraint.oid).ok_or_else(|| {
            let domain = Vec::from_iter(strings(domain)).join(".");
            Error::new(SqlState::UNDEFINED_OBJECT, format!("constraint \"{name}\" for domain {domain} does not exist"))
        })
    }

    /// Returns the statement that marks the constraint `name` of the domain `id` as not valid.
    pub(crate) fn not_valid_statement(&self, id: u32, name: &str) -> Option<String> {
        let domain = self.object(id).map(|object| qualified_name(&object.schema, &object.name))?;
        Some(format!("ALTER DOMAIN {domain} ADD CONSTRAINT {} CHECK (true) NOT VALID", quoted(name)))
    }

    /// Returns the marks for all constraints of the domain `id` that are not valid. Any other object has none.
    pub(crate) fn not_valid_statements(&self, id: u32) -> Vec<String> {
        let constraints = self
            .catalog()
            .constraints()
            .filter(|constraint| !constraint.validated && object_of(constraint.domain) == Some(id));
        constraints.filter_map(|constraint| self.not_valid_statement(id, &constraint.name)).collect()
    }
}
