//! Column definitions of CREATE TABLE. PURE.

use catalog::{
    CatalogSnapshot, ColumnDescriptor, Identity,
    descriptor::ROW_ID_COLUMN,
    error::{SqlError, SqlResult, SqlState},
    foreign_key::Deferral,
    name::folded,
    system::oids,
    types::{ColumnType, NO_TYPE_MOD, PgType, TypeRow},
};
use sqlparser::ast::{
    self, ColumnDef, ColumnOption, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, GeneratedAs, Ident, Value,
};

use super::{check::Said, default, foreign_key};
use crate::statement::{
    sequence::{SequenceOptions, identity_options},
    type_names,
};

/// A column and what else its definition asks for.
pub struct Definition {
    /// The column.
    pub column: ColumnDescriptor,
    /// PRIMARY KEY.
    pub key: Option<Key>,
    /// UNIQUE, each with its name if it has one.
    pub unique: Vec<Unique>,
    /// CHECK.
    pub checks: Vec<Said>,
    /// REFERENCES.
    pub references: Vec<foreign_key::Said>,
    /// Where its values come from.
    pub draws: Option<Draws>,
}

/// A UNIQUE constraint of one column.
pub struct Unique {
    /// As said.
    pub name: Option<String>,
    /// NULLS DISTINCT, which is the default.
    pub nulls_distinct: bool,
    /// When it is checked.
    pub deferral: Deferral,
}

/// PRIMARY KEY of one column.
pub struct Key {
    /// As said.
    pub name: Option<String>,
    /// When it is checked.
    pub deferral: Deferral,
}

/// From which sequence a column's default is drawn.
pub enum Draws {
    /// From one that is made with the table: serial, identity.
    New(SequenceOptions),
    /// From one that is there: `DEFAULT nextval('name')`.
    Named(String),
}

/// 42704 for a type that is gone: values of it may still be shown, so its name still means something.
pub fn check_type(column_type: ColumnType, catalog: &CatalogSnapshot) -> SqlResult<()> {
    let gone = |id: u32| catalog.object(id).is_none() && catalog.by_id(id).is_none();
    match pg::oids::object_of(column_type.pg_type.oid()).is_some_and(gone) {
        true => {
            let message = format!("type \"{}\" does not exist", column_type.sql_name());
            Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
        }
        false => Ok(()),
    }
}

/// 42939 and 42701 for names that no column of a user may have.
pub fn check_name(name: &str) -> SqlResult<()> {
    match name {
        ROW_ID_COLUMN => Err(SqlError::new(SqlState::RESERVED_NAME, format!("column name \"{name}\" is reserved"))),
        "tableoid" | "ctid" | "xmin" | "xmax" | "cmin" | "cmax" => {
            let message = format!("column name \"{name}\" conflicts with a system column name");
            Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message))
        }
        _ => Ok(()),
    }
}

/// Reads a column's definition.
pub fn read(definition: &ColumnDef, id: u32, catalog: &CatalogSnapshot) -> SqlResult<Definition> {
    let name = folded(&definition.name);
    check_name(&name)?;
    let serial = serial(definition);
    let column_type = match serial {
        Some(pg_type) => pg_type.plain(),
        None => type_names::on_path(&definition.data_type, catalog)?,
    };
    storable(&name, column_type)?;
    let mut column = ColumnDescriptor::new(id, name, column_type);
    column.nullable = serial.is_none();
    let draws = serial.map(|_| Draws::New(SequenceOptions::default()));
    let mut read =
        Definition { column, key: None, unique: Vec::new(), checks: Vec::new(), references: Vec::new(), draws };
    for option in &definition.options {
        let named = option.name.as_ref().map(|name: &Ident| folded(name));
        read.take(&option.option, named, catalog)?;
    }
    Ok(read)
}

impl Definition {
    fn take(&mut self, option: &ColumnOption, named: Option<String>, catalog: &CatalogSnapshot) -> SqlResult<()> {
        match option {
            ColumnOption::Null => {}
            ColumnOption::NotNull => self.column.nullable = false,
            ColumnOption::Default(expr) => self.default(expr, catalog)?,
            ColumnOption::PrimaryKey(primary) => {
                let deferral = foreign_key::deferral(primary.characteristics.as_ref())?;
                self.key = Some(Key { name: named, deferral });
            }
            ColumnOption::Unique(unique) => {
                let deferral = foreign_key::deferral(unique.characteristics.as_ref())?;
                let nulls_distinct = unique.nulls_distinct != ast::NullsDistinctOption::NotDistinct;
                self.unique.push(Unique { name: named, nulls_distinct, deferral });
            }
            ColumnOption::ForeignKey(key) => {
                self.references.push(foreign_key::read(key, Some(&self.column.name), named)?);
            }
            ColumnOption::Check(check) => self.checks.push(Said::new(check, named)),
            ColumnOption::Generated { generated_as, sequence_options, generation_expr: None, .. } => {
                self.identity(*generated_as, sequence_options.as_deref().unwrap_or_default())?;
            }
            ColumnOption::Generated {
                generation_expr: Some(expr),
                generation_expr_mode: Some(ast::GeneratedExpressionMode::Stored),
                ..
            } => self.column.generated = Some(expr.to_string()),
            ColumnOption::Generated { .. } => return Err(SqlError::unsupported("a virtual generated column")),
            // Texts are ordered by their bytes.
            ColumnOption::Collation(name) if is_bytewise(name) => {}
            other => return Err(SqlError::unsupported(format!("the column option {other}"))),
        }
        Ok(())
    }

    fn default(&mut self, expr: &Expr, catalog: &CatalogSnapshot) -> SqlResult<()> {
        if self.draws.is_some() || self.column.default.is_some() {
            let message = format!("multiple default values specified for column \"{}\"", self.column.name);
            return Err(SqlError::syntax(message));
        }
        // DEFAULT NULL says nothing, unless a domain has a default. PostgreSQL also keeps it for a type with a modifier.
        let ColumnType { pg_type, type_mod } = self.column.column_type;
        let is_kept = !is_null(expr) || pg::types::is_domain(pg_type.oid()) || type_mod != NO_TYPE_MOD;
        self.column.default = is_kept.then(|| expr.to_string());
        if let Expr::Function(function) = expr
            && let Some(sequence) = next_value_of(function).filter(|_| pg_type.is_integer())
        {
            self.draws = Some(Draws::Named(sequence));
        } else if self.column.drawing_default().is_none() {
            let callable = catalog.callable(std::iter::once(expr.to_string().as_str()));
            default::compile_expr(expr, &self.column, &callable)?;
        }
        Ok(())
    }

    fn identity(&mut self, generated_as: GeneratedAs, options: &[ast::SequenceOptions]) -> SqlResult<()> {
        self.column.identity = Some(match generated_as {
            GeneratedAs::Always => Identity::Always,
            GeneratedAs::ByDefault => Identity::ByDefault,
            GeneratedAs::ExpStored => return Err(SqlError::unsupported("a generated column")),
        });
        if self.draws.is_some() || self.column.default.is_some() {
            let message = format!("both default and identity specified for column \"{}\"", self.column.name);
            return Err(SqlError::syntax(message));
        }
        if !self.column.column_type.pg_type.is_integer() {
            let message = "identity column type must be smallint, integer, or bigint";
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        self.column.nullable = false;
        self.draws = Some(Draws::New(identity_options(options)?));
        Ok(())
    }
}

/// `NULL`, or a cast of it.
fn is_null(expr: &Expr) -> bool {
    match expr {
        Expr::Value(value) => matches!(value.value, Value::Null),
        Expr::Cast { expr, .. } | Expr::Nested(expr) => is_null(expr),
        _ => false,
    }
}

/// A column with another DEFAULT, and the sequence that it then draws from.
pub fn with_default(
    column: &ColumnDescriptor,
    expr: &Expr,
    catalog: &CatalogSnapshot,
) -> SqlResult<(ColumnDescriptor, Option<Draws>)> {
    let column = ColumnDescriptor { default: None, sequence: None, ..column.clone() };
    let (unique, checks, references) = (Vec::new(), Vec::new(), Vec::new());
    let mut read = Definition { column, key: None, unique, checks, references, draws: None };
    read.default(expr, catalog)?;
    Ok((read.column, read.draws))
}

/// The sequence's name in `nextval('name')` or `nextval('name'::regclass)`.
pub fn next_value_of(function: &ast::Function) -> Option<String> {
    let name = function.name.0.last()?.as_ident().map(folded)?;
    let FunctionArguments::List(list) = &function.args else { return None };
    let [FunctionArg::Unnamed(FunctionArgExpr::Expr(argument))] = list.args.as_slice() else { return None };
    if name != "nextval" || function.over.is_some() {
        return None;
    }
    literal(argument)
}

fn literal(argument: &Expr) -> Option<String> {
    match argument {
        Expr::Cast { expr, data_type: ast::DataType::Regclass | ast::DataType::Text, .. } | Expr::Nested(expr) => {
            literal(expr)
        }
        Expr::Value(value) => match &value.value {
            Value::SingleQuotedString(text) => Some(text.clone()),
            _ => None,
        },
        _ => None,
    }
}

fn serial(definition: &ColumnDef) -> Option<PgType> {
    match definition.data_type.to_string().to_ascii_lowercase().as_str() {
        "smallserial" | "serial2" => Some(PgType::Int2),
        "serial" | "serial4" => Some(PgType::Int4),
        "bigserial" | "serial8" => Some(PgType::Int8),
        _ => None,
    }
}

/// 42P16 for a type that columns cannot have.
pub fn storable(name: &str, column_type: ColumnType) -> SqlResult<()> {
    let row: &TypeRow = column_type.pg_type.row();
    if matches!(row.category, 'P' | 'X') {
        let message = format!("column \"{name}\" has pseudo-type {}", row.name);
        return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
    }
    Ok(())
}

/// 42704 for a column whose type has no order.
pub fn indexable(column: &ColumnDescriptor) -> SqlResult<()> {
    let column_type = column.column_type;
    if !column_type.is_opaque() || pg::keys::is_ordered(column_type.pg_type.oid()) {
        return Ok(());
    }
    let name = column_type.pg_type.sql_name();
    let message = format!("data type {name} has no default operator class for access method \"btree\"");
    let hint = "You must specify an operator class for the index or define a default operator class for the data type.";
    Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message).with_hint(hint))
}

/// The oid of a column's collation, unless that is the default.
pub fn collation(definition: &ColumnDef) -> Option<String> {
    let said = definition.options.iter().find_map(|said| {
        if let ColumnOption::Collation(name) = &said.option { name.0.last()?.as_ident() } else { None }
    })?;
    [("C", oids::C_COLLATION), ("POSIX", oids::POSIX_COLLATION)]
        .into_iter()
        .find(|(name, _)| *name == said.value)
        .map(|(_, oid)| oid.to_string())
}

fn is_bytewise(collation: &ast::ObjectName) -> bool {
    let name = collation.0.last().and_then(|part| part.as_ident()).map(folded).unwrap_or_default();
    matches!(name.as_str(), "default" | "C" | "POSIX" | "ucs_basic" | "C.utf8")
}
