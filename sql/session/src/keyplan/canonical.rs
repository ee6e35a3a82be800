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
    Insert, LimitClause, LockClause, ObjectName, OrderByExpr, OrderByKind, OrderBySort, Query, SelectItem,
    SelectItemQualifiedWildcardKind, SetExpr, Statement, TableFactor, TableObject, TableWithJoins, UnaryOperator,
    Value,
};
use syntax::{identifier::folded, row_lock};

/// Returns whether PostgreSQL's grammar has found, in `parsed`, exactly those parts of `statement` that a key plan can
/// use.
pub fn has_same_tree_in_grammar(parsed: &pg::ParsedStatement, statement: &Statement) -> bool {
    let mut printer = Printer { text: String::with_capacity(2 * parsed.text().len()), checked_types: Vec::new() };
    printer.statement(statement).is_some() && pg::parsed::has_same_tree(parsed, &printer.text)
}

/// Prints the canonical form. Each method returns `None` for a part that key plans do not support.
struct Printer {
    text: String,
    /// The type names that are known to mean the same type to key plans and to PostgreSQL.
    checked_types: Vec<DataType>,
}

impl Printer {
    fn put(&mut self, text: &str) -> &mut Self {
        self.text.push_str(text);
        self
    }

    fn quoted(&mut self, text: &str, quote: char) -> &mut Self {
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

    fn name(&mut self, name: &Ident) -> Option<()> {
        self.quoted(&folded(name), '"');
        Some(())
    }

    /// Prints `items` with `separator` between them.
    fn list<T>(&mut self, items: &[T], separator: &str, print: impl Fn(&mut Self, &T) -> Option<()>) -> Option<()> {
        for (position, item) in items.iter().enumerate() {
            if position > 0 {
                self.put(separator);
            }
            print(self, item)?;
        }
        Some(())
    }

    /// Prints `keyword` and `part`, if there is such a part.
    fn clause<T>(&mut self, keyword: &str, part: Option<T>, print: fn(&mut Self, T) -> Option<()>) -> Option<()> {
        let Some(part) = part else { return Some(()) };
        print(self.put(keyword), part)
    }

    /// Prints a name of at most `max_parts` parts.
    fn qualified_name(&mut self, name: &ObjectName, max_parts: usize) -> Option<()> {
        if name.0.len() > max_parts {
            return None;
        }
        self.list(&name.0, ".", |printer, part| printer.name(part.as_ident()?))
    }

    /// Prints a whole statement in canonical form; `None` if key plans do not support it.
    fn statement(&mut self, statement: &Statement) -> Option<()> {
        let (selection, returning) = match statement {
            Statement::Query(query) => return self.query(query),
            Statement::Insert(insert) => {
                self.insert(insert)?;
                (&None, &insert.returning)
            }
            Statement::Update(update) => {
                self.put("UPDATE ").table(&update.table)?;
                self.put(" SET ").list(&update.assignments, ", ", |printer, assignment| {
                    let AssignmentTarget::ColumnName(name) = &assignment.target else { return None };
                    printer.qualified_name(name, 1)?;
                    printer.put(" = ").assigned_value(&assignment.value)
                })?;
                (&update.selection, &update.returning)
            }
            Statement::Delete(delete) => {
                let (FromTable::WithFromKeyword(from) | FromTable::WithoutKeyword(from)) = &delete.from;
                self.put("DELETE FROM ").table(from.first()?)?;
                (&delete.selection, &delete.returning)
            }
            _ => return None,
        };

        self.clause(" WHERE ", selection.as_ref(), Self::expr)?;
        self.clause(" RETURNING ", returning.as_deref(), Self::items)
    }

    fn insert(&mut self, insert: &Insert) -> Option<()> {
        let TableObject::TableName(name) = &insert.table else { return None };
        self.put("INSERT INTO ").qualified_name(name, 2)?;
        self.clause(" AS ", insert.table_alias.as_ref().map(|alias| &alias.alias), Self::name)?;
        if !insert.columns.is_empty() {
            self.put(" (").list(&insert.columns, ", ", |printer, column| printer.qualified_name(column, 1))?;
            self.put(")");
        }

        let Some(source) = &insert.source else {
            self.put(" DEFAULT VALUES");
            return Some(());
        };
        let SetExpr::Values(values) = &*source.body else { return None };
        self.put(" VALUES (")
            .list(&values.rows, "), (", |printer, row| printer.list(row, ", ", Self::assigned_value))?;
        self.put(")");
        Some(())
    }

    fn query(&mut self, query: &Query) -> Option<()> {
        let SetExpr::Select(select) = &*query.body else { return None };
        self.put("SELECT ").items(&select.projection)?;
        self.put(" FROM ").table(select.from.first()?)?;
        self.clause(" WHERE ", select.selection.as_ref(), Self::expr)?;

        if let Some(OrderByKind::Expressions(keys)) = query.order_by.as_ref().map(|order| &order.kind) {
            self.put(" ORDER BY ").list(keys, ", ", Self::sort_key)?;
        }
        if let Some(LimitClause::LimitOffset { limit, .. }) = &query.limit_clause {
            self.clause(" LIMIT ", limit.as_ref(), Self::expr)?;
        }
        self.clause(" FOR ", query.locks.first(), Self::locking_clause)
    }

    fn table(&mut self, from: &TableWithJoins) -> Option<()> {
        let TableFactor::Table { name, alias, .. } = &from.relation else { return None };
        self.qualified_name(name, 2)?;
        self.clause(" AS ", alias.as_ref().map(|alias| &alias.name), Self::name)
    }

    fn items(&mut self, items: &[SelectItem]) -> Option<()> {
        self.list(items, ", ", |printer, item| {
            match item {
                SelectItem::UnnamedExpr(expr) => printer.expr(expr)?,
                SelectItem::ExprWithAlias { expr, alias } => {
                    printer.expr(expr)?;
                    printer.put(" AS ").name(alias)?;
                }
                SelectItem::Wildcard(_) => _ = printer.put("*"),
                SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _) => {
                    printer.qualified_name(name, 1)?;
                    printer.put(".*");
                }
                _ => return None,
            }
            Some(())
        })
    }

    fn sort_key(&mut self, key: &OrderByExpr) -> Option<()> {
        self.expr(&key.expr)?;
        self.put(match key.options.sort {
            Some(OrderBySort::Asc) => " ASC",
            Some(OrderBySort::Desc) => " DESC",
            _ => "",
        });
        self.put(match key.options.nulls_first {
            Some(true) => " NULLS FIRST",
            Some(false) => " NULLS LAST",
            None => "",
        });
        Some(())
    }

    fn locking_clause(&mut self, clause: &LockClause) -> Option<()> {
        let clause = row_lock::decoded(clause)?;
        self.put(match clause.mode {
            RowLockMode::KeyShare => "KEY SHARE",
            RowLockMode::Share => "SHARE",
            RowLockMode::NoKeyUpdate => "NO KEY UPDATE",
            RowLockMode::Update => "UPDATE",
            _ => return None,
        });

        if !clause.of.is_empty() {
            self.put(" OF ").list(&clause.of, ", ", Self::name)?;
        }

        self.put(match clause.on_locked {
            OnLocked::Refuse => " NOWAIT",
            OnLocked::Skip => " SKIP LOCKED",
            OnLocked::Wait | OnLocked::WaitFor(_) => "",
        });
        Some(())
    }

    /// Prints the new value of a column, which may be DEFAULT.
    fn assigned_value(&mut self, expr: &Expr) -> Option<()> {
        if !is_default(expr) {
            return self.expr(expr);
        }
        self.put("DEFAULT");
        Some(())
    }

    fn expr(&mut self, expr: &Expr) -> Option<()> {
        match expr {
            Expr::Nested(inner) => self.expr(inner),
            Expr::Identifier(name) => self.name(name),
            Expr::CompoundIdentifier(parts) => self.list(parts, ".", Self::name),
            Expr::Value(value) => self.value(&value.value),
            Expr::Function(function) => self.function(function),
            _ => {
                self.put("(").operation(expr)?;
                self.put(")");
                Some(())
            }
        }
    }

    /// Prints an operator, a cast or a CASE, without enclosing parentheses; `None` if key plans do not support it.
    fn operation(&mut self, expr: &Expr) -> Option<()> {
        match expr {
            // PostgreSQL also makes one constant of `-(1)` and `- -1`, whose type follows from its value.
            Expr::UnaryOp { op: UnaryOperator::Minus, expr }
                if !matches!(**expr, Expr::Value(_)) && is_number(expr) =>
            {
                return None;
            }
            Expr::UnaryOp { op, expr } => self.put(&format!("{op} ")).expr(expr)?,
            Expr::BinaryOp { left, op, right } => {
                self.expr(left)?;
                self.put(&format!(" {op} ")).expr(right)?;
            }
            Expr::IsNull(input) | Expr::IsNotNull(input) => {
                self.expr(input)?;
                self.put(if matches!(expr, Expr::IsNull(_)) { " IS NULL" } else { " IS NOT NULL" });
            }
            Expr::Between { expr, negated: false, low, high } => {
                self.expr(expr)?;
                self.put(" BETWEEN ").expr(low)?;
                self.put(" AND ").expr(high)?;
            }
            Expr::InList { expr, list, negated: false } => {
                self.expr(expr)?;
                self.put(" IN (").list(list, ", ", Self::expr)?;
                self.put(")");
            }
            Expr::Cast { expr, data_type, .. } => {
                self.expr(expr)?;
                self.put("::").type_name(data_type)?;
            }
            Expr::Case { operand: None, conditions, else_result, .. } => {
                self.put("CASE").list(conditions, "", |printer, branch| {
                    printer.put(" WHEN ").expr(&branch.condition)?;
                    printer.put(" THEN ").expr(&branch.result)
                })?;
                self.clause(" ELSE ", else_result.as_deref(), Self::expr)?;
                self.put(" END");
            }
            _ => return None,
        }
        Some(())
    }

    fn value(&mut self, value: &Value) -> Option<()> {
        match value {
            Value::Number(text, _) | Value::Placeholder(text) => self.put(text),
            Value::SingleQuotedString(text) | Value::EscapedStringLiteral(text) => self.quoted(text, '\''),
            Value::DollarQuotedString(text) => self.quoted(&text.value, '\''),
            Value::Boolean(truth) => self.put(if *truth { "TRUE" } else { "FALSE" }),
            Value::Null => self.put("NULL"),
            _ => return None,
        };
        Some(())
    }

    fn function(&mut self, function: &Function) -> Option<()> {
        let FunctionArguments::List(list) = &function.args else {
            // A function without parentheses is a keyword, such as CURRENT_DATE.
            self.put(&function.name.to_string());
            return Some(());
        };

        self.qualified_name(&function.name, 1)?;
        self.put("(").list(&list.args, ", ", |printer, argument| match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => printer.expr(expr),
            _ => None,
        })?;
        self.put(")");
        Some(())
    }

    /// Prints a type's name; `None` if key plans and PostgreSQL would take it for different types.
    fn type_name(&mut self, data_type: &DataType) -> Option<()> {
        let name = data_type.to_string();
        if !self.checked_types.contains(data_type) {
            let key_plan_type = type_names::column_type(data_type).ok()?;
            let postgresql_type = type_names::of_postgresql(&name).ok()?;
            if postgresql_type != key_plan_type {
                return None;
            }
            self.checked_types.push(data_type.clone());
        }

        self.put(&name);
        Some(())
    }
}

/// Returns whether an expression is a numeric literal, with any minus signs and parentheses.
fn is_number(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(expr) | Expr::UnaryOp { op: UnaryOperator::Minus, expr } => is_number(expr),
        Expr::Value(value) => matches!(value.value, Value::Number(..)),
        _ => false,
    }
}

/// Returns whether `expr` is the keyword DEFAULT, which the parser reads as a column name.
pub fn is_default(expr: &Expr) -> bool {
    matches!(expr, Expr::Identifier(name) if name.quote_style.is_none() && name.value.eq_ignore_ascii_case("default"))
}
