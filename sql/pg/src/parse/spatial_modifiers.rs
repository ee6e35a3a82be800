//! Turns the type modifiers of PostGIS, such as that of `geometry(Point, 4326)`, into their numbers in the parse tree.
//! The rupg library's analyser takes only one number as the modifier of an extension's type.
//!
//! That library parses the texts of views and of stored expressions by itself, so a cast there cannot have a modifier.

use rupg_common::{Error, Result, SqlState};
use rupg_sql::nodes::{A_Const, AlterTableType, Node, ObjectType, TypeName};
use spatial::modifier::Modifier;

use crate::parse::{in_lists::push_children, parsed::not_yet};

/// Converts an error of the crate `spatial` to 22023 or 0A000.
pub(crate) fn sql_error(error: spatial::Error) -> Error {
    match error {
        spatial::Error::Invalid(message) => Error::new(SqlState::INVALID_PARAMETER_VALUE, message),
        spatial::Error::Unsupported(feature) => not_yet(&feature),
    }
}

fn word(modifier: &Option<Node>) -> Option<String> {
    let value = match modifier.as_ref()? {
        Node::A_Const(constant) => constant.val.as_ref(),
        Node::ColumnRef(name) if name.fields.len() == 1 => name.fields[0].as_ref(),
        _ => None,
    };
    match value? {
        Node::Integer(number) => Some(number.to_string()),
        Node::String(text) => Some(text.to_string()),
        _ => None,
    }
}

/// Replaces the modifier of a spatial type with its number. Returns whether the type had such a modifier.
fn resolve_type(name: &mut TypeName) -> Result<bool> {
    let (Some(Some(Node::String(type_name))), Some(first)) = (name.names.last(), name.typmods.first()) else {
        return Ok(false);
    };
    let is_geography = match &**type_name {
        "geometry" => false,
        "geography" => true,
        _ => return Ok(false),
    };
    let srid = name.typmods.get(1).map_or(Some(0), |srid| word(srid)?.parse::<i32>().ok());
    let kind = word(first).filter(|kind| kind.parse::<i32>().is_err() && name.typmods.len() <= 2);
    let Some((kind, srid)) = kind.zip(srid) else { return Ok(false) };
    let place = usize::try_from(name.location).ok();
    let modifier = Modifier::parse(&kind, srid, is_geography).map_err(|error| sql_error(error).with_position(place))?;
    let constant = A_Const { val: Some(Node::Integer(modifier.number())), isnull: false, location: -1 };
    // `format_type` shows the number 0 as no modifier, so that is what a dump makes of it too.
    name.typmods = if modifier.number() == 0 { Vec::new() } else { vec![Some(Node::A_Const(Box::new(constant)))] };
    Ok(true)
}

/// Resolves the modifiers in a statement or one of its parts. `is_stored` is true within a part that is kept as text,
/// and in CALL. Fails with 22023 for an invalid modifier, and with 0A000 for one in a cast of such a part.
pub(crate) fn resolve(node: &mut Node, is_stored: bool) -> Result<()> {
    let is_stored = is_stored
        || matches!(node, Node::ViewStmt(_) | Node::Constraint(_) | Node::IndexStmt(_))
        || matches!(node, Node::RuleStmt(_) | Node::CallStmt(_))
        || matches!(node, Node::AlterTableCmd(command) if command.subtype == AlterTableType::AT_ColumnDefault)
        || matches!(node, Node::CreateTableAsStmt(create) if create.objtype == ObjectType::OBJECT_MATVIEW);
    let name = match node {
        Node::TypeCast(cast) => cast.typeName.as_deref_mut(),
        Node::ColumnDef(column) => column.typeName.as_deref_mut(),
        Node::CreateDomainStmt(create) => create.typeName.as_deref_mut(),
        Node::FunctionParameter(parameter) => parameter.argType.as_deref_mut(),
        Node::CreateFunctionStmt(create) => create.returnType.as_deref_mut(),
        _ => None,
    };
    if name.map_or(Ok(false), resolve_type)? && is_stored {
        let error = not_yet("a cast to a spatial type with a modifier in CALL or in a stored definition");
        return Err(error.with_hint("Leave the modifier out."));
    }
    let mut inner: Vec<&mut Node> = Vec::new();
    match node {
        Node::CreateStmt(create) => inner.extend(create.tableElts.iter_mut().flatten()),
        Node::ColumnDef(column) => inner.extend(column.constraints.iter_mut().flatten().chain(&mut column.raw_default)),
        Node::Constraint(constraint) => inner.extend(&mut constraint.raw_expr),
        Node::AlterTableStmt(alter) => inner.extend(alter.cmds.iter_mut().flatten()),
        Node::AlterTableCmd(command) => inner.extend(&mut command.def),
        Node::IndexStmt(create) => inner.extend(create.indexParams.iter_mut().flatten().chain(&mut create.whereClause)),
        Node::IndexElem(key) => inner.extend(&mut key.expr),
        Node::CompositeTypeStmt(create) => inner.extend(create.coldeflist.iter_mut().flatten()),
        Node::CreateFunctionStmt(create) => {
            create.sql_body.iter_mut().try_for_each(|body| resolve(body, true))?;
            inner.extend(create.parameters.iter_mut().flatten());
        }
        Node::RuleStmt(rule) => inner.extend(rule.actions.iter_mut().flatten().chain(&mut rule.whereClause)),
        Node::CallStmt(call) => inner.extend(call.funccall.iter_mut().flat_map(|call| &mut call.args).flatten()),
        Node::RangeFunction(from) => inner.extend(from.functions.iter_mut().chain(&mut from.coldeflist).flatten()),
        Node::ViewStmt(create) => inner.extend(&mut create.query),
        Node::CreateTableAsStmt(create) => inner.extend(&mut create.query),
        Node::ExplainStmt(explain) => inner.extend(&mut explain.query),
        Node::DeclareCursorStmt(declare) => inner.extend(&mut declare.query),
        Node::PrepareStmt(prepare) => inner.extend(&mut prepare.query),
        Node::CopyStmt(copy) => inner.extend(&mut copy.query),
        other => push_children(other, &mut inner),
    }
    inner.into_iter().try_for_each(|part| resolve(part, is_stored))
}
