//! The functions that show definitions, such as `pg_get_viewdef` and `pg_get_expr`.
//!
//! Where PostgreSQL's system tables hold the tree of an expression, FlareDB's hold a placeholder. So no row costs an
//! analysis, and `pg_get_expr` writes the names for the search path of its own caller.
//!
//! ```text
//!   expression of <oid>            a CHECK constraint, a domain's default, a function's defaults, the expressions of
//!                                  an index, a partition key or a statistics object
//!   condition of <oid>             the condition of a trigger, a policy or a partial index
//!   default of <oid> <position>    the default or the generation expression of a column
//!   filter of <oid> <text>         the row filter of a published table
//! ```

use analyzer::{
    Place,
    deparse::{ArgumentList, Deparser, Rows},
};
use catalog::{
    CatalogSnapshot, TableDescriptor,
    error::SqlResult,
    indexes::ShownIndex,
    oids,
    types::{Datum, PgType, values},
};
use pg::{
    Array, ObjectKind, Value,
    binding::TextKind,
    catalog::{Catalog, Function, Rule, Statistics, Type},
};

use super::{FunctionCatalog, FunctionImpl, as_oid, as_text, is_true};
use crate::relations::{internal_triggers, pg_statistic_ext};

/// Returns whether the function with this name returns SQL.
pub fn shows_definition(name: &str) -> bool {
    FUNCTIONS.iter().any(|(pattern, _)| name.starts_with(pattern.trim_end_matches('*')))
}

/// The functions by name.
pub(super) const FUNCTIONS: &[(&str, FunctionImpl)] = &[
    ("pg_get_constraintdef", |names, a| text(names.any_constraint_definition(&a[0], is_true(a.get(1))))),
    ("pg_get_expr", |names, a| text(names.expand(as_text(&a[0]), is_true(a.get(2))))),
    ("pg_get_function_arg_default", |names, a| {
        let position = a[1].as_i64().and_then(|number| usize::try_from(number - 1).ok());
        names.about_function(&a[0], |deparser, function| {
            position
                .and_then(|at| function.arguments.get(at))
                .map_or(Ok(None), |argument| deparser.argument_default(argument))
        })
    }),
    ("pg_get_function_arguments", |names, a| {
        names.about_function(&a[0], |deparser, function| {
            deparser.arguments(function, ArgumentList::Declaration).map(Some)
        })
    }),
    ("pg_get_function_identity_arguments", |names, a| {
        names.about_function(&a[0], |deparser, function| deparser.arguments(function, ArgumentList::Identity).map(Some))
    }),
    ("pg_get_function_result", |names, a| {
        names.about_function(&a[0], |deparser, function| deparser.function_result(function))
    }),
    ("pg_get_function_sqlbody", |names, a| {
        names.about_function(&a[0], |deparser, function| deparser.function_body(function))
    }),
    ("pg_get_functiondef", |names, a| {
        names.about_function(&a[0], |deparser, function| deparser.function_definition(function).map(Some))
    }),
    ("pg_get_indexdef", |names, a| text(names.index_definition(&a[0], a.get(1), is_true(a.get(2))))),
    ("pg_get_partition_constraintdef", |names, a| {
        let Some(table) = names.table_of(&a[0]) else { return Ok(Datum::Null) };
        text(names.0.shown_partition_constraint(table, &names.0.display_settings().schemas))
    }),
    ("pg_get_partkeydef", |names, a| {
        let Some(table) = names.table_of(&a[0]) else { return Ok(Datum::Null) };
        text(names.0.shown_partition_key(table, &names.0.display_settings().schemas, false))
    }),
    ("pg_get_ruledef", |names, a| text(names.rule_definition(oid_of(&a[0]), is_true(a.get(1))))),
    ("pg_get_statisticsobjdef", |names, a| {
        text(names.about_statistics(&a[0], |deparser, object| deparser.statistics_definition(object)))
    }),
    ("pg_get_statisticsobjdef_columns", |names, a| {
        text(names.about_statistics(&a[0], |deparser, object| deparser.statistics_keys(object)))
    }),
    ("pg_get_statisticsobjdef_expressions", |names, a| names.statistics_expressions(&a[0])),
    ("pg_get_triggerdef", |names, a| text(names.trigger_definition(oid_of(&a[0]), is_true(a.get(1))))),
    ("pg_get_viewdef", |names, a| {
        let oid = if let Datum::Text(name) = &a[0] { oids::relation(&names.0, name.as_str())? } else { oid_of(&a[0]) };
        let line_length = if let Some(Datum::Int4(length)) = a.get(1) { Some(*length) } else { None };
        text(names.view_definition(oid, line_length.is_some() || is_true(a.get(1)), line_length.unwrap_or(0)))
    }),
];

/// Returns the placeholder for the expressions of the object with this oid.
pub(crate) fn expression_placeholder(oid: u32) -> String {
    format!("expression of {oid}")
}

/// Returns the placeholder for the condition of the object with this oid. That of a policy has the oid of its view.
pub(crate) fn condition_placeholder(oid: u32) -> String {
    format!("condition of {oid}")
}

/// Returns the placeholder for the default of a relation's column, whose position among the visible ones counts from 1.
pub(crate) fn default_placeholder(relation: u32, position: usize) -> String {
    format!("default of {relation} {position}")
}

/// Returns the placeholder for the row filter of a table.
pub(crate) fn filter_placeholder(table: &TableDescriptor, filter: &str) -> String {
    format!("filter of {} {filter}", table.id)
}

/// Returns the SQL that a placeholder stands for, as `pg_get_expr` does.
pub(crate) fn expand(snapshot: &CatalogSnapshot, placeholder: &str) -> SqlResult<Option<String>> {
    FunctionCatalog(std::sync::Arc::new(snapshot.clone())).expand(placeholder, false)
}

fn oid_of(datum: &Datum) -> u32 {
    as_oid(datum).unwrap_or(0)
}

fn text(shown: SqlResult<Option<String>>) -> SqlResult<Datum> {
    Ok(shown?.map_or(Datum::Null, Datum::text))
}

impl FunctionCatalog {
    fn deparse<T>(&self, pretty: bool, write: impl FnOnce(&Deparser<'_>) -> pg::Result<T>) -> SqlResult<T> {
        Ok(write(&Deparser::display(&self.0.shared(), &self.0.display_settings(), pretty))?)
    }

    fn rows(&self) -> &dyn Catalog {
        &*self.0
    }

    fn about_function(
        &self,
        oid: &Datum,
        write: impl FnOnce(&Deparser<'_>, &Function) -> pg::Result<Option<String>>,
    ) -> SqlResult<Datum> {
        let function = match oid {
            Datum::Text(name) => {
                let name = oids::split_name(name.as_str()).pop().unwrap_or_default();
                let path = self.0.display_settings().schemas;
                self.rows()
                    .search_path(&path)
                    .into_iter()
                    .find_map(|schema| self.rows().functions_named(schema, &name).pop())
            }
            _ => self.rows().function(oid_of(oid)),
        };

        let Some(function) = function else { return text(Ok(None)) };
        text(self.deparse(false, |deparser| write(deparser, &function)))
    }

    fn about_statistics(
        &self,
        oid: &Datum,
        write: impl FnOnce(&Deparser<'_>, &Statistics) -> pg::Result<String>,
    ) -> SqlResult<Option<String>> {
        let Some(object) = self.rows().user_row::<Statistics>(oid_of(oid)) else { return Ok(None) };
        self.deparse(false, |deparser| write(deparser, &object).map(Some))
    }

    fn statistics_expressions(&self, oid: &Datum) -> SqlResult<Datum> {
        let object = self.rows().user_row::<Statistics>(oid_of(oid)).filter(|object| !object.expressions.is_empty());
        let Some(object) = object else { return Ok(Datum::Null) };
        let texts =
            pg_statistic_ext::expressions(&self.0, &object)?.into_iter().map(|text| Some(Value::Text(text))).collect();
        let array_type = PgType::from_oid(pg::oid::TEXT_ARRAY).unwrap_or(PgType::Unknown);
        values::datum(Value::Array(Box::new(Array::one(texts))), array_type.plain())
    }

    /// Returns the query of a view or a materialized view.
    fn view_definition(&self, oid: u32, pretty: bool, line_length: i32) -> SqlResult<Option<String>> {
        let view = self.0.query_of(oid).map_or(oid, |query| query.id);
        self.deparse(pretty, |deparser| deparser.clone().wrapping_at(line_length).view_definition(view))
    }

    /// Returns CREATE RULE, also for the rule `_RETURN` of a view.
    fn rule_definition(&self, oid: u32, pretty: bool) -> SqlResult<Option<String>> {
        let object = self.0.object_with(oid).filter(|object| object.part_oid(&pg::catalog::Part::Rule) == oid);
        let Some(view) = object.filter(|object| matches!(object.kind, ObjectKind::View | ObjectKind::Query)) else {
            let rule = self.rows().user_row::<Rule>(oid);
            return rule.map(|rule| self.deparse(pretty, |deparser| deparser.rule_definition(&rule))).transpose();
        };
        let relation = view.rule_of.unwrap_or(view.id);
        let head = self.deparse(pretty, |deparser| deparser.rule_head("_RETURN", "SELECT", relation))?;
        Ok(self.view_definition(relation, pretty, 0)?.map(|query| format!("{head} DO INSTEAD {query}")))
    }

    fn trigger_definition(&self, oid: u32, pretty: bool) -> SqlResult<Option<String>> {
        if let Some(trigger) = internal_triggers::with_oid(&self.0, oid) {
            return Ok(Some(trigger.definition(&self.0, pretty)));
        }
        let Some(trigger) = self.0.trigger_with_oid(oid) else { return Ok(None) };
        self.deparse(pretty, |deparser| deparser.trigger_definition(&trigger).map(Some))
    }

    /// Deparses a condition over the rows of a table.
    pub(super) fn table_condition(&self, table: &TableDescriptor, condition: &str, pretty: bool) -> SqlResult<String> {
        self.0.shown_expression(
            table,
            (TextKind::Assignment(pg::oid::BOOL, -1), condition),
            &self.0.display_settings().schemas,
            pretty,
        )
    }

    /// Returns the condition of a domain's constraint (`None` for NOT NULL), and whether it is validated.
    fn domain_constraint(&self, oid: u32, pretty: bool) -> SqlResult<Option<(Option<String>, bool)>> {
        let definition = self.0.object_with(oid).and_then(|_| self.rows().definition(oid));
        let Some(domain) = definition.iter().flat_map(|rows| rows.all::<Type>()).find_map(|row| row.domain()) else {
            return Ok(None);
        };
        let Some(constraint) = domain.constraints.iter().find(|constraint| constraint.oid == oid) else {
            return Ok(None);
        };
        let shown = |sql| self.deparse(pretty, |deparser| deparser.domain_check(sql, (domain.base, domain.typmod)));
        Ok(Some((constraint.check.as_ref().map(shown).transpose()?, constraint.is_validated)))
    }

    /// Implements `pg_get_constraintdef`, for the constraints of tables, domains and triggers.
    fn any_constraint_definition(&self, datum: &Datum, pretty: bool) -> SqlResult<Option<String>> {
        let oid = oid_of(datum);
        if let Some((condition, is_validated)) = self.domain_constraint(oid, pretty)? {
            let clause = condition.map_or_else(|| "NOT NULL".to_owned(), |condition| format!("CHECK ({condition})"));
            return Ok(Some(if is_validated { clause } else { clause + " NOT VALID" }));
        }

        if let Some(trigger) = self
            .0
            .object_with(oid)
            .and_then(|_| self.rows().definition(oid)?.first::<pg::catalog::Trigger>()?.constraint)
        {
            let deferrable = if trigger.is_deferrable { " DEFERRABLE" } else { "" };
            let initially = if trigger.is_deferred { " INITIALLY DEFERRED" } else { "" };
            return Ok(Some(format!("TRIGGER{deferrable}{initially}")));
        }

        let check =
            self.check_definition(datum, pretty)?.map(|(condition, words)| format!("CHECK ({condition}){words}"));
        Ok(check.or_else(|| self.constraint_definition(datum, pretty)))
    }

    /// Implements `pg_get_expr`. A text that is no placeholder, such as the bound of a partition, is shown as it is.
    fn expand(&self, stored: &str, pretty: bool) -> SqlResult<Option<String>> {
        let mut words = stored.splitn(4, ' ');
        let kind = words.next();
        let oid = words.next().filter(|word| *word == "of").and_then(|_| words.next()?.parse().ok());
        match (kind, oid, words.next()) {
            (Some("expression"), Some(oid), None) => self.expressions_of(oid, pretty),
            (Some("condition"), Some(oid), None) => self.condition_of(oid, pretty),
            (Some("default"), Some(oid), Some(position)) => self.default_of(oid, position.parse().unwrap_or(0), pretty),
            (Some("filter"), Some(oid), Some(filter)) => {
                self.table_of(&Datum::Oid(oid)).map(|table| self.table_condition(table, filter, pretty)).transpose()
            }
            _ => Ok(Some(stored.to_owned())),
        }
    }

    fn expressions_of(&self, oid: u32, pretty: bool) -> SqlResult<Option<String>> {
        // No look-up finds the outline of an unreadable type, whose default must raise the error.
        if let Some(object) = self.0.object_with(oid) {
            self.0.definition_of(object.id)?;
        }

        let datum = &Datum::Oid(oid);
        let texts: Vec<String> = if let Some((table, index)) = self.expression_index(datum) {
            ShownIndex::new(&self.0, table, index, pretty)?.keys.into_iter().filter_map(|key| key.expression).collect()
        } else if let Some(table) = self.table_of(datum) {
            let parts = self.0.partition_key(table)?.map(|key| key.parts).unwrap_or_default();
            let computed = parts.iter().filter(|part| part.expr.as_var().is_none());
            self.deparse(pretty, |deparser| {
                computed.map(|part| deparser.expression(&part.expr, Rows::Table(oid))).collect()
            })?
        } else if let Some((condition, _)) = self.check_definition(datum, pretty)? {
            vec![condition]
        } else if let Some(object) = self.rows().user_row::<Statistics>(oid) {
            let place = Place::StatisticsExpression;
            let rows = Rows::Table(object.relation);
            self.deparse(pretty, |deparser| {
                object.expressions.iter().map(|sql| deparser.stored_expression(sql, place, rows, None)).collect()
            })?
        } else if let Some(function) = self.rows().function(oid) {
            let arguments = function.arguments.iter();
            self.deparse(pretty, |deparser| {
                arguments.filter_map(|argument| deparser.argument_default(argument).transpose()).collect()
            })?
        } else if let Some(row) = self.rows().type_of(oid)
            && let Some((domain, sql)) = row.domain().and_then(|domain| Some((domain, domain.default.as_ref()?)))
        {
            let target = Some((domain.base, domain.typmod));
            vec![self.deparse(pretty, |deparser| {
                deparser.stored_expression(sql, Place::ColumnDefault, Rows::None, target)
            })?]
        } else {
            self.domain_constraint(oid, pretty)?.and_then(|(condition, _)| condition).into_iter().collect()
        };

        Ok((!texts.is_empty()).then(|| texts.join(", ")))
    }

    fn condition_of(&self, oid: u32, pretty: bool) -> SqlResult<Option<String>> {
        if let Some((table, index)) = self.expression_index(&Datum::Oid(oid)) {
            let Some(condition) = &index.predicate else { return Ok(None) };
            return self.table_condition(table, condition, pretty).map(Some);
        }

        match (self.0.trigger_with_oid(oid), self.rows().relation(oid)) {
            (Some(trigger), _) => self.deparse(pretty, |deparser| deparser.trigger_condition(&trigger)),
            (None, view) => view.map(|_| self.deparse(pretty, |deparser| deparser.policy_condition(oid))).transpose(),
        }
    }

    fn default_of(&self, oid: u32, position: i16, pretty: bool) -> SqlResult<Option<String>> {
        let relation = self.rows().relation(oid);
        let Some(column) = relation.as_ref().and_then(|relation| relation.column(position)) else { return Ok(None) };
        let (sql, place, rows) = match (&column.generated, &column.default) {
            (Some(sql), _) => (sql, Place::GeneratedColumn, Rows::Table(oid)),
            (None, Some(sql)) => (sql, Place::ColumnDefault, Rows::None),
            (None, None) => return Ok(None),
        };

        self.deparse(pretty, |deparser| {
            deparser.stored_expression(sql, place, rows, Some((column.ty, column.typmod))).map(Some)
        })
    }
}
