//! The `regoperator` and `regoper` values of user-defined operators.
//!
//! The rupg library cannot name an operand of a user-defined type. It also knows the comparisons of an extension's type
//! under other oids than those that `pg_operator` lists ([`members`]).

use rupg_catalog::Catalog;
use rupg_common::{Error, Result, SqlState};
use rupg_func::{Session, quote_identifier};
use rupg_pgcatalog::builtin;
use rupg_types::{Value, oid};

use super::{
    find_by_oid, installed_types,
    members::{self, TypeOperator},
};
use crate::oids::object_of;

/// Corrects `parsed`, the rupg library's result for the input `text` of the type `type_oid`: `regoperator` or
/// `regoper`.
pub(crate) fn input(type_oid: u32, text: &str, parsed: Result<Value>, session: &dyn Session) -> Result<Value> {
    let Some(catalog) = session.catalog().filter(|catalog| installed_types(catalog).next().is_some()) else {
        return parsed;
    };
    let is_final = match &parsed {
        Ok(found) => found.as_oid().is_some_and(|found| catalog.operator(found).is_some()),
        Err(error) => error.state() != SqlState::UNDEFINED_FUNCTION,
    };
    let (name, operands) = match parse_signature(text, session) {
        _ if is_final => return parsed,
        _ if type_oid == oid::REGOPER => (text, None),
        Some((name, operands)) if operands.iter().any(|operand_type| find_by_oid(*operand_type).is_some()) => {
            (name, Some(operands))
        }
        _ => return parsed,
    };
    let parts = rupg_types::qualified_name_list(name).unwrap_or_default();
    let (schemas, name) = match &parts[..] {
        [name] if operands.is_some() => (session.schemas(), &**name),
        [.., schema, name] => (vec![schema.to_string()], &**name),
        _ => return parsed,
    };
    let mut found = members::operators(catalog);
    found.retain(|operator| {
        let (own_schema, own_name) = member_name(operator, catalog);
        own_name == name
            && schemas.iter().any(|schema| schema == own_schema)
            && operands.is_none_or(|operands| operands == operator.operands)
    });
    match &found[..] {
        [only] => Ok(Value::Oid(only.oid)),
        [] if operands.is_none() => parsed,
        [] => Err(Error::new(SqlState::UNDEFINED_FUNCTION, format!("operator does not exist: {text}"))),
        _ => Err(Error::new(SqlState::AMBIGUOUS_FUNCTION, format!("more than one operator named {text}"))),
    }
}

/// Returns the text form of a value of the type `type_oid`, or `None` if that of the rupg library is right.
pub(crate) fn output(type_oid: u32, operator: u32, session: &dyn Session) -> Option<String> {
    let catalog = session.catalog().filter(|_| object_of(operator).is_some())?;
    let text = |type_oid: u32, object: u32| rupg_func::to_text(type_oid, &Value::Oid(object), session).ok();
    let (name, operands) = match catalog.operator(operator) {
        Some(_) if type_oid == oid::REGOPER => return None,
        Some(row) => (text(type_oid, operator)?.rsplit_once('(')?.0.to_owned(), [row.left, row.right]),
        None => {
            let member = members::operators(catalog).into_iter().find(|member| member.oid == operator)?;
            let (schema, name) = member_name(&member, catalog);
            let qualified = format!("{}.{name}", quote_identifier(schema));
            // Without its operands, the name alone would also mean the operator of `text`.
            if type_oid == oid::REGOPER {
                return Some(qualified);
            }
            let is_visible = session.schemas().iter().any(|searched| searched == schema);
            (if is_visible { name.to_owned() } else { qualified }, member.operands)
        }
    };
    let [left, right] = operands
        .map(|operand_type| if operand_type == 0 { Some("NONE".to_owned()) } else { text(oid::REGTYPE, operand_type) });
    Some(format!("{name}({},{})", left?, right?))
}

/// Returns the schema and the name of an operator of an extension's type.
fn member_name<'a>(operator: &TypeOperator, catalog: &'a Catalog) -> (&'a str, &'static str) {
    let schema = catalog.schema(operator.namespace).map_or("public", |schema| schema.name.as_str());
    (schema, builtin::operator_by_oid(operator.like).map_or("", |row| row.name))
}

/// Splits `name(left, right)` into the name and the oids of the two types.
fn parse_signature<'a>(text: &'a str, session: &dyn Session) -> Option<(&'a str, [u32; 2])> {
    let (name, list) = text.trim_end().strip_suffix(')')?.split_once('(')?;
    let type_oid = |name: &str| rupg_func::input(oid::REGTYPE, name.trim(), -1, session).ok()?.as_oid();
    // A type's name may contain a comma too, as `numeric(4,2)` does.
    list.match_indices(',').find_map(|(at, _)| Some((name, [type_oid(&list[..at])?, type_oid(&list[at + 1..])?])))
}
