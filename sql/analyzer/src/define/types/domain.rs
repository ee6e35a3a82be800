//! Domains (manual, 8.18). The caller validates stored values against a new constraint.
//!
//! A domain is stored with all its constraints in CREATE DOMAIN. A later statement marks one of them as not valid:
//! `ALTER DOMAIN d ADD CONSTRAINT c CHECK (true) NOT VALID`, whose condition has no meaning.

use std::sync::Arc;

use pg::{
    Address, DependencyKind, Error, Result, SqlState,
    ast::{
        AlterDomainStmt, AlterDomainType as Action, ConstrType as C, Constraint, CreateDomainStmt, Node, RenameStmt,
    },
    catalog::*,
    tree::{Expr, ExprKind, Var},
};

use crate::{
    Analyzer, ExpressionScope, Place,
    define::{
        definer::{Definer, is_null},
        options::{duplicate, undefined, written_type, wrong_type},
        writer::{self, Writer, require_row},
    },
    deparse::{Deparser, Rows, identifier, store_expression},
    resolve::Coercion,
    syntax::{error_at, names, nodes, position, required},
};

/// Returns the scope of a domain's constraints. As in PostgreSQL, VALUE has the collation of the base type.
fn scope(catalog: &Arc<dyn Catalog>, domain: &Domain) -> ExpressionScope<'static> {
    let collation = catalog.type_of(domain.base).map_or(0, |row| row.collation);
    ExpressionScope::Domain { ty: domain.base, typmod: domain.typmod, collation }
}

/// Returns the condition of a domain's constraint as a stored expression that reads `column` in place of VALUE.
pub fn condition_text(catalog: &Arc<dyn Catalog>, domain: &Domain, check: &StoredSql, column: &str) -> Result<String> {
    let mut condition = writer::analyse(catalog, check, Place::DomainCheck, scope(catalog, domain), None)?;
    condition.each_mut(0, &mut |part, _| {
        if matches!(part.kind, ExprKind::DomainValue) {
            part.kind = ExprKind::Var(Var { relation: 0, attnum: 1, levels_up: 0 });
        }
        false
    });
    Deparser::stored(catalog).expression(&condition, Rows::Columns(&[column.to_owned()]))
}

/// Returns the stored form of a default; `None` for NULL.
fn default(definer: &mut Definer<'_>, name: &str, domain: &Domain, node: &Node) -> Result<Option<StoredSql>> {
    if definer.is_loading() {
        return Ok((!matches!(node, Node::A_Const(constant) if constant.isnull)).then(|| definer.unbound(node)));
    }

    let analyze = |analyzer: &mut Analyzer<'_>, node: &Node| analyze_default(analyzer, name, domain, node);
    let value = analyze(&mut definer.analyzer, node)?;
    if is_null(&value) {
        return Ok(None);
    }
    store_expression(definer.catalog(), &value, Rows::None, analyze).map(Some)
}

fn analyze_default(analyzer: &mut Analyzer<'_>, name: &str, domain: &Domain, node: &Node) -> Result<Expr> {
    let value = analyzer.expr(node, Place::ColumnDefault)?;
    let actual = value.ty;
    let value = analyzer.coerce(value, domain.base, domain.typmod, Coercion::Assignment, None)?;
    let mut value = value.ok_or_else(|| {
        let expected = analyzer.type_text(domain.base);
        let actual = analyzer.type_text(actual);
        Error::new(
            SqlState::DATATYPE_MISMATCH,
            format!("column \"{name}\" is of type {expected} but default expression is of type {actual}"),
        )
        .with_hint("You will need to rewrite or cast the expression.")
    })?;
    analyzer.assign_collations(&mut value)?;
    Ok(value)
}

/// Adds a CHECK or NOT NULL constraint to the domain with this name.
fn add_constraint(definer: &mut Definer<'_>, name: &str, domain: &mut Domain, constraint: &Constraint) -> Result<()> {
    let is_taken = |name: &str| domain.constraints.iter().any(|other| other.name == name);
    let constraint_name = match constraint.conname.as_deref() {
        Some(written) if is_taken(written) => {
            return Err(duplicate(format!("constraint \"{written}\" for domain \"{name}\" already exists")));
        }
        Some(written) => written.to_owned(),
        None => {
            let label = if constraint.raw_expr.is_some() { "check" } else { "not_null" };
            let labels = std::iter::once(label.to_owned()).chain((1..).map(|number| format!("{label}{number}")));
            let mut generated =
                labels.map(|label| format!("{}_{label}", &name[..name.floor_char_boundary(62 - label.len())]));
            generated.find(|name| !is_taken(name)).unwrap_or_default()
        }
    };

    let check = match &constraint.raw_expr {
        Some(node) if definer.is_loading() => Some(definer.unbound(node)),
        Some(node) => {
            let scope = scope(definer.catalog(), domain);
            let analyze =
                |analyzer: &mut Analyzer<'_>, node: &Node| analyzer.standalone(node, Place::DomainCheck, scope, None);
            let condition = analyze(&mut definer.analyzer, node).map_err(|error| error.with_position(None))?;
            Some(store_expression(definer.catalog(), &condition, Rows::None, analyze)?)
        }
        None => None,
    };

    let oid = definer.part_oid(&Part::DomainConstraint(constraint_name.clone()));
    domain.constraints.push(DomainConstraint {
        oid,
        name: constraint_name,
        check,
        is_validated: !constraint.skip_validation,
    });
    Ok(())
}

/// Fails for a clause that a domain cannot have after the `earlier` ones.
fn check_clause(clause: &Constraint, earlier: &[&Constraint]) -> Result<()> {
    use SqlState as S;
    let follows = |kind: C| earlier.iter().any(|other| other.contype == kind);
    let (state, message) = match clause.contype {
        C::CONSTR_DEFAULT if follows(C::CONSTR_DEFAULT) => (S::SYNTAX_ERROR, "multiple default expressions"),
        C::CONSTR_NOTNULL if follows(C::CONSTR_NULL) => (S::SYNTAX_ERROR, "conflicting NULL/NOT NULL constraints"),
        C::CONSTR_NULL if follows(C::CONSTR_NOTNULL) => (S::SYNTAX_ERROR, "conflicting NULL/NOT NULL constraints"),
        C::CONSTR_NOTNULL if follows(C::CONSTR_NOTNULL) => {
            (S::INVALID_OBJECT_DEFINITION, "redundant NOT NULL constraint definition")
        }
        C::CONSTR_NOTNULL if clause.is_no_inherit => {
            (S::INVALID_OBJECT_DEFINITION, "not-null constraints for domains cannot be marked NO INHERIT")
        }
        C::CONSTR_CHECK if clause.is_no_inherit => {
            (S::INVALID_OBJECT_DEFINITION, "check constraints for domains cannot be marked NO INHERIT")
        }
        C::CONSTR_DEFAULT | C::CONSTR_NULL | C::CONSTR_NOTNULL | C::CONSTR_CHECK => return Ok(()),
        C::CONSTR_UNIQUE => (S::SYNTAX_ERROR, "unique constraints not possible for domains"),
        C::CONSTR_PRIMARY => (S::SYNTAX_ERROR, "primary key constraints not possible for domains"),
        C::CONSTR_EXCLUSION => (S::SYNTAX_ERROR, "exclusion constraints not possible for domains"),
        C::CONSTR_FOREIGN => (S::SYNTAX_ERROR, "foreign key constraints not possible for domains"),
        C::CONSTR_GENERATED | C::CONSTR_IDENTITY => {
            (S::FEATURE_NOT_SUPPORTED, "specifying GENERATED not supported for domains")
        }
        C::CONSTR_ATTR_ENFORCED | C::CONSTR_ATTR_NOT_ENFORCED => {
            (S::INVALID_OBJECT_DEFINITION, "specifying constraint enforceability not supported for domains")
        }
        _ => (S::FEATURE_NOT_SUPPORTED, "specifying constraint deferrability not supported for domains"),
    };
    Err(error_at(state, message, position(clause.location)))
}

pub(crate) fn create(definer: &mut Definer<'_>, create: &CreateDomainStmt) -> Result<Definition> {
    let (namespace, name) = super::creation_name(definer, &names(&create.domainname))?;
    let type_name = required(create.typeName.as_deref())?;
    let (base, typmod) = definer.analyzer.type_name(type_name)?;
    let base_row = require_row(definer.catalog().type_of(base))?;
    let mismatch = |message: String| Err(error_at(SqlState::DATATYPE_MISMATCH, message, position(type_name.location)));
    if base_row.kind_code() == b'p' {
        return mismatch(format!("\"{}\" is not a valid base type for a domain", written_type(type_name)));
    }

    let collation = match &create.collClause {
        Some(clause) => definer.analyzer.collation_name(&names(&clause.collname), position(clause.location))?,
        None => base_row.collation,
    };
    if collation != 0 && base_row.collation == 0 {
        return mismatch(format!("collations are not supported by type {}", definer.analyzer.type_text(base)));
    }

    let inherited = base_row.domain().and_then(|base| base.default.clone());
    let mut domain = Domain {
        base,
        typmod,
        dimensions: type_name.arrayBounds.len() as i32,
        default: inherited,
        constraints: Vec::new(),
    };

    let clauses = Vec::from_iter(
        nodes(&create.constraints)
            .filter_map(|node| if let Node::Constraint(clause) = node { Some(&**clause) } else { None }),
    );
    for (at, clause) in clauses.iter().enumerate() {
        check_clause(clause, &clauses[..at])?;
        if clause.contype == C::CONSTR_DEFAULT {
            domain.default = default(definer, name, &domain, required(clause.raw_expr.as_ref())?)?;
        }
    }

    let array = definer.part_oid(&Part::Array);
    let oid = definer.id;
    for clause in clauses.iter().filter(|clause| matches!(clause.contype, C::CONSTR_CHECK | C::CONSTR_NOTNULL)) {
        add_constraint(definer, name, &mut domain, clause)?;
    }

    let mut definition = Definition::new(definer.id);
    definition.push_with_array(Type { array, collation, ..Type::new_domain(oid, namespace, name, &base_row, domain) });
    Ok(definition)
}

/// Returns the oid, the name and the properties of the domain in a definition.
fn parts(definition: &mut Definition) -> Result<(u32, &str, &mut Domain)> {
    match definition.all_mut::<Type>().next() {
        Some(Type { oid, name, kind: TypeKind::Domain(domain), .. }) => Ok((*oid, name, domain)),
        _ => Err(Error::internal("an altered domain has no base type")),
    }
}

pub(super) fn alter(definer: &mut Definer<'_>, definition: &mut Definition, alter: &AlterDomainStmt) -> Result<()> {
    let (_, name, domain) = parts(definition)?;
    let written = names(&alter.typeName).join(".");
    let constraint = alter.name.as_deref().unwrap_or_default();
    let at = domain.constraints.iter().position(|other| other.name == constraint);
    let not_null = Constraint { contype: C::CONSTR_NOTNULL, ..Constraint::default() };

    match (alter.subtype, &alter.def, at) {
        (Action::AD_AlterDefault, None, _) => domain.default = None,
        (Action::AD_AlterDefault, Some(node), _) => {
            domain.default = default(definer, name, domain, node).map_err(|error| error.with_position(None))?;
        }
        (Action::AD_SetNotNull, ..) if domain.is_not_null() => {}
        (Action::AD_SetNotNull, ..) => add_constraint(definer, name, domain, &not_null)?,
        (Action::AD_DropNotNull, ..) => domain.constraints.retain(|other| other.check.is_some()),
        (_, Some(Node::Constraint(mark)), _) if definer.is_loading() => {
            let marked = domain.constraints.iter_mut().filter(|other| Some(&*other.name) == mark.conname.as_deref());
            for other in marked {
                other.is_validated = false;
            }
        }
        (_, Some(Node::Constraint(new)), _) if new.contype == C::CONSTR_NOTNULL && domain.is_not_null() => {}
        (_, Some(Node::Constraint(new)), _) => add_constraint(definer, name, domain, new)?,
        (_, _, None) => {
            let error = undefined(format!("constraint \"{constraint}\" of domain \"{written}\" does not exist"));
            definer.skip_if(alter.missing_ok, error)?;
        }
        (Action::AD_DropConstraint, _, Some(at)) => drop(domain.constraints.remove(at)),
        (_, _, Some(at)) if domain.constraints[at].check.is_none() => {
            return Err(wrong_type(format!(
                "constraint \"{constraint}\" of domain \"{written}\" is not a check constraint"
            )));
        }
        (_, _, Some(at)) => domain.constraints[at].is_validated = true,
    }

    let left = Vec::from_iter(domain.constraints.iter().map(|constraint| constraint.oid));
    definition
        .retain::<Comment>(|comment| comment.subject.class != PG_CONSTRAINT || left.contains(&comment.subject.oid));
    Ok(())
}

pub(super) fn rename_constraint(definer: &Definer<'_>, definition: &mut Definition, rename: &RenameStmt) -> Result<()> {
    let (oid, _, domain) = parts(definition)?;
    let old = rename.subname.as_deref().unwrap_or_default();
    let new = rename.newname.as_deref().unwrap_or_default();
    let described = |name: &str| format!("constraint \"{name}\" for domain {}", definer.analyzer.type_text(oid));
    let at = domain.constraints.iter().position(|other| other.name == old);
    let at = at.ok_or_else(|| undefined(format!("{} does not exist", described(old))))?;
    if domain.constraints.iter().any(|other| other.name == new) {
        return Err(duplicate(format!("{} already exists", described(new))));
    }
    domain.constraints[at].name = new.to_owned();
    Ok(())
}

pub(super) fn write(writer: &mut Writer<'_>, name: &str, row: &Type, domain: &Domain) -> Result<()> {
    let address = Address::new(PG_TYPE, row.oid);
    writer.uses(address, PG_TYPE, [domain.base]);
    let base = writer.deparser().type_name(domain.base, domain.typmod)?;
    let further_dimensions =
        if base.ends_with("[]") { "[]".repeat(domain.dimensions.max(1) as usize - 1) } else { String::new() };
    let collate = super::collate_clause(writer, address, domain.base, row.collation)?;
    let mut text = format!("CREATE DOMAIN {name} AS {base}{further_dimensions}{collate}");

    if let Some(default) = &domain.default {
        let place = (Place::ColumnDefault, ExpressionScope::Empty);
        text +=
            &format!(" DEFAULT ({})", writer.expression(address, default, place, Some((domain.base, domain.typmod)))?);
    } else if writer.new.type_of(domain.base).is_some_and(|base| base.domain().is_some()) {
        // Without a default of its own, a stored domain would take the one that its base type has when it is loaded.
        text += " DEFAULT NULL";
    }

    let mut marks = Vec::new();
    for constraint in &domain.constraints {
        let constraint_address = Address::new(PG_CONSTRAINT, constraint.oid);
        let constraint_name = identifier(&constraint.name);
        writer.depend(constraint_address, DependencyKind::Auto, [address]);
        let place = (Place::DomainCheck, scope(writer.old, domain));
        text += &match &constraint.check {
            Some(check) => {
                format!(
                    " CONSTRAINT {constraint_name} CHECK ({})",
                    writer.expression(constraint_address, check, place, None)?
                )
            }
            None => format!(" CONSTRAINT {constraint_name} NOT NULL"),
        };
        if !constraint.is_validated {
            marks.push(format!("ALTER DOMAIN {name} ADD CONSTRAINT {constraint_name} CHECK (true) NOT VALID"));
        }
    }

    writer.push(text);
    writer.stored.statements.extend(marks);
    Ok(())
}
