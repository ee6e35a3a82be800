//! Tells from the tree of PostgreSQL's grammar whether a statement may become a key plan. Pure logic, without I/O.
//!
//! The test keeps large statements from sqlparser, and saves the work of the key-plan compiler, which decides. So it may
//! accept too much. A statement that it refuses goes to the analyser.

use pg::{
    ParsedStatement,
    ast::{A_Expr_Kind, Node},
};

/// The longest candidate, in bytes. It admits a prepared INSERT of some hundred rows, and bounds sqlparser's tree.
const MAX_BYTES: usize = 64 << 10;
/// The most operands of one AND or OR in a candidate. sqlparser nests them.
const MAX_CONDITIONS: usize = 64;

/// The built-in functions that a key plan can call.
pub const FUNCTIONS: &[&str] = &["now", "transaction_timestamp", "nextval"];
/// The built-in operators that a key plan can apply.
pub const OPERATORS: &[&str] = &["=", "<>", "<", "<=", ">", ">=", "+", "-", "*", "/", "%"];

/// Returns false if the statement is large, or has a clause or an expression that no key plan has.
pub(crate) fn may_be_key_plan(statement: &ParsedStatement) -> bool {
    let (text, _) = statement.source();
    if text.len() > MAX_BYTES {
        return false;
    }

    match statement.node() {
        Node::SelectStmt(select) => {
            matches!(select.fromClause[..], [Some(Node::RangeVar(_))])
                && select.withClause.is_none()
                && select.distinctClause.is_empty()
                && select.groupClause.is_empty()
                && select.limitOffset.is_none()
                && is_simple(&select.whereClause)
                && select.targetList.iter().all(is_simple)
        }
        Node::InsertStmt(insert) => {
            let has_simple_rows = match &insert.selectStmt {
                Some(Node::SelectStmt(rows)) => !rows.valuesLists.is_empty() && rows.valuesLists.iter().all(is_simple),
                _ => true,
            };
            insert.withClause.is_none() && insert.onConflictClause.is_none() && has_simple_rows
        }
        Node::UpdateStmt(update) => {
            update.withClause.is_none()
                && update.fromClause.is_empty()
                && is_simple(&update.whereClause)
                && update.targetList.iter().all(is_simple)
        }
        Node::DeleteStmt(delete) => {
            delete.withClause.is_none() && delete.usingClause.is_empty() && is_simple(&delete.whereClause)
        }
        _ => false,
    }
}

/// Returns false for the common expressions that a key plan cannot compute.
fn is_simple(node: &Option<Node>) -> bool {
    let Some(node) = node else { return true };
    match node {
        Node::List(items) => items.iter().all(is_simple),
        Node::ResTarget(target) => is_simple(&target.val),
        Node::BoolExpr(logical) => logical.args.len() <= MAX_CONDITIONS && logical.args.iter().all(is_simple),
        Node::TypeCast(cast) => is_simple(&cast.arg),
        Node::A_Expr(operation) => {
            let is_supported = match operation.kind {
                A_Expr_Kind::AEXPR_OP => is_among(&operation.name, OPERATORS),
                kind => kind == A_Expr_Kind::AEXPR_IN || kind == A_Expr_Kind::AEXPR_BETWEEN,
            };
            is_supported && is_simple(&operation.lexpr) && is_simple(&operation.rexpr)
        }
        Node::FuncCall(call) => is_among(&call.funcname, FUNCTIONS),
        Node::SubLink(_) | Node::RowExpr(_) | Node::A_ArrayExpr(_) | Node::CoalesceExpr(_) => false,
        _ => true,
    }
}

fn is_among(name: &[Option<Node>], names: &[&str]) -> bool {
    matches!(name.last(), Some(Some(Node::String(name))) if names.contains(&&**name))
}
