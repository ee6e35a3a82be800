//! The definitions of functions and procedures, for `pg_get_functiondef` and its kin.

use pg::{
    Result,
    ast::Node,
    catalog::{AggregateKind, Argument, ArgumentMode, Function, FunctionKind, Volatility, builtin},
    oids, pg_bail,
};

use super::{
    Deparser, Rows,
    names::{identifier, literal, require_row},
    printer::malformed,
};
use crate::{Place, routine::standard_statements};

/// The settings whose values are lists of names.
const LIST_SETTINGS: [&str; 4] =
    ["search_path", "temp_tablespaces", "session_preload_libraries", "local_preload_libraries"];
/// The number of rows that a function returns unless ROWS says otherwise.
const USUAL_ROWS: f32 = 1000.0;

/// The forms of a function's list of arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArgumentList {
    /// As CREATE FUNCTION has it, with the defaults.
    Declaration,
    /// As ALTER FUNCTION has it, without them.
    Identity,
}

/// Splits a list of names, some of them in double quotes, and removes the quotes.
fn split_names(list: &str) -> Vec<String> {
    let mut names = Vec::new();
    let mut name = String::new();
    let mut is_quoted = false;
    let mut letters = list.chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            '"' if is_quoted && letters.next_if_eq(&'"').is_some() => name.push('"'),
            '"' => is_quoted = !is_quoted,
            ',' if !is_quoted => names.push(std::mem::take(&mut name)),
            _ if is_quoted || !letter.is_whitespace() => name.push(letter),
            _ => {}
        }
    }
    names.into_iter().chain([name]).collect()
}

/// Writes the SET clause for a setting that is stored as `name=value`.
fn set_clause(setting: &str) -> String {
    let (name, value) = setting.split_once('=').unwrap_or((setting, ""));
    let values = if LIST_SETTINGS.contains(&name) { split_names(value) } else { vec![value.to_owned()] };
    format!(" SET {} TO {}\n", identifier(name), Vec::from_iter(values.iter().map(|value| literal(value))).join(", "))
}

impl Deparser<'_> {
    /// Writes the default of an argument, if it has one.
    pub fn argument_default(&self, argument: &Argument) -> Result<Option<String>> {
        let is_concrete = self.old.type_of(argument.ty).is_some_and(|row| row.category != b'P');
        let one_line = self.clone().on_one_line();
        let target = is_concrete.then_some((argument.ty, -1));
        argument
            .default
            .as_ref()
            .map(|sql| one_line.stored_expression(sql, Place::FunctionDefault, Rows::None, target))
            .transpose()
    }

    fn argument(&self, function: &Function, argument: &Argument, form: ArgumentList) -> Result<String> {
        let mode = match argument.mode {
            ArgumentMode::In if function.kind == FunctionKind::Procedure => "IN ",
            ArgumentMode::In | ArgumentMode::Table => "",
            ArgumentMode::Out => "OUT ",
            ArgumentMode::InOut => "INOUT ",
            ArgumentMode::Variadic => "VARIADIC ",
        };
        let name = if argument.name.is_empty() { String::new() } else { identifier(&argument.name) + " " };
        let default = if form == ArgumentList::Declaration { self.argument_default(argument)? } else { None };
        let default = default.map(|text| format!(" DEFAULT {text}")).unwrap_or_default();
        Ok(format!("{mode}{name}{}{default}", self.plain_type_name(argument.ty)?))
    }

    /// Writes the arguments of a function, without the columns of RETURNS TABLE.
    pub fn arguments(&self, function: &Function, form: ArgumentList) -> Result<String> {
        let declared = function.arguments.iter().filter(|argument| argument.mode != ArgumentMode::Table);
        let all = declared.map(|argument| self.argument(function, argument, form)).collect::<Result<Vec<_>>>()?;
        let aggregate = self.catalog.aggregate(function.oid).filter(|row| row.kind != AggregateKind::Normal);
        let Some(count) = aggregate.map(|row| row.direct_arguments.min(all.len())) else { return Ok(all.join(", ")) };
        // A variadic argument that is the last direct one stands for the aggregated ones too.
        let direct = all[..count].join(", ");
        let ordered = all[count.min(all.len().saturating_sub(1))..].join(", ");
        Ok(format!("{direct} ORDER BY {ordered}").trim_start().to_owned())
    }

    /// Writes what follows RETURNS. A procedure has none.
    pub fn function_result(&self, function: &Function) -> Result<Option<String>> {
        let columns = function.arguments.iter().filter(|argument| argument.mode == ArgumentMode::Table);
        let columns = columns
            .map(|column| self.argument(function, column, ArgumentList::Identity))
            .collect::<Result<Vec<_>>>()?;
        Ok(match function.kind {
            FunctionKind::Procedure => None,
            _ if !columns.is_empty() => Some(format!("TABLE({})", columns.join(", "))),
            _ => Some(format!(
                "{}{}",
                if function.returns_set { "SETOF " } else { "" },
                self.plain_type_name(function.result)?
            )),
        })
    }

    /// Writes a body that is RETURN or BEGIN ATOMIC. Returns `None` for one that was given as a string.
    pub fn function_body(&self, function: &Function) -> Result<Option<String>> {
        let Some(sql) = &function.sql_body else { return Ok(None) };
        let names = Vec::from_iter(function.inputs().map(|argument| argument.name.clone()));
        let deparser = self.clone().in_function(&function.name, &names);
        let is_block = matches!(sql.node()?, Node::List(_));
        let deparser = if is_block { deparser } else { deparser.on_one_line() };

        let mut statements = Vec::new();
        let queries = self.analyzer().stored(sql, |analyzer| analyzer.standard_body(function, sql.node()?))?;
        for (node, query) in standard_statements(sql.node()?).into_iter().zip(queries) {
            statements.push(match node {
                Node::ReturnStmt(_) => {
                    let value = &query.targets.first().ok_or_else(|| malformed("RETURN without a value"))?.expr;
                    format!(
                        "{}RETURN {}",
                        if deparser.is_indented { " " } else { "" },
                        deparser.expression(value, Rows::None)?
                    )
                }
                _ => deparser.statement(&query, Rows::None)?,
            });
        }

        let gap = if deparser.is_indented { "\n" } else { " " };
        let block = || {
            format!("BEGIN ATOMIC{gap}{}END", String::from_iter(statements.iter().map(|text| format!("{text};{gap}"))))
        };
        Ok(Some(if is_block { block() } else { statements.concat() }))
    }

    /// Returns the properties of a function that differ from the defaults, each after a space.
    fn function_properties(&self, function: &Function) -> Result<String> {
        let options = &function.options;
        let usual_cost = if matches!(function.language, oids::INTERNAL | oids::C) { 1.0 } else { 100.0 };
        let support = if options.support == 0 { String::new() } else { self.function_name(options.support)? };
        let properties = [
            (function.kind == FunctionKind::Window, " WINDOW"),
            (function.volatility == Volatility::Immutable, " IMMUTABLE"),
            (function.volatility == Volatility::Stable, " STABLE"),
            (options.parallel == b's', " PARALLEL SAFE"),
            (options.parallel == b'r', " PARALLEL RESTRICTED"),
            (function.is_strict, " STRICT"),
            (options.is_security_definer, " SECURITY DEFINER"),
            (options.is_leakproof, " LEAKPROOF"),
            (options.cost != usual_cost, &format!(" COST {}", options.cost)),
            (options.rows > 0.0 && options.rows != USUAL_ROWS, &format!(" ROWS {}", options.rows)),
            (options.support != 0, &format!(" SUPPORT {support}")),
        ];
        Ok(properties.into_iter().filter_map(|(applies, words)| applies.then_some(words)).collect())
    }

    /// Implements `pg_get_functiondef`. Fails with 42809 for an aggregate.
    pub fn function_definition(&self, function: &Function) -> Result<String> {
        if function.kind == FunctionKind::Aggregate {
            pg_bail!(WRONG_OBJECT_TYPE, "\"{}\" is an aggregate function", function.name);
        }

        let kind = if function.kind == FunctionKind::Procedure { "PROCEDURE" } else { "FUNCTION" };
        let name = self.qualified_name(function.namespace, &function.name)?;
        let arguments = self.arguments(function, ArgumentList::Declaration)?;
        let mut text = format!("CREATE OR REPLACE {kind} {name}({arguments})\n");
        text.extend(self.function_result(function)?.map(|result| format!(" RETURNS {result}\n")));
        text.extend([
            " LANGUAGE ",
            &identifier(require_row(builtin::language(function.language), "language", function.language)?),
            "\n",
        ]);
        let properties = self.function_properties(function)?;
        if !properties.is_empty() {
            text.push_str(&properties);
            text.push('\n');
        }
        text.extend(function.options.settings.iter().map(|setting| set_clause(setting)));

        let body = self.function_body(function)?.unwrap_or_else(|| {
            let mut tag = format!("${}", kind.to_lowercase());
            while function.source.contains(&tag) {
                tag.push('x');
            }
            let library = function.options.library.as_ref().map(|file| literal(file) + ", ").unwrap_or_default();
            format!("AS {library}{tag}${}{tag}$", function.source)
        });
        Ok(text + &body + "\n")
    }
}
