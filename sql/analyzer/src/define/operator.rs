//! CREATE and ALTER OPERATOR (manual, 38.14 and 38.15).
//!
//! An operator that names a commutator or negator that does not exist yet gets a shell for it, in its own object. A
//! later CREATE OPERATOR fills that shell, so one object may have several operators.
//!
//! Of two linked operators in different objects, only one stores the link, so that no object depends on
//! itself. [`operators`] adds the other direction.

use std::{collections::BTreeMap, sync::Arc};

use pg::{
    Address, Error, ObjectKind, Result, SqlState,
    ast::{DefElem, DefineStmt, List, Node, ObjectWithArgs},
    catalog::*,
    oid, oids, pg_bail, pg_error,
};

use super::{
    definer::Definer,
    options::{self, invalid_function, invalid_object, syntax},
    writer::{Writer, require_row},
};
use crate::syntax::names;

/// A link between two operators.
#[derive(Clone, Copy, PartialEq)]
enum Link {
    Commutator,
    Negator,
}

const LINKS: [Link; 2] = [Link::Commutator, Link::Negator];

impl Link {
    fn name(self) -> &'static str {
        if self == Link::Commutator { "commutator" } else { "negator" }
    }

    fn get(self, operator: &Operator) -> u32 {
        if self == Link::Commutator { operator.commutator } else { operator.negator }
    }

    fn set(self, operator: &mut Operator, partner: u32) {
        *if self == Link::Commutator { &mut operator.commutator } else { &mut operator.negator } = partner;
    }

    /// Returns the operand types of the operator at the other end.
    fn operands(self, operator: &Operator) -> [u32; 2] {
        if self == Link::Commutator { [operator.right, operator.left] } else { [operator.left, operator.right] }
    }
}

/// Returns all user-defined operators, with their links in both directions.
pub fn operators(catalog: &Arc<dyn Catalog>) -> Vec<Operator> {
    let rows = catalog.user_rows::<Operator>();
    let mut all = BTreeMap::from_iter(rows.iter().map(|row| (row.oid, Operator::clone(row))));
    for (row, link) in rows.iter().flat_map(|row| LINKS.map(|link| (row, link))) {
        if let Some(partner) = all.get_mut(&link.get(row)).filter(|partner| link.get(partner) == 0) {
            link.set(partner, row.oid);
        }
    }
    all.into_values().collect()
}

/// Returns the objects that change when an operator is dropped: its own, and those that link to it. One that is left
/// without operators other than shells has no rows.
pub fn without_operator(catalog: &Arc<dyn Catalog>, oid: u32) -> Vec<Definition> {
    let Some(owner) = catalog.definition(oid) else { return Vec::new() };
    let is_emptied = owner.all::<Operator>().all(|row| row.oid == oid || row.function == 0);
    let is_gone = |other: u32| other == oid || is_emptied && owner.get::<Operator>(other).is_some();
    let is_affected = |row: &Arc<Operator>| [row.oid, row.commutator, row.negator].into_iter().any(is_gone);
    let affected = catalog.definitions(Key::All(PG_OPERATOR)).into_iter().filter(|other| other.all().any(is_affected));

    let change = |mut definition: Definition| {
        definition.rows.retain(|row| !is_gone(row.address().oid));
        for row in definition.all_mut::<Operator>() {
            for link in LINKS {
                if is_gone(link.get(row)) {
                    link.set(row, 0);
                }
            }
        }
        definition
    };
    affected.map(Arc::unwrap_or_clone).map(change).collect()
}

/// Resolves the operand types in the name of an operator. The left one is 0 for a prefix operator.
pub(super) fn operand_types(definer: &mut Definer<'_>, name: &ObjectWithArgs) -> Result<[u32; 2]> {
    let mut types = [0; 2];
    for (slot, operand) in types.iter_mut().zip(&name.objargs) {
        if let Some(Node::TypeName(name)) = operand {
            *slot = definer.type_oid(name)?;
        }
    }
    Ok(types)
}

fn signature(definer: &Definer<'_>, parts: &[&str], [left, right]: [u32; 2]) -> String {
    let left = if left == 0 { String::new() } else { definer.analyzer.type_text(left) + " " };
    format!("{left}{} {}", parts.join("."), definer.analyzer.type_text(right))
}

/// Returns the operator with exactly these operand types. Fails with 42883 if there is none.
pub(super) fn exact(definer: &Definer<'_>, parts: &[&str], operands: [u32; 2]) -> Result<Arc<Operator>> {
    if operands[1] == 0 {
        return Err(syntax("postfix operators are not supported"));
    }
    let message = || format!("operator does not exist: {}", signature(definer, parts, operands));
    let operator = definer
        .search(parts, |namespace, name| definer.catalog().operator_for(namespace, name, operands[0], operands[1]))?;
    operator.ok_or_else(|| Error::new(SqlState::UNDEFINED_FUNCTION, message()))
}

/// Resolves the name of an operator with its operand types.
pub(super) fn find(definer: &mut Definer<'_>, name: &ObjectWithArgs) -> Result<Arc<Operator>> {
    let operands = operand_types(definer, name)?;
    exact(definer, &names(&name.objname), operands)
}

fn check_symbol(name: &str) -> Result<()> {
    let is_special = |sign: char| "~!@#^&|`?%".contains(sign);
    let is_valid = !name.is_empty()
        && name.chars().all(|sign| is_special(sign) || "+-*/<>=".contains(sign))
        && !["/*", "--"].iter().any(|start| name.contains(start))
        && (name.len() == 1 || !name.ends_with(['+', '-']) || name.contains(is_special))
        && name != "!=";
    if is_valid { Ok(()) } else { Err(pg_error!(INVALID_NAME, "\"{name}\" is not a valid operator name")) }
}

/// Resolves the function of RESTRICT or JOIN; 0 for NONE.
fn estimator(definer: &Definer<'_>, option: &DefElem, is_join: bool) -> Result<u32> {
    if option.arg.is_none() {
        return Ok(0);
    }

    let parts = options::dotted_name(option)?;
    let common = [oid::INTERNAL, oid::OID, oid::INTERNAL];
    let (noun, rest) =
        if is_join { ("join", &[oid::INT2, oid::INTERNAL][..]) } else { ("restriction", &[oid::INT4][..]) };
    let function = definer.exact_function(&parts, &[&common, rest].concat())?;
    if function.result != oid::FLOAT8 {
        return Err(invalid_object(format!("{noun} estimator function {} must return type float8", parts.join("."))));
    }
    Ok(function.oid)
}

/// Fails if a prefix operator, or one that is not Boolean, has a property that it cannot have.
fn check_properties(operator: &Operator, list: &List) -> Result<()> {
    let has = |link: Link| options::last(list, &[link.name()]).is_some();
    let joins = [
        (operator.join != 0, "have join selectivity"),
        (operator.can_merge, "merge join"),
        (operator.can_hash, "hash"),
    ];
    let binary = [(has(Link::Commutator), "have commutators")];
    let boolean = [(has(Link::Negator), "have negators"), (operator.restrict != 0, "have restriction selectivity")];
    let kinds = [("binary", operator.left != 0, &binary[..]), ("boolean", operator.result == oid::BOOL, &boolean[..])];
    for (kind, _, properties) in kinds.into_iter().filter(|(_, is_of_kind, _)| !is_of_kind) {
        if let Some((_, property)) = properties.iter().chain(&joins).find(|(is_set, _)| *is_set) {
            return Err(invalid_function(format!("only {kind} operators can {property}")));
        }
    }
    Ok(())
}

/// Reads CREATE OPERATOR, but for its links. The result has no oid.
fn read(definer: &mut Definer<'_>, create: &DefineStmt) -> Result<Operator> {
    let (schema, name) = definer.analyzer.split_name(&names(&create.defnames))?;
    let mut operator =
        Operator { name: name.to_owned(), namespace: namespace(definer, schema)?, ..Operator::default() };

    let list = &create.definition;
    for (name, option) in options::all(list) {
        match name {
            "leftarg" | "rightarg" if options::type_name(option)?.setof => {
                return Err(invalid_function("SETOF type not allowed for operator argument"));
            }
            "hashes" => operator.can_hash = options::boolean(option)?,
            "merges" => operator.can_merge = options::boolean(option)?,
            "sort1" | "sort2" | "ltcmp" | "gtcmp" => operator.can_merge = true,
            "leftarg" | "rightarg" | "function" | "procedure" | "commutator" | "negator" | "restrict" | "join" => {}
            _ => definer.notice(syntax(format!("operator attribute \"{name}\" not recognized"))),
        }
    }

    let function = options::last(list, &["function", "procedure"])
        .ok_or_else(|| invalid_function("operator function must be specified"))?;
    for (name, slot) in [("leftarg", &mut operator.left), ("rightarg", &mut operator.right)] {
        if let Some(option) = options::last(list, &[name]) {
            *slot = definer.type_oid(&options::type_name(option)?)?;
        }
    }
    let types = match [operator.left, operator.right] {
        [0, 0] => return Err(invalid_function("operator argument types must be specified")),
        [_, 0] => {
            return Err(invalid_function("operator right argument type must be specified")
                .with_detail("Postfix operators are not supported."));
        }
        [0, right] => vec![right],
        both => both.to_vec(),
    };

    let function = definer.exact_function(&options::dotted_name(function)?, &types)?;
    operator.function = function.oid;
    operator.result = function.result;
    operator.restrict = options::last(list, &["restrict"]).map_or(Ok(0), |option| estimator(definer, option, false))?;
    operator.join = options::last(list, &["join"]).map_or(Ok(0), |option| estimator(definer, option, true))?;

    check_symbol(name)?;
    check_properties(&operator, list)?;
    Ok(operator)
}

/// Returns the schema of a new operator or shell. Those of one object may be in different schemas.
fn namespace(definer: &Definer<'_>, schema: Option<&str>) -> Result<u32> {
    schema.and_then(|schema| definer.namespace(schema).ok()).map_or_else(|| definer.creation_namespace(schema), Ok)
}

pub(super) fn create(definer: &mut Definer<'_>, create: &DefineStmt) -> Result<Definition> {
    let operator = read(definer, create)?;
    let existing = if definer.is_loading() {
        None
    } else {
        definer.catalog().operator_for(operator.namespace, &operator.name, operator.left, operator.right)
    };
    let mut definition = match existing {
        Some(shell) if shell.function == 0 => definer.definition(shell.oid, "a change of a built-in operator")?,
        Some(_) => {
            pg_bail!(DUPLICATE_FUNCTION, "operator {} already exists", operator.name);
        }
        None => Definition::new(definer.id),
    };

    insert(definer, &mut definition, operator, &create.definition)?;
    Ok(definition)
}

/// Loads a further CREATE OPERATOR of an object.
pub(super) fn add(definer: &mut Definer<'_>, definition: &mut Definition, create: &DefineStmt) -> Result<()> {
    let operator = read(definer, create)?;
    insert(definer, definition, operator, &create.definition)
}

fn own_operator(definition: &Definition, namespace: u32, name: &str, operands: [u32; 2]) -> Option<Arc<Operator>> {
    definition
        .all::<Operator>()
        .find(|row| row.qualified_name() == (namespace, name) && [row.left, row.right] == operands)
        .cloned()
}

/// Returns the part that a further operator of `definition` is.
fn next_part(definition: &Definition, name: &str, operands: [u32; 2]) -> Part {
    Part::of_operator(name, operands, definition.all::<Operator>().map(Arc::as_ref))
}

/// Returns the oid of an operator that has no shell. The first one of a new object has the object's id.
fn new_oid(definer: &Definer<'_>, definition: &Definition, operator: &Operator) -> u32 {
    let part = next_part(definition, &operator.name, [operator.left, operator.right]);
    let is_first = definition.get::<Operator>(definition.id).is_none();
    let stored = definer.stored.and_then(|stored| stored.parts.get(&part));
    stored.unwrap_or_else(|| if is_first { definition.id } else { oids::provisional() })
}

/// Returns the id of the object of the operator `partner`, if that depends on `definition`. Objects must not refer to
/// each other, so a link between them is then stored with that object alone.
fn dependent_owner(catalog: &Arc<dyn Catalog>, partner: u32, definition: &Definition) -> Option<u32> {
    catalog.owner_of(partner).filter(|id| *id != definition.id && catalog.depends_on(*id, definition.id))
}

/// Adds an operator after the shells that it needs, or in the place of its own shell.
fn insert(definer: &mut Definer<'_>, definition: &mut Definition, mut operator: Operator, list: &List) -> Result<()> {
    let shell = own_operator(definition, operator.namespace, &operator.name, [operator.left, operator.right]);
    let mut partners = Vec::new();
    for (link, option) in LINKS.into_iter().filter_map(|link| Some((link, options::last(list, &[link.name()])?))) {
        let parts = options::dotted_name(option)?;
        let operands = link.operands(&operator);
        let outside =
            |namespace: u32, name: &str| definer.catalog().operator_for(namespace, name, operands[0], operands[1]);
        let existing = definer.search(&parts, |namespace, name| {
            own_operator(definition, namespace, name, operands).or_else(|| outside(namespace, name))
        })?;

        let (schema, name) = definer.analyzer.split_name(&parts)?;
        let partner = match existing {
            Some(existing) => Some(existing.oid).filter(|oid| shell.as_ref().is_none_or(|shell| shell.oid != *oid)),
            None if (namespace(definer, schema)?, name) == operator.qualified_name()
                && operands == [operator.left, operator.right] =>
            {
                None
            }
            None => {
                check_symbol(name)?;
                let oid = definer.part_oid(&next_part(definition, name, operands));
                let [left, right] = operands;
                let name = name.to_owned();
                let namespace = namespace(definer, schema)?;
                definition.push(Operator { oid, name, namespace, left, right, ..Operator::default() });
                Some(oid)
            }
        };

        if partner.is_none() && link == Link::Negator {
            return Err(invalid_function("operator cannot be its own negator"));
        }
        partners.push((link, partner));
    }

    let oid = shell.as_ref().map_or_else(|| new_oid(definer, definition, &operator), |shell| shell.oid);
    operator.oid = oid;
    // The rows are kept in the order of their definition, in which their statements create the same shells again.
    definition.retain::<Operator>(|row| row.oid != oid);
    definition.push(operator);

    for link in LINKS.into_iter().filter(|link| partners.iter().all(|(other, _)| other != link)) {
        for row in definition.all_mut::<Operator>().filter(|row| link.get(row) == oid) {
            link.set(row, 0);
        }
    }
    partners.into_iter().try_for_each(|(link, partner)| connect(definer, definition, link, oid, partner.unwrap_or(oid)))
}

/// Links the operator `oid` of `definition` with `partner`. Fails if that is already linked to a third one.
fn connect(definer: &mut Definer<'_>, definition: &mut Definition, link: Link, oid: u32, partner: u32) -> Result<()> {
    link.set(require_row(definition.get_mut::<Operator>(oid))?, partner);
    if !definer.is_loading() && partner != oid {
        let all = operators(definer.catalog());
        let row = |oid: u32| {
            all.iter()
                .find(|row| row.oid == oid)
                .cloned()
                .or_else(|| definer.catalog().operator(oid).map(Arc::unwrap_or_clone))
        };
        if let Some(other) = row(partner)
            && let Some(third) = row(link.get(&other)).filter(|third| third.oid != oid)
        {
            let noun = link.name();
            return Err(invalid_function(format!(
                "{noun} operator {} is already the {noun} of operator {}",
                other.name, third.name
            )));
        }
    }

    if let Some(row) = definition.get_mut::<Operator>(partner) {
        link.set(row, oid);
    } else if let Some(id) = dependent_owner(definer.catalog(), partner, definition).filter(|_| !definer.is_loading()) {
        if definer.others.iter().all(|other| other.id != id) {
            definer.others.push(definer.definition(partner, "a change of a built-in operator")?);
        }
        link.set(require_row(definer.others.iter_mut().find_map(|other| other.get_mut::<Operator>(partner)))?, oid);
    }
    Ok(())
}

/// Fails with 42601 for an option that ALTER OPERATOR does not have.
pub(super) fn check_changeable(list: &List) -> Result<()> {
    options::all(list).try_for_each(|(name, _)| match name {
        "restrict" | "join" | "merges" | "hashes" | "commutator" | "negator" => Ok(()),
        "leftarg" | "rightarg" | "function" | "procedure" => {
            Err(syntax(format!("operator attribute \"{name}\" cannot be changed")))
        }
        _ => Err(syntax(format!("operator attribute \"{name}\" not recognized"))),
    })
}

pub(super) fn alter(definer: &mut Definer<'_>, definition: &mut Definition, node: &Node) -> Result<()> {
    let oid = match (definer.is_loading(), node) {
        (true, Node::AlterOperatorStmt(alter)) if let Some(name) = &alter.opername => {
            let operands = operand_types(definer, name)?;
            let symbol = names(&name.objname).pop();
            let is_named = |row: &Operator| Some(&*row.name) == symbol && [row.left, row.right] == operands;
            require_row(definition.all::<Operator>().find(|row| is_named(row)))?.oid
        }
        (true, _) => return Ok(()),
        (false, _) => definer.target,
    };

    let operator = require_row(definition.get_mut::<Operator>(oid))?;
    let Node::AlterOperatorStmt(alter) = node else {
        let (namespace, name) = definer.moved(node, operator.namespace, &operator.name)?;
        let occupant = definer.catalog().operator_for(namespace, &name, operator.left, operator.right);
        if occupant.is_some_and(|other| other.oid != oid) {
            return Err(options::duplicate_key("pg_operator_oprname_l_r_n_index"));
        }
        operator.namespace = namespace;
        return Ok(());
    };

    let linked =
        if definer.is_loading() { None } else { operators(definer.catalog()).into_iter().find(|row| row.oid == oid) };
    let old = linked.unwrap_or_else(|| operator.clone());

    let mut partners = Vec::new();
    for (name, option) in options::all(&alter.options) {
        let is_fixed = || {
            Err(invalid_function(format!("operator attribute \"{name}\" cannot be changed if it has already been set")))
        };
        match name {
            "restrict" => operator.restrict = estimator(definer, option, false)?,
            "join" => operator.join = estimator(definer, option, true)?,
            "merges" if old.can_merge && !options::boolean(option)? => return is_fixed(),
            "hashes" if old.can_hash && !options::boolean(option)? => return is_fixed(),
            "merges" => operator.can_merge = options::boolean(option)?,
            "hashes" => operator.can_hash = options::boolean(option)?,
            _ if let Some(link) = LINKS.into_iter().find(|link| link.name() == name) => {
                let parts = options::dotted_name(option)?;
                let operands = link.operands(&old);
                let partner = exact(definer, &parts, operands)?;
                if partner.function == 0 {
                    pg_bail!(UNDEFINED_FUNCTION, "operator is only a shell: {}", signature(definer, &parts, operands));
                } else if link == Link::Negator && partner.oid == oid {
                    return Err(invalid_function("operator cannot be its own negator"));
                } else if ![0, partner.oid].contains(&link.get(&old)) {
                    return is_fixed();
                }
                partners.push((link, partner.oid));
            }
            _ => {}
        }
    }

    check_properties(operator, &alter.options)?;
    partners.into_iter().try_for_each(|(link, partner)| connect(definer, definition, link, oid, partner))
}

pub(super) fn write(writer: &mut Writer<'_>, definition: &Definition) -> Result<()> {
    let catalog = writer.old;
    let first = require_row(definition.all::<Operator>().find(|row| row.function != 0))?;
    writer.identify(ObjectKind::Operator, first.namespace, &first.name)?;
    let others = definition.all::<Operator>().filter(|row| row.qualified_name() != first.qualified_name());
    writer.stored.object.others.extend(others.map(|row| row.name.clone()));

    for row in definition.all::<Operator>() {
        let address = Address::new(PG_OPERATOR, row.oid);
        writer.uses(address, PG_NAMESPACE, [row.namespace]);
        writer.uses(address, PG_TYPE, [row.left, row.right, row.result]);
        writer.uses(address, PG_PROC, [row.function, row.restrict, row.join]);
        if row.function == 0 {
            continue;
        }

        let symbol = |oid: u32| match definition.get::<Operator>(oid) {
            Some(operator) => Ok(format!("{}.{}", writer.schema(operator.namespace)?, operator.name)),
            None => writer.operator_name(oid),
        };
        let mut clauses = Vec::new();
        for (option, oid) in [("FUNCTION", row.function), ("RESTRICT", row.restrict), ("JOIN", row.join)] {
            if oid != 0 {
                clauses.push(format!("{option} = {}", writer.function_name(oid)?));
            }
        }
        for (option, oid) in [("LEFTARG", row.left), ("RIGHTARG", row.right)].into_iter().filter(|(_, oid)| *oid != 0) {
            clauses.push(format!("{option} = {}", writer.type_name(oid)?));
        }

        let links = LINKS
            .into_iter()
            .filter(|link| link.get(row) != 0 && dependent_owner(catalog, link.get(row), definition).is_none());
        for link in links.clone() {
            clauses.push(format!("{} = OPERATOR({})", link.name(), symbol(link.get(row))?));
        }
        if row.can_hash {
            clauses.push("HASHES".to_owned());
        }
        if row.can_merge {
            clauses.push("MERGES".to_owned());
        }

        writer.push(format!("CREATE OPERATOR {} ({})", symbol(row.oid)?, clauses.join(", ")));

        // The statement names its partners, so it must follow when one of them moves to another schema.
        writer.mention(links.map(|link| link.get(row)).filter(|oid| definition.get::<Operator>(*oid).is_none()));
    }
    Ok(())
}
