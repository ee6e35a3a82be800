//! Checks that sqlparser has read a statement as PostgreSQL's grammar does. Pure logic, without I/O.
//!
//! sqlparser accepts other dialects, drops some words, and has its own precedence. So the parts of its tree that a key
//! plan uses are printed in a canonical form, with every name quoted and every operation in parentheses:
//!
//! ```text
//!   delete from T where id = 1 and not b       DELETE FROM "t" WHERE (("id" = 1) AND (NOT "b"))
//! ```
//!
//! PostgreSQL's grammar must give both texts the same tree. A clause that is not printed here therefore makes the trees
//! differ, and its statement runs in the executor.

use kv::{OnLocked, RowLockMode};
use scalar::type_names;
use sqlparser::ast::{
    AssignmentTarget, DataType, Expr, FromTable, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Ident,
    InTarget, Insert, LimitClause, LockClause, ObjectName, OrderByExpr, OrderByKind, OrderBySort, Query, SelectItem,
    SelectItemQualifiedWildcardKind, SetExpr, Statement, TableFactor, TableObject, TableWithJoins, UnaryOperator,
    Value,
};
use syntax::{identifier::folded, row_lock};

/// Returns whether PostgreSQL's grammar has found, in `parsed`, exactly those parts of `statement` that a key plan can
/// use.
pub fn has_same_tree_in_grammar(parsed: &pg::ParsedStatement, statement: &Statement) -> bool {
    let mut printer = CanonicalSqlPrinter {
        text: String::with_capacity(2 * parsed.text().len()),
        types_known_to_match_postgres: Vec::new(),
    };
    printer.print_statement(statement).is_some() && pg::parsed::has_same_tree(parsed, &printer.text)
}

/// Prints the canonical form. Each method returns `None` for a part that key plans do not support.
struct CanonicalSqlPrinter {
    text: String,
    /// The type names that are known to mean the same type to key plans and to PostgreSQL.
    types_known_to_match_postgres: Vec<DataType>,
}

impl CanonicalSqlPrinter {
    fn push_str(&mut self, text: &str) -> &mut Self {
        self.text.push_str(text);
        self
    }

    fn print_quoted(&mut self, text: &str, quote: char) -> &mut Self {
        self.text.push(quote);
        for part in text.split_inclusive(quote) {
            self.text.push_str(part);
            // A quote inside the text is escaped by doubling it.
            if part.ends_with(quote) {
                self.text.push(quote);
            }
        }
        self.text.push(quote);
        self
    }

    fn print_identifier(&mut self, name: &Ident) -> Option<()> {
        self.print_quoted(&folded(name), '"');
        Some(())
    }

    /// Prints `items` with `separator` between them.
    fn print_list<T>(
        &mut self,
        items: &[T],
        separator: &str,
        print: impl Fn(&mut Self, &T) -> Option<()>,
    ) -> Option<()> {
        for (position, item) in items.iter().enumerate() {
            if position > 0 {
                self.push_str(separator);
            }
            print(self, item)?;
        }
        Some(())
    }

    /// Prints `keyword` and `part`, if there is such a part.
    fn print_optional_clause<T>(
        &mut self,
        keyword: &str,
        part: Option<T>,
        print: fn(&mut Self, T) -> Option<()>,
    ) -> Option<()> {
        let Some(part) = part else { return Some(()) };
        print(self.push_str(keyword), part)
    }

    /// Prints a name of at most `max_parts` parts.
    fn print_qualified_name(&mut self, name: &ObjectName, max_parts: usize) -> Option<()> {
        if name.0.len() > max_parts {
            return None;
        }
        self.print_list(&name.0, ".", |printer, part| printer.print_identifier(part.as_ident()?))
    }

    /// Prints a whole statement in canonical form; `None` if key plans do not support it.
    fn print_statement(&mut self, statement: &Statement) -> Option<()> {
        let (selection, returning) = match statement {
            Statement::Query(query) => return self.print_query(query),
            Statement::Insert(insert) => {
                self.print_insert(insert)?;
                (&None, &insert.returning)
            }
            Statement::Update(update) => {
                self.push_str("UPDATE ").print_table(&update.table)?;
                self.push_str(" SET ").print_list(&update.assignments, ", ", |printer, assignment| {
                    let AssignmentTarget::ColumnName(name) = &assignment.target else { return None };
                    printer.print_qualified_name(name, 1)?;
                    printer.push_str(" = ").print_assigned_value(&assignment.value)
                })?;
                (&update.selection, &update.returning)
            }
            Statement::Delete(delete) => {
                let (FromTable::WithFromKeyword(from) | FromTable::WithoutKeyword(from)) = &delete.from;
                self.push_str("DELETE FROM ").print_table(from.first()?)?;
                (&delete.selection, &delete.returning)
            }
            _ => return None,
        };

        self.print_optional_clause(" WHERE ", selection.as_ref(), Self::print_expr)?;
        self.print_optional_clause(" RETURNING ", returning.as_deref(), Self::print_select_items)
    }

    fn print_insert(&mut self, insert: &Insert) -> Option<()> {
        let TableObject::TableName(name) = &insert.table else { return None };
        self.push_str("INSERT INTO ").print_qualified_name(name, 2)?;
        self.print_optional_clause(
            " AS ",
            insert.table_alias.as_ref().map(|alias| &alias.alias),
            Self::print_identifier,
        )?;
        if !insert.columns.is_empty() {
            self.push_str(" (")
                .print_list(&insert.columns, ", ", |printer, column| printer.print_qualified_name(column, 1))?;
            self.push_str(")");
        }

        let Some(source) = &insert.source else {
            self.push_str(" DEFAULT VALUES");
            return Some(());
        };
        let SetExpr::Values(values) = &*source.body else { return None };
        self.push_str(" VALUES (").print_list(&values.rows, "), (", |printer, row| {
            printer.print_list(row, ", ", Self::print_assigned_value)
        })?;
        self.push_str(")");
        Some(())
    }

    fn print_query(&mut self, query: &Query) -> Option<()> {
        let SetExpr::Select(select) = &*query.body else { return None };
        self.push_str("SELECT ").print_select_items(&select.projection)?;
        self.push_str(" FROM ").print_table(select.from.first()?)?;
        self.print_optional_clause(" WHERE ", select.selection.as_ref(), Self::print_expr)?;

        if let Some(OrderByKind::Expressions(keys)) = query.order_by.as_ref().map(|order| &order.kind) {
            self.push_str(" ORDER BY ").print_list(keys, ", ", Self::print_sort_key)?;
        }
        if let Some(LimitClause::LimitOffset { limit, .. }) = &query.limit_clause {
            self.print_optional_clause(" LIMIT ", limit.as_ref(), Self::print_expr)?;
        }
        self.print_optional_clause(" FOR ", query.locks.first(), Self::print_locking_clause)
    }

    fn print_table(&mut self, from: &TableWithJoins) -> Option<()> {
        let TableFactor::Table { name, alias, .. } = &from.relation else { return None };
        self.print_qualified_name(name, 2)?;
        self.print_optional_clause(" AS ", alias.as_ref().map(|alias| &alias.name), Self::print_identifier)
    }

    fn print_select_items(&mut self, items: &[SelectItem]) -> Option<()> {
        self.print_list(items, ", ", |printer, item| {
            match item {
                SelectItem::UnnamedExpr(expr) => printer.print_expr(expr)?,
                SelectItem::ExprWithAlias { expr, alias } => {
                    printer.print_expr(expr)?;
                    printer.push_str(" AS ").print_identifier(alias)?;
                }
                SelectItem::Wildcard(_) => _ = printer.push_str("*"),
                SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _) => {
                    printer.print_qualified_name(name, 1)?;
                    printer.push_str(".*");
                }
                _ => return None,
            }
            Some(())
        })
    }

    fn print_sort_key(&mut self, key: &OrderByExpr) -> Option<()> {
        self.print_expr(&key.expr)?;
        self.push_str(match key.options.sort {
            Some(OrderBySort::Asc) => " ASC",
            Some(OrderBySort::Desc) => " DESC",
            _ => "",
        });
        self.push_str(match key.options.nulls_first {
            Some(true) => " NULLS FIRST",
            Some(false) => " NULLS LAST",
            None => "",
        });
        Some(())
    }

    fn print_locking_clause(&mut self, clause: &LockClause) -> Option<()> {
        let clause = row_lock::decoded(clause)?;
        self.push_str(match clause.mode {
            RowLockMode::KeyShare => "KEY SHARE",
            RowLockMode::Share => "SHARE",
            RowLockMode::NoKeyUpdate => "NO KEY UPDATE",
            RowLockMode::Update => "UPDATE",
            _ => return None,
        });

        if !clause.of.is_empty() {
            self.push_str(" OF ").print_list(&clause.of, ", ", Self::print_identifier)?;
        }

        self.push_str(match clause.on_locked {
            OnLocked::Refuse => " NOWAIT",
            OnLocked::Skip => " SKIP LOCKED",
            OnLocked::Wait | OnLocked::WaitFor(_) => "",
        });
        Some(())
    }

    /// Prints the new value of a column, which may be DEFAULT.
    fn print_assigned_value(&mut self, expr: &Expr) -> Option<()> {
        if !is_default(expr) {
            return self.print_expr(expr);
        }
        self.push_str("DEFAULT");
        Some(())
    }

    fn print_expr(&mut self, expr: &Expr) -> Option<()> {
        match expr {
            Expr::Nested(inner) => self.print_expr(inner),
            Expr::Identifier(name) => self.print_identifier(name),
            Expr::CompoundIdentifier(parts) => self.print_list(parts, ".", Self::print_identifier),
            Expr::Value(value) => self.print_value(&value.value),
            Expr::Function(function) => self.print_function_call(function),
            _ => {
                self.push_str("(").print_compound_expr(expr)?;
                self.push_str(")");
                Some(())
            }
        }
    }

    /// Prints an operator, a cast or a CASE, without enclosing parentheses; `None` if key plans do not support it.
    fn print_compound_expr(&mut self, expr: &Expr) -> Option<()> {
        match expr {
            // PostgreSQL also makes one constant of `-(1)` and `- -1`, whose type follows from its value.
            Expr::UnaryOp { op: UnaryOperator::Minus, expr }
                if !matches!(**expr, Expr::Value(_)) && is_numeric_literal(expr) =>
            {
                return None;
            }
            Expr::UnaryOp { op, expr } => self.push_str(&format!("{op} ")).print_expr(expr)?,
            Expr::BinaryOp { left, op, right } => {
                self.print_expr(left)?;
                self.push_str(&format!(" {op} ")).print_expr(right)?;
            }
            Expr::IsNull(input) | Expr::IsNotNull(input) => {
                self.print_expr(input)?;
                self.push_str(if matches!(expr, Expr::IsNull(_)) { " IS NULL" } else { " IS NOT NULL" });
            }
            Expr::Between { expr, negated: false, low, high } => {
                self.print_expr(expr)?;
                self.push_str(" BETWEEN ").print_expr(low)?;
                self.push_str(" AND ").print_expr(high)?;
            }
            Expr::In { expr, target: InTarget::List(list), negated: false, global: false } => {
                self.print_expr(expr)?;
                self.push_str(" IN (").print_list(list, ", ", Self::print_expr)?;
                self.push_str(")");
            }
            Expr::Cast { expr, data_type, .. } => {
                self.print_expr(expr)?;
                self.push_str("::").print_type_name(data_type)?;
            }
            Expr::Case { operand: None, conditions, else_result, .. } => {
                self.push_str("CASE").print_list(conditions, "", |printer, branch| {
                    printer.push_str(" WHEN ").print_expr(&branch.condition)?;
                    printer.push_str(" THEN ").print_expr(&branch.result)
                })?;
                self.print_optional_clause(" ELSE ", else_result.as_deref(), Self::print_expr)?;
                self.push_str(" END");
            }
            _ => return None,
        }
        Some(())
    }

    fn print_value(&mut self, value: &Value) -> Option<()> {
        match value {
            Value::Number(text, _) | Value::Placeholder(text) => self.push_str(text),
            Value::SingleQuotedString(text) | Value::EscapedStringLiteral(text) => self.print_quoted(text, '\''),
            Value::DollarQuotedString(text) => self.print_quoted(&text.value, '\''),
            Value::Boolean(truth) => self.push_str(if *truth { "TRUE" } else { "FALSE" }),
            Value::Null => self.push_str("NULL"),
            _ => return None,
        };
        Some(())
    }

    fn print_function_call(&mut self, function: &Function) -> Option<()> {
        let FunctionArguments::List(list) = &function.args else {
            // A function without parentheses is a keyword, such as CURRENT_DATE.
            self.push_str(&function.name.to_string());
            return Some(());
        };

        self.print_qualified_name(&function.name, 1)?;
        self.push_str("(").print_list(&list.args, ", ", |printer, argument| match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => printer.print_expr(expr),
            _ => None,
        })?;
        self.push_str(")");
        Some(())
    }

    /// Prints a type's name; `None` if key plans and PostgreSQL would take it for different types.
    fn print_type_name(&mut self, data_type: &DataType) -> Option<()> {
        let name = data_type.to_string();
        if !self.types_known_to_match_postgres.contains(data_type) {
            let key_plan_type = type_names::column_type(data_type).ok()?;
            let postgresql_type = type_names::of_postgresql(&name).ok()?;
            if postgresql_type != key_plan_type {
                return None;
            }
            self.types_known_to_match_postgres.push(data_type.clone());
        }

        self.push_str(&name);
        Some(())
    }
}

/// Returns whether an expression is a numeric literal, with any minus signs and parentheses.
fn is_numeric_literal(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(expr) | Expr::UnaryOp { op: UnaryOperator::Minus, expr } => is_numeric_literal(expr),
        Expr::Value(value) => matches!(value.value, Value::Number(..)),
        _ => false,
    }
}

/// Returns whether `expr` is the keyword DEFAULT, which the parser reads as a column name.
pub fn is_default(expr: &Expr) -> bool {
    matches!(expr, Expr::Identifier(name) if name.quote_style.is_none() && name.value.eq_ignore_ascii_case("default"))
}
