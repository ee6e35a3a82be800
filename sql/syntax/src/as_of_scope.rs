//! Decides for which tables an `AS OF SYSTEM TIME` holds. Pure logic, without I/O.
//!
//! | the clause stands | it holds for |
//! |---|---|
//! | at a table | that table |
//! | at no table, behind all tables of a query, as in `FROM a JOIN b ON … AS OF …` | the whole query |
//! | at BEGIN, SET TRANSACTION or CREATE DATABASE | the transaction, or the copy |
//!
//! A place that a reader could take in two ways is refused, because a wrong guess says that nothing was lost. These are
//! the end of `FROM a, b`, the last arm of a set operation, a subquery among other tables, before further tables, and
//! the end of an outer join of a table with itself. Nor may a whole query of one time look for the rows that a table has
//! lost (`self_comparison`).
//!
//! If all tables have the same time, and no function may read others, the statement can run as a whole in the past
//! ([`as_whole_query`]). That gives it key plans, the columnar engine, and types that no longer exist.

use std::sync::Arc;

use catalog::error::{SqlError, SqlResult, sql_error};
use pg::{
    ParsedStatement, TableName, Token,
    ast::{JoinType, Node, ObjectType, SelectStmt, WithClause},
    control::{ControlStatement, TransactionControl},
    parse::{
        past_clause::{PastClause, each_table},
        walk::each_node,
    },
    parsed::name_of,
    settings::ModeScope,
    token,
};

use crate::{
    AsOfTime, Command,
    parse::command_of,
    self_comparison::{compares_table_with_itself, is_same_table},
    tokens::{is_character, tokenize},
};

/// The keywords that begin the parts of a query behind its FROM and WHERE, and that belong to a set operation as a whole.
const RESULT_CLAUSES: [u16; 4] = [token::ORDER, token::LIMIT, token::OFFSET, token::FETCH];
/// The keywords that begin the other parts of a query, except FROM.
const OTHER_CLAUSES: [u16; 6] = [token::SELECT, token::WHERE, token::GROUP_P, token::HAVING, token::WINDOW, token::FOR];

/// Returns the query of a statement that a clause can move into the past as a whole.
fn query_of(statement: &Node) -> Option<&SelectStmt> {
    match statement {
        Node::SelectStmt(select) => Some(select),
        Node::InsertStmt(insert) => query_of(insert.selectStmt.as_ref()?).filter(|query| query.valuesLists.is_empty()),
        Node::CreateTableAsStmt(create) if create.objtype == ObjectType::OBJECT_TABLE => {
            query_of(create.query.as_ref()?)
        }
        _ => None,
    }
}

/// Returns the byte offsets of the tables and WITH queries that `node` names.
fn table_places(mut node: Node) -> Vec<usize> {
    let mut places = Vec::new();
    each_table(&mut node, &mut |table| places.extend(usize::try_from(table.location)));
    places
}

fn query_node(query: SelectStmt) -> Node {
    Node::SelectStmt(Box::new(query))
}

fn ambiguous_place(place: &str, hint: &str) -> SqlError {
    sql_error!(FEATURE_NOT_SUPPORTED, "AS OF SYSTEM TIME {place} does not say which tables it is for").with_hint(hint)
}

/// Checks the clauses at a statement's tables. Fails with 42601 for a wrong time, and with 0A000 for an ambiguous place.
pub(crate) fn check_table_clauses(statement: &ParsedStatement) -> SqlResult<()> {
    for clause in statement.past_clauses() {
        AsOfTime::of(clause, statement)?;
    }

    if let ([clause], Some(query)) = (statement.past_clauses(), query_of(statement.node()))
        && ends_list_of_tables(clause, query)
    {
        return Err(ambiguous_place(
            "behind the last of several tables",
            "For that table alone, write an alias behind the clause. For all tables, give each of them the clause.",
        ));
    }
    Ok(())
}

/// Returns whether `clause` is the end of a FROM with several items, as in `FROM a, b` or `FROM a CROSS JOIN b`.
fn ends_list_of_tables(clause: &PastClause, query: &SelectStmt) -> bool {
    let last_item = match &query.fromClause[..] {
        [.., Some(Node::JoinExpr(join))] if join.quals.is_none() && join.usingClause.is_empty() => &join.rarg,
        [_, .., last] => last,
        _ => return false,
    };
    !clause.is_before_alias
        && matches!(last_item, Some(Node::RangeVar(table)) if table.location == clause.table.location)
}

/// Checks a statement whose clause stands at no table. `only_place` is the clause's byte offset, if it is the only one
/// and outside of parentheses. Fails with 42601 or 0A000 unless it clearly holds for the whole statement.
pub(crate) fn check_statement_clause(command: &Command, only_place: Option<usize>) -> SqlResult<()> {
    const HINT: &str = "Put the clause behind the name of a table in FROM, USING or JOIN.";
    let misplaced = || SqlError::syntax("syntax error: AS OF SYSTEM TIME cannot stand in this place").with_hint(HINT);
    let unsupported = || {
        SqlError::unsupported("AS OF SYSTEM TIME in this place of this statement")
            .with_hint("A view, a rule or another definition cannot have the clause. Elsewhere, put it at each table.")
    };

    match command {
        Command::Control(statement) => match (&**statement, only_place) {
            (ControlStatement::Transaction(TransactionControl::Modes(modes)), Some(_))
                if modes.scope != ModeScope::Session =>
            {
                Ok(())
            }
            _ => Err(misplaced()),
        },
        Command::Sql(_, parsed) | Command::Rows(Some(parsed)) | Command::Utility(parsed) => {
            match (parsed.node(), query_of(parsed.node()), only_place) {
                (Node::CreatedbStmt(_), _, Some(_)) => Ok(()),
                (_, Some(query), Some(place)) => check_place_in_query(query, parsed.source().0, place),
                (_, None, _) if matches!(command, Command::Utility(_)) => Err(unsupported()),
                _ => Err(misplaced()),
            }
        }
        _ => Err(unsupported()),
    }
}

/// Fails with 0A000 if a clause at the byte offset `place` could be taken for that of only a part of `query`.
fn check_place_in_query(query: &SelectStmt, sql: &str, place: usize) -> SqlResult<()> {
    const HINT: &str = "Give the clause to each table that is to be read in the past, or use BEGIN AS OF SYSTEM TIME.";
    let tables = table_places(query_node(query.clone()));
    if tables.iter().any(|table| *table > place) {
        return Err(ambiguous_place("before further tables", HINT));
    }

    if compares_table_with_itself(query) {
        return Err(ambiguous_place("behind a comparison of a table with itself", HINT));
    }

    let tokens = outermost_tokens(&sql[..place]);
    if query.larg.is_some() {
        let is_behind_all_arms = tokens.iter().any(|token| RESULT_CLAUSES.contains(&token.kind));
        return if is_behind_all_arms { Ok(()) } else { Err(ambiguous_place("in a set operation", HINT)) };
    }

    let is_from = |at: &usize| tokens[*at].kind == token::FROM && *at > 0 && tokens[*at - 1].kind != token::DISTINCT;
    let Some(from) = (0..tokens.len()).find(is_from) else { return Ok(()) };
    let in_from = &tokens[from..];
    if in_from.iter().any(|token| RESULT_CLAUSES.contains(&token.kind) || OTHER_CLAUSES.contains(&token.kind)) {
        return Ok(());
    }

    if ends_with_outer_self_join(query) {
        return Err(ambiguous_place("behind an outer join of a table with itself", HINT));
    }

    // Within FROM, the clause follows either the condition of a join, or an item that is no plain table.
    let is_separator =
        |token: &&Token<'_>| is_character(token, b',') || [token::JOIN, token::ON, token::USING].contains(&token.kind);
    let is_whole = match in_from.iter().rfind(is_separator) {
        Some(separator) => [token::ON, token::USING].contains(&separator.kind),
        None => table_places(Node::List(query.targetList.clone())).is_empty(),
    };
    if is_whole { Ok(()) } else { Err(ambiguous_place("at a subquery or a function among other tables", HINT)) }
}

/// Returns whether FROM ends with an outer join that names one table on both sides, as a search for lost rows does.
fn ends_with_outer_self_join(query: &SelectStmt) -> bool {
    let Some(Some(Node::JoinExpr(join))) = query.fromClause.last() else { return false };
    let (Some(left), Some(Node::RangeVar(right))) = (&join.larg, &join.rarg) else { return false };

    let mut is_on_both_sides = false;
    each_table(&mut left.clone(), &mut |table| is_on_both_sides |= is_same_table(table, right));
    is_on_both_sides && join.jointype != JoinType::JOIN_INNER
}

/// Returns the tokens of `sql` that stand outside of parentheses and brackets.
fn outermost_tokens(sql: &str) -> Vec<Token<'_>> {
    let mut tokens = tokenize(sql);
    let mut depth = 0_usize;
    tokens.retain(|token| {
        depth += usize::from(is_character(token, b'(') || is_character(token, b'['));
        let is_outermost = depth == 0;
        depth = depth.saturating_sub(usize::from(is_character(token, b')') || is_character(token, b']')));
        is_outermost
    });
    tokens
}

/// Returns a [`Command::AsOf`] for a statement whose query reads nothing but tables of one past time; otherwise `None`.
/// `may_run_queries` says whether a function or an operator of this name could read further tables.
pub fn as_whole_query(
    statement: &ParsedStatement,
    may_run_queries: &dyn Fn(&TableName) -> bool,
) -> SqlResult<Option<Command>> {
    let clauses = statement.past_clauses();
    let (Some(first), Some(query)) = (clauses.first(), query_of(statement.node())) else { return Ok(None) };
    let time = AsOfTime::of(first, statement)?;
    for clause in clauses {
        if AsOfTime::of(clause, statement)? != time {
            return Ok(None);
        }
    }

    let with = match statement.node() {
        Node::InsertStmt(insert) => query.withClause.as_deref().or(insert.withClause.as_deref()),
        _ => query.withClause.as_deref(),
    };
    let is_whole = match with {
        Some(with) if clauses.len() == 1 && is_with_query(first, with) => {
            table_places(query_node(SelectStmt { withClause: None, ..query.clone() }))
                == [first.table.location as usize]
        }
        _ => has_only_past_tables(statement, query) && is_self_contained(statement.node(), may_run_queries),
    };
    if !is_whole {
        return Ok(None);
    }

    let plain = statement.without_past_clauses();
    let text: Arc<str> = plain.source().0.into();
    Ok(Some(Command::AsOf(Arc::new(time), Arc::new(command_of(plain, &text)?), text)))
}

/// Returns whether `clause` stands at the name of a query of `with`, and so means the tables of that query.
fn is_with_query(clause: &PastClause, with: &WithClause) -> bool {
    let table = &clause.table;
    let has_name = |cte: &Node| matches!(cte, Node::CommonTableExpr(cte) if cte.ctename == table.relname);
    table.schemaname.is_none() && with.ctes.iter().flatten().any(has_name)
}

/// Returns whether any WITH query of the statement has the name at which `clause` stands.
pub fn names_with_query(statement: &ParsedStatement, clause: &PastClause) -> bool {
    let mut is_found = false;
    each_node(&mut statement.node().clone(), &mut |node| {
        is_found |= matches!(node, Node::CommonTableExpr(cte) if cte.ctename == clause.table.relname);
    });
    is_found && clause.table.schemaname.is_none()
}

/// Returns whether all tables of the statement have a clause, and are in its `query`.
fn has_only_past_tables(statement: &ParsedStatement, query: &SelectStmt) -> bool {
    let count = statement.past_clauses().len();
    let are_in_query = statement.write_kind().is_none() || table_places(query_node(query.clone())).len() == count;
    are_in_query && table_places(statement.node().clone()).len() == count
}

/// Returns whether a statement uses no other tables than those of its FROM clauses, and its own target.
fn is_self_contained(statement: &Node, may_run_queries: &dyn Fn(&TableName) -> bool) -> bool {
    let mut is_self_contained = true;
    each_node(&mut statement.clone(), &mut |node| {
        is_self_contained &= match node {
            Node::FuncCall(call) => !may_run_queries(&name_of(&call.funcname)),
            Node::A_Expr(operation) => !may_run_queries(&name_of(&operation.name)),
            Node::CommonTableExpr(cte) => matches!(cte.ctequery, Some(Node::SelectStmt(_))),
            // The walk does not enter these.
            Node::RangeTableFunc(_) | Node::XmlSerialize(_) => false,
            _ => true,
        };
    });
    is_self_contained
}

/// Returns whether a statement changes or locks rows, as far as its own text says.
pub fn changes_or_locks_rows(statement: &ParsedStatement) -> bool {
    let mut does = false;
    each_node(&mut statement.node().clone(), &mut |node| {
        does |= match node {
            Node::SelectStmt(select) => !select.lockingClause.is_empty(),
            Node::InsertStmt(_) | Node::UpdateStmt(_) | Node::DeleteStmt(_) | Node::MergeStmt(_) => true,
            _ => false,
        };
    });
    does
}

/// Returns whether a query or a write has a result.
pub fn returns_rows(statement: &ParsedStatement) -> bool {
    match statement.node() {
        Node::InsertStmt(insert) => insert.returningClause.is_some(),
        Node::UpdateStmt(update) => update.returningClause.is_some(),
        Node::DeleteStmt(delete) => delete.returningClause.is_some(),
        Node::MergeStmt(merge) => merge.returningClause.is_some(),
        _ => true,
    }
}
