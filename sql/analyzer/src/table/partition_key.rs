//! PARTITION BY: the columns and expressions of a key, with their collations and operator classes.

use std::sync::Arc;

use pg::{
    Error, Result, SqlState,
    ast::{Node, PartitionElem, PartitionSpec, PartitionStrategy},
    catalog::{BTREE, HASH, OperatorClass, Relation, TypeKind, Volatility},
    oid,
    oids::is_user_defined,
    partition::{KeyPart, PartitionKey},
    pg_bail, pg_error,
    tree::{Expr, ExprKind, Var},
};

use super::{SYSTEM_COLUMNS, find_column, volatility};
use crate::{
    Analyzer, ExpressionScope, Place,
    deparse::{Deparser, Rows, identifier},
    syntax::{error_at, names, nodes, position, required},
};

/// The most columns that a partition key may have.
const MAX_COLUMNS: usize = 32;
/// The number of the support function of a hash operator class that takes a seed.
const EXTENDED_HASH: i16 = 2;

fn invalid(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_OBJECT_DEFINITION, message)
}

fn unsupported(feature: &str) -> Error {
    pg_error!(FEATURE_NOT_SUPPORTED, "{feature} is not supported yet")
}

fn method_of(strategy: char) -> (u32, &'static str) {
    if strategy == 'h' { (HASH, "hash") } else { (BTREE, "btree") }
}

impl Analyzer<'_> {
    /// Analyses the partition key of a table. With `is_new`, it also checks what its expressions read and call.
    pub fn partition_key(&mut self, table: &Arc<Relation>, key: &PartitionSpec, is_new: bool) -> Result<PartitionKey> {
        let strategy = match key.strategy {
            PartitionStrategy::PARTITION_STRATEGY_HASH => 'h',
            PartitionStrategy::PARTITION_STRATEGY_LIST => 'l',
            _ => 'r',
        };
        if key.partParams.len() > MAX_COLUMNS {
            pg_bail!(TOO_MANY_COLUMNS, "cannot partition using more than {MAX_COLUMNS} columns");
        }
        if strategy == 'l' && key.partParams.len() > 1 {
            return Err(invalid("cannot use \"list\" partition strategy with more than one column"));
        }

        let mut parts = Vec::new();
        for element in nodes(&key.partParams) {
            let Node::PartitionElem(element) = element else { continue };
            let mut expr = self.key_value(table, element)?;
            let mut collation = expr.collation;
            while let ExprKind::Collate(operand, _) = &mut expr.kind {
                expr = operand.take();
            }
            if is_new {
                self.check_key_value(table, &expr, parts.len() + 1, position(element.location))?;
            }

            if !element.collation.is_empty() {
                collation = self.collation_name(&names(&element.collation), None)?;
            }
            self.check_key_collation(expr.ty, collation)?;

            let class = self.key_class(expr.ty, &names(&element.opclass), strategy)?;
            let hash_function = self.check_key_class(&class)?;
            parts.push(KeyPart { expr, class: class.oid, collation, hash_function });
        }
        Ok(PartitionKey { strategy, parts })
    }

    fn key_value(&mut self, table: &Arc<Relation>, element: &PartitionElem) -> Result<Expr> {
        let Some(name) = element.name.as_deref() else {
            let node = required(element.expr.as_ref())?;
            let expr = self.standalone(node, Place::PartitionKey, ExpressionScope::Table(table), None);
            return expr.map_err(|error| error.with_position(None));
        };

        let at = position(element.location);
        let Some((attnum, column)) = table.column_named(name) else {
            return Err(if SYSTEM_COLUMNS.contains(&name) {
                invalid(format!("cannot use system column \"{name}\" in partition key")).with_position(at)
            } else {
                error_at(
                    SqlState::UNDEFINED_COLUMN,
                    format!("column \"{name}\" named in partition key does not exist"),
                    at,
                )
            });
        };

        let var = ExprKind::Var(Var { relation: 0, attnum, levels_up: 0 });
        Ok(Expr::new(var, column.ty).with_typmod(column.typmod).with_collation(column.collation))
    }

    /// Checks the column or expression with this `number` in a new key.
    fn check_key_value(&self, table: &Relation, expr: &Expr, number: usize, at: Option<usize>) -> Result<()> {
        if matches!(self.type_row(expr.ty)?.kind, TypeKind::Pseudo) || expr.ty == oid::UNKNOWN {
            let message = format!("partition key column {number} has pseudo-type {}", self.type_text(expr.ty));
            return Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message));
        }
        if find_column(expr, |number| number < 0).is_some() {
            return Err(invalid("partition key expressions cannot contain system column references"));
        }

        let is_read = |column: i16| find_column(expr, |number| number == 0 || number == column).is_some();
        let mut columns = (1..).zip(&table.columns);
        if let Some((_, column)) = columns.find(|(number, column)| column.generated.is_some() && is_read(*number)) {
            let detail = format!("Column \"{}\" is a generated column.", column.name);
            return Err(invalid("cannot use generated column in partition key").with_detail(detail).with_position(at));
        }

        if volatility(&**self.catalog, expr)? != Volatility::Immutable {
            return Err(invalid("functions in partition key expression must be marked IMMUTABLE"));
        }
        if expr.first_var().is_none() {
            return Err(invalid("cannot use constant expression as partition key"));
        }
        if pg::types::is_of_extension(expr.ty) {
            return Err(unsupported("a partition key of a type of an extension"));
        }
        if expr.find_local(&|part| part.ty == table.row_type).is_some() {
            return Err(unsupported("a partition key with the row type of its own table"));
        }
        Ok(())
    }

    fn check_key_collation(&self, ty: u32, collation: u32) -> Result<()> {
        match (self.type_collation(ty), collation) {
            (1.., 0) => {
                let message = "could not determine which collation to use for partition expression";
                Err(Error::new(SqlState::INDETERMINATE_COLLATION, message)
                    .with_hint("Use the COLLATE clause to set the collation explicitly."))
            }
            (0, 1..) => {
                Err(pg_error!(DATATYPE_MISMATCH, "collations are not supported by type {}", self.type_text(ty)))
            }
            _ => Ok(()),
        }
    }

    /// Resolves the operator class `name` for values of a type, or without a name their default class.
    fn key_class(&self, ty: u32, name: &[&str], strategy: char) -> Result<Arc<OperatorClass>> {
        let (method, method_name) = method_of(strategy);
        if name.is_empty() {
            return self.default_operator_class(ty, method).ok_or_else(|| {
                let ty = self.type_text(ty);
                let message =
                    format!("data type {ty} has no default operator class for access method \"{method_name}\"");
                let class = format!("{method_name} operator class");
                Error::new(SqlState::UNDEFINED_OBJECT, message)
                    .with_hint(format!("You must specify a {class} or define a default {class} for the data type."))
            });
        }

        let (schemas, last) = self.search_schemas(name)?;
        let class = schemas.into_iter().find_map(|schema| self.catalog.operator_class_named(method, schema, last));
        let class = class.ok_or_else(|| {
            let message =
                format!("operator class \"{}\" does not exist for access method \"{method_name}\"", name.join("."));
            Error::new(SqlState::UNDEFINED_OBJECT, message)
        })?;

        if !self.is_binary_coercible(ty, class.input_type) {
            let message =
                format!("operator class \"{}\" does not accept data type {}", name.join("."), self.type_text(ty));
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
        }
        Ok(class)
    }

    /// Checks that a class which a user has created can serve a key, and returns its function if it is a hash class. A
    /// btree class must have the operators of the default one.
    fn check_key_class(&self, class: &OperatorClass) -> Result<Option<u32>> {
        // The family of an extension's class is a part of it.
        if !is_user_defined(class.oid) || self.catalog.owner_of(class.family) == Some(class.oid) {
            return Ok(None);
        }
        if class.is_default {
            return Err(unsupported("a user-defined default operator class in a partition key"));
        }

        let ty = class.input_type;
        if class.method == HASH {
            let mut functions = self.catalog.family_functions(class.family).into_iter();
            let function = functions.find(|row| (row.left, row.right, row.number) == (ty, ty, EXTENDED_HASH));
            return function.map(|row| Some(row.function)).ok_or_else(|| {
                let name = &class.name;
let ty = self.type_text(ty);
                invalid(format!(
                    "operator class \"{name}\" of access method hash is missing support function {EXTENDED_HASH} for type {ty}"
                ))
            });
        }

        let operators = |class: &OperatorClass| {
            [1, 2, 3, 4, 5].map(|strategy| {
                self.catalog.family_operator(class.family, class.input_type, class.input_type, strategy)
            })
        };
        if self.default_operator_class(ty, BTREE).is_some_and(|default| operators(&default) == operators(class)) {
            Ok(None)
        } else {
            Err(unsupported("a range or list partition key in the order of a user-defined operator class"))
        }
    }

    /// Writes the text after PARTITION BY for the table with this oid.
    pub fn partition_key_text(&self, key: &PartitionKey, table: u32, deparser: &Deparser<'_>) -> Result<String> {
        let mut elements = Vec::new();
        for part in &key.parts {
            let mut text = match part.column() {
                0 => deparser.key(&part.expr, Rows::Table(table))?,
                _ => deparser.expression(&part.expr, Rows::Table(table))?,
            };
            if part.collation != part.expr.collation {
                text += &format!(" COLLATE {}", deparser.collation_name(part.collation)?);
            }
            let default = self.default_operator_class(part.expr.ty, method_of(key.strategy).0);
            if default.is_none_or(|default| default.oid != part.class) {
                text += &format!(" {}", deparser.operator_class_name(part.class)?);
            }
            elements.push(text);
        }

        let strategy = match key.strategy {
            'h' => "HASH",
            'l' => "LIST",
            _ => "RANGE",
        };
        Ok(format!("{strategy} ({})", elements.join(", ")))
    }

    /// Returns each column or expression of a key as error messages show it. A column's name gets quotes if `quotes`.
    pub fn partition_key_labels(&self, key: &PartitionKey, table: &Relation, quotes: bool) -> Result<Vec<String>> {
        let deparser = Deparser::display(self.catalog, self.session, quotes);
        let label = |part: &KeyPart| match table.column(part.column()) {
            Some(column) if quotes => Ok(identifier(&column.name)),
            Some(column) => Ok(column.name.clone()),
            None if quotes => deparser.key(&part.expr, Rows::Table(table.oid)),
            None => deparser.expression(&part.expr, Rows::Table(table.oid)),
        };
        key.parts.iter().map(label).collect()
    }
}
