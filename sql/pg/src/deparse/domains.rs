//! ALTER DOMAIN. A domain is stored as its CREATE DOMAIN statement, so each change generates a new one.

use rupg_catalog::ConKind;
use rupg_common::{Error, Result, SqlState};
use rupg_sql::{
    Lexer,
    nodes::{AlterDomainType, ConstrType, Node, ObjectType},
    token,
};
use rupg_types::{Value, oid};

use crate::{
    AnalyzerCatalog, DefinitionFunction, SessionSnapshot, TableName, oids,
    parse::{
        parsed::{ParsedStatement, name_of, not_yet, parse, quoted},
        tokens::Tokens,
    },
    runtime::Runtime,
};

/// The action of an ALTER DOMAIN.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DomainChange {
    /// SET DEFAULT with the text of its expression, or DROP DEFAULT if `None`.
    Default(Option<String>),
    /// SET NOT NULL (true) or DROP NOT NULL (false).
    NotNull(bool),
    /// ADD CONSTRAINT … NOT NULL, with the constraint's name.
    NamedNotNull(String),
    /// ADD CONSTRAINT: its name, and its condition in parentheses.
    Add(Option<String>, String),
    /// DROP CONSTRAINT; `true` with IF EXISTS.
    Drop(String, bool),
    /// RENAME CONSTRAINT.
    Rename(String, String),
    /// VALIDATE CONSTRAINT.
    Validate(String),
}

/// An ALTER DOMAIN statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterDomain {
    /// The name of the domain to alter.
    pub name: TableName,
    /// The change to apply to the domain.
    pub change: DomainChange,
    /// The new constraint is NOT VALID, so stored values are not checked.
    pub is_not_valid: bool,
}

/// Returns the text after the first token of this kind, up to the end of the statement.
fn text_after(text: &str, kind: u16) -> Result<String> {
    let (mut lexer, mut range) = (Lexer::new(text), None::<(usize, usize)>);
    loop {
        let token = lexer.next_token()?;
        match &mut range {
            _ if token.kind == 0 => return Ok(range.map_or("", |(start, end)| &text[start..end]).trim().to_owned()),
            Some((_, end)) => *end = token.end,
            None => range = (token.kind == kind).then_some((token.end, token.end)),
        }
    }
}

/// Returns the condition after CHECK, with its parentheses.
fn condition_after_check(text: &str) -> String {
    let tokens = Tokens::new(text);
    let start = tokens.all.iter().position(|token| token.kind == token::CHECK).unwrap_or_default() + 1;
    text[tokens.span(start..tokens.scan_until(start + 1, &[]) + 1)].to_owned()
}

/// Returns the name of a domain's new constraint: `explicit_name`, or else one that is not among `known_names`.
fn new_constraint_name(domain: &str, explicit_name: Option<&String>, known_names: &[String]) -> String {
    let numbered = (1..=known_names.len()).map(|number| format!("{domain}_check{number}"));
    let mut generated = std::iter::once(format!("{domain}_check")).chain(numbered);
    explicit_name.cloned().or_else(|| generated.find(|name| !known_names.contains(name))).unwrap_or_default()
}

impl AlterDomain {
    /// Converts a parsed statement, or returns `None` if it is not ALTER DOMAIN.
    pub fn of(statement: &ParsedStatement) -> Result<Option<Self>> {
        let owned = |name: Option<&str>| name.unwrap_or_default().to_owned();
        let (name, change) = match &statement.node {
            Node::RenameStmt(rename) if rename.renameType == ObjectType::OBJECT_DOMCONSTRAINT => {
                let Some(Node::List(name)) = &rename.object else { return Ok(None) };
                (&name[..], DomainChange::Rename(owned(rename.subname.as_deref()), owned(rename.newname.as_deref())))
            }
            Node::AlterDomainStmt(alter) => {
                let constraint = owned(alter.name.as_deref());
                let change = match (alter.subtype, &alter.def) {
                    (AlterDomainType::AD_AlterDefault, default) => DomainChange::Default(
                        default.as_ref().map(|_| text_after(statement.text(), token::DEFAULT)).transpose()?,
                    ),
                    (AlterDomainType::AD_SetNotNull, _) => DomainChange::NotNull(true),
                    (AlterDomainType::AD_DropNotNull, _) => DomainChange::NotNull(false),
                    (AlterDomainType::AD_DropConstraint, _) => DomainChange::Drop(constraint, alter.missing_ok),
                    (AlterDomainType::AD_ValidateConstraint, _) => DomainChange::Validate(constraint),
                    (_, Some(Node::Constraint(new))) if new.contype == ConstrType::CONSTR_CHECK => DomainChange::Add(
                        new.conname.as_deref().map(str::to_owned),
                        condition_after_check(statement.text()),
                    ),
                    (_, Some(Node::Constraint(new))) if new.contype == ConstrType::CONSTR_NOTNULL => {
                        let name = new.conname.as_deref().map(str::to_owned);
                        name.map_or(DomainChange::NotNull(true), DomainChange::NamedNotNull)
                    }
                    _ => return Err(not_yet("this form of ALTER DOMAIN")),
                };
                (&alter.typeName[..], change)
            }
            _ => return Ok(None),
        };
        let is_not_valid = matches!(&statement.node, Node::AlterDomainStmt(alter)
            if matches!(&alter.def, Some(Node::Constraint(new)) if new.skip_validation));
        Ok(Some(AlterDomain { name: name_of(name), change, is_not_valid }))
    }
}

impl AnalyzerCatalog {
    /// For a CREATE DOMAIN over another domain, copies that domain's DEFAULT into the statement, because the rupg
    /// library does not inherit it. Returns `None` if the statement has its own DEFAULT or there is none to copy.
    pub(crate) fn with_base_default(&self, statement: &Node, session_snapshot: &SessionSnapshot) -> Option<Node> {
        let Node::CreateDomainStmt(create) = statement else { return None };
        let is_default =
            |clause: &Node| matches!(clause, Node::Constraint(clause) if clause.contype == ConstrType::CONSTR_DEFAULT);
        let base = create
            .typeName
            .as_ref()
            .filter(|base| base.arrayBounds.is_empty() && !create.constraints.iter().flatten().any(is_default))?;
        let ((schema, name), runtime) = (name_of(&base.names), Runtime::for_analysis(session_snapshot, self));
        let within =
            |schema: &String| self.catalog().type_by_name(rupg_analyze::Env::namespace(&runtime, schema)?, &name);
        let base = schema.as_ref().map_or_else(|| session_snapshot.schemas.iter().find_map(within), within)?;
        let stored = base.domain.as_ref()?.default.as_ref()?;
        let default = self
            .deparsing_aliases(None)
            .ok()?
            .deparse_expression(stored, 0, &[])
            .ok()
            .map(|expression| expression.plain);
        crate::catalog::types::install_catalog_types(self);
        let default = default?;
        let Node::CreateDomainStmt(other) =
            parse(&format!("CREATE DOMAIN d AS t DEFAULT ({default})")).ok()?.pop()?.node
        else {
            return None;
        };
        let mut create = create.clone();
        create.constraints.extend(other.constraints);
        Some(Node::CreateDomainStmt(create))
    }

    /// The oid and the modifier of the base type of domain `id`; `None` for another object.
    pub fn domain_base(&self, id: u32) -> Option<(u32, i32)> {
        let mut own_types = self.catalog().types().filter(|row| oids::object_of(row.oid) == Some(id));
        own_types.find_map(|row| row.domain.as_ref()).map(|domain| (domain.base, domain.typmod))
    }

    /// Returns the condition of the CHECK constraint with this oid, in parentheses.
    fn condition_of(&self, constraint: u32) -> Result<String> {
        Ok(condition_after_check(
            &self.shown(DefinitionFunction::Constraint, constraint, &[], false)?.unwrap_or_default(),
        ))
    }

    fn domain_constraints(&self, id: u32) -> impl Iterator<Item = &rupg_catalog::Constraint> {
        self.catalog().constraints().filter(move |constraint| oids::object_of(constraint.domain) == Some(id))
    }

    fn domain_not_null(&self, id: u32) -> Option<&rupg_catalog::Constraint> {
        self.domain_constraints(id).find(|constraint| constraint.kind == ConKind::NotNull)
    }

    /// Returns the condition of the constraint `name` of the domain `id`; `None` if it is valid or does not exist.
    pub fn unvalidated_condition(&self, id: u32, name: &str) -> Result<Option<String>> {
        let found = self.domain_constraints(id).find(|constraint| constraint.name == name && !constraint.validated);
        found.map(|constraint| self.condition_of(constraint.oid)).transpose()
    }

    /// Returns the stored statements that follow CREATE DOMAIN after `alter`: the marks of NOT VALID, and the comments.
    pub fn after_domain_definition(&self, id: u32, alter: &AlterDomain) -> Result<Vec<String>> {
        let (mut after, mut new_mark) = (self.clone(), None);
        let find = |name: &String| {
            self.domain_constraints(id).find(|constraint| constraint.name == *name).map(|constraint| constraint.oid)
        };
        match &alter.change {
            DomainChange::Rename(old, new) if let Some(constraint) = find(old) => {
                after.catalog_mut().rename_constraint(constraint, new)?
            }
            DomainChange::Validate(name) if let Some(constraint) = find(name) => {
                after.catalog_mut().set_constraint_validated(constraint, true)?;
            }
            DomainChange::Drop(name, _) if let Some(constraint) = find(name) => {
                after.catalog_mut().set_constraint_validated(constraint, true)?;
                after.set_constraint_comment(constraint, None);
            }
            DomainChange::NotNull(false) if let Some(constraint) = self.domain_not_null(id) => {
                after.set_constraint_comment(constraint.oid, None);
            }
            DomainChange::Add(name, _) if alter.is_not_valid => {
                let constraint_names =
                    Vec::from_iter(self.domain_constraints(id).map(|constraint| constraint.name.clone()));
                new_mark =
                    self.not_valid_statement(id, &new_constraint_name(&alter.name.1, name.as_ref(), &constraint_names));
            }
            _ => {}
        }
        Ok(after.not_valid_statements(id).into_iter().chain(new_mark).chain(after.comment_statements(id)).collect())
    }

    /// Applies `change` to the domain with this object id, and returns its new definition: the part of CREATE DOMAIN
    /// after the name. Fails with 42809 if the object is not a domain, and with 42704 for an unknown constraint.
    pub fn altered_domain(&self, id: u32, change: &DomainChange) -> Result<String> {
        let catalog = self.catalog();
        let mut types = catalog.types().filter(|row| oids::object_of(row.oid) == Some(id));
        let Some((row, domain)) = types.find_map(|row| Some((row, row.domain.as_ref()?))) else {
            let name = self.object(id).map(|object| object.name).unwrap_or_default();
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("{name} is not a domain")));
        };
        let mut checks = Vec::new();
        for check in catalog.constraints_of_domain(row.oid).filter(|constraint| constraint.kind == ConKind::Check) {
            checks.push((check.name.clone(), self.condition_of(check.oid)?));
        }
        let default = domain.default.as_ref().map(|stored| self.deparse_expression(stored, 0, &[])).transpose()?;
        let mut default = default.map(|shown_default| shown_default.plain);
        let mut not_null = self.domain_not_null(id).map(|constraint| constraint.name.clone());
        let known_names: Vec<String> = checks.iter().map(|(name, _)| name.clone()).collect();
        let place = |name: &String| {
            known_names.iter().position(|candidate| candidate == name).ok_or_else(|| {
                Error::new(
                    SqlState::UNDEFINED_OBJECT,
                    format!("constraint \"{name}\" of domain \"{}\" does not exist", row.name),
                )
            })
        };
        match change {
            DomainChange::Default(new) => default.clone_from(new),
            DomainChange::NotNull(false) => not_null = None,
            DomainChange::NotNull(true) => {
                let free = || catalog.choose_constraint_name(&row.name, None, "not_null", row.namespace);
                not_null = not_null.or_else(|| Some(free()));
            }
            DomainChange::NamedNotNull(name) => not_null = not_null.or_else(|| Some(name.clone())),
            DomainChange::Drop(name, _) if not_null.as_ref() == Some(name) => not_null = None,
            DomainChange::Rename(old, new) if not_null.as_ref() == Some(old) => not_null = Some(new.clone()),
            DomainChange::Validate(name) if not_null.as_ref() == Some(name) => {
                let message = format!("constraint \"{name}\" of domain \"{}\" is not a check constraint", row.name);
                return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            DomainChange::Drop(name, _) => drop(checks.remove(place(name)?)),
            DomainChange::Rename(old, new) => checks[place(old)?].0.clone_from(new),
            DomainChange::Validate(name) => _ = place(name)?,
            DomainChange::Add(name, condition) => {
                checks.push((new_constraint_name(&row.name, name.as_ref(), &known_names), condition.clone()));
            }
        }
        let mut clauses = vec![format!("AS {}", self.qualified_type_name(domain.base, domain.typmod)?)];
        let collation = self.collations.domains.get(&row.oid);
        clauses
            .extend(collation.map(|collation| format!("COLLATE {}", self.collation_display_name(collation.oid, &[]))));
        clauses.extend(default.map(|default| format!("DEFAULT ({default})")));
        clauses.extend(not_null.map(|name| format!("CONSTRAINT {} NOT NULL", quoted(&name))));
        clauses.extend(checks.iter().map(|(name, check)| format!("CONSTRAINT {} CHECK {check}", quoted(name))));
        Ok(clauses.join(" "))
    }

    /// Returns the name of a type with its modifier. It has its schema, unless the type is built in.
    fn qualified_type_name(&self, type_oid: u32, type_mod: i32) -> Result<String> {
        const FORMAT_TYPE: u32 = 1081;
        let session_snapshot = SessionSnapshot { schemas: Vec::new(), ..SessionSnapshot::default() };
        let runtime = Runtime::for_analysis(&session_snapshot, self);
        let call = rupg_func::Call {
            session: &runtime,
            args: &[oid::OID, oid::INT4],
            ret: oid::TEXT,
            variadic: false,
            want: None,
        };
        let base =
            rupg_func::kernel(FORMAT_TYPE).map(|kernel| kernel(&call, &[Value::Oid(type_oid), Value::Int4(type_mod)]));
        let Some(Value::Text(base)) = base.transpose()? else {
            return Err(Error::internal("a domain's base type has no name"));
        };
        Ok(base)
    }
}
