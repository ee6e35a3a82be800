//! The type of a literal or a parameter with a COLLATE clause. It follows from the context, as without the clause. But
//! the call that stands for the clause (see [`crate::parse::collate`]) would make it `text`. So a trial analysis without
//! the clauses finds the type, and a cast is written into the call.
//!
//! ```text
//!   code = 'a' COLLATE x      →      code = flaredb_collate('a'::bpchar, 'x')
//! ```

use std::collections::BTreeMap;

use rupg_analyze::{Env, Expr, ExprKind, Query, types};
use rupg_sql::nodes::{A_Const, Alias, Node, RangeSubselect, ResTarget, SelectStmt, TypeCast, TypeName};
use rupg_types::oid;

use super::source::scope::NameScope;
use crate::{
    extensions::base_type,
    parse::{
        collate::{LiteralType, LiteralTypes},
        parsed::qualified_name,
        walk::{each_node, visit},
    },
};

/// Returns the location of the literal or parameter that `expr` consists of, also if it has become a `citext`.
fn literal_location(expr: &Expr) -> Option<usize> {
    match &expr.kind {
        ExprKind::Const(_) | ExprKind::Param(_) => expr.location,
        ExprKind::CoerceToDomain(inner, _) | ExprKind::Relabel(inner, _)
            if base_type::find_through_arrays(expr.ty).is_some() =>
        {
            literal_location(inner)
        }
        _ => None,
    }
}

/// Returns the type of each literal and parameter of a query, by its location.
fn types_by_location(query: &Query) -> BTreeMap<usize, u32> {
    let mut found = BTreeMap::new();
    visit(query, &mut |query| {
        for expr in query.exprs() {
            expr.find(0, &mut |expr, _| {
                found.entry(literal_location(expr)?).or_insert(expr.ty);
                None::<()>
            });
        }
    });
    found
}

/// Returns what to do for a literal of this type; `None` if it is a `text` anyway.
fn literal_type(type_oid: u32, env: &dyn Env) -> Option<LiteralType> {
    let row = types::row(type_oid).filter(|_| !matches!(type_oid, oid::TEXT | oid::UNKNOWN))?;
    if !types::collatable(type_oid) || base_type::find_through_arrays(type_oid).is_some_and(|(_, base)| !base.is_text) {
        return Some(LiteralType::NotCollatable);
    }
    let catalog = env.catalog().filter(|_| type_oid >= rupg_catalog::FIRST_NORMAL_OID);
    let Some((catalog, type_row)) = catalog.and_then(|catalog| Some((catalog, catalog.type_by_oid(type_oid)?))) else {
        return Some(LiteralType::Collatable(qualified_name("pg_catalog", row.name)));
    };
    let schema = catalog.schema(type_row.namespace).map_or("public", |schema| &schema.name);
    Some(LiteralType::Collatable(qualified_name(schema, &type_row.name)))
}

/// Returns the expression that a key of an index, or a subcommand that adds a constraint, has.
fn expression_of(part: &Node) -> Option<&Node> {
    match part {
        Node::AlterTableCmd(command) => expression_of(command.def.as_ref()?),
        Node::Constraint(constraint) => constraint.raw_expr.as_ref(),
        Node::IndexElem(key) => key.expr.as_ref(),
        _ => None,
    }
}

/// Builds the FROM item `(SELECT NULL::base AS value) AS own`, which supplies the VALUE of a domain's checks.
fn domain_value_source(base: Option<Box<TypeName>>) -> Node {
    let null = Node::A_Const(Box::new(A_Const { val: None, isnull: true, location: -1 }));
    let value = Node::TypeCast(Box::new(TypeCast { arg: Some(null), typeName: base, location: -1 }));
    let target = ResTarget { name: Some("value".into()), val: Some(value), ..ResTarget::default() };
    let select = SelectStmt { targetList: vec![Some(Node::ResTarget(Box::new(target)))], ..SelectStmt::default() };
    Node::RangeSubselect(Box::new(RangeSubselect {
        lateral: false,
        subquery: Some(Node::SelectStmt(Box::new(select))),
        alias: Some(Box::new(Alias { aliasname: Some("own".into()), ..Alias::default() })),
    }))
}

/// Returns a query that selects the expressions of a CREATE INDEX, or the checks of an ALTER TABLE or a CREATE DOMAIN,
/// from their table or value. Returns `None` for any other statement.
pub(crate) fn select_table_expressions(statement: &Node) -> Option<Node> {
    let (source, parts, predicate) = match statement {
        Node::AlterTableStmt(alter) => (Node::RangeVar(alter.relation.clone()?), &alter.cmds, None),
        Node::CreateDomainStmt(domain) => (domain_value_source(domain.typeName.clone()), &domain.constraints, None),
        Node::IndexStmt(index) => {
            (Node::RangeVar(index.relation.clone()?), &index.indexParams, index.whereClause.as_ref())
        }
        _ => return None,
    };
    let target =
        |value: &Node| Some(Node::ResTarget(Box::new(ResTarget { val: Some(value.clone()), ..ResTarget::default() })));
    Some(Node::SelectStmt(Box::new(SelectStmt {
        targetList: parts.iter().flatten().filter_map(expression_of).chain(predicate).map(target).collect(),
        fromClause: vec![Some(source)],
        ..SelectStmt::default()
    })))
}

/// Finds the types of the untyped operands of the COLLATE clauses in a query or a write. The result is empty if the
/// trial analysis fails.
pub(crate) fn collate_operand_types(statement: &Node, scope: &NameScope<'_>) -> LiteralTypes {
    let is_open = |number: i32| {
        let declared = usize::try_from(number - 1).ok().and_then(|at| scope.parameters.get(at));
        declared.is_none_or(|type_oid| matches!(*type_oid, 0 | oid::UNKNOWN))
    };
    let (mut trial, mut clauses) = (statement.clone(), Vec::new());
    each_node(&mut trial, &mut |node| {
        while let Node::CollateClause(clause) = node
            && let Some(operand) = clause.arg.take()
        {
            match &operand {
                Node::A_Const(literal) if matches!(literal.val, None | Some(Node::String(_))) => {
                    clauses.push((clause.location, literal.location));
                }
                Node::ParamRef(parameter) if is_open(parameter.number) => {
                    clauses.push((clause.location, parameter.location));
                }
                _ => {}
            }
            *node = operand;
        }
    });
    let query = if clauses.is_empty() { None } else { scope.analyze_statement(&trial, true) };
    let Some(mut query) = query else { return LiteralTypes::new() };
    scope.env.catalog().into_iter().for_each(|catalog| base_type::retype(&mut query, catalog, Some(scope.parameters)));
    let literals = types_by_location(&query);
    let typed = |(clause, operand): (i32, i32)| {
        Some((clause, literal_type(*literals.get(&usize::try_from(operand).ok()?)?, scope.env)?))
    };
    clauses.into_iter().filter_map(typed).collect()
}
