//! Converts sqlparser's type names to PostgreSQL types.

use catalog::{
    error::{SqlError, SqlResult, sql_error},
    types::{ColumnType, NO_TYPE_MOD, PgType, TYPES},
};
use sqlparser::ast::{
    ArrayElemTypeDef, CharacterLength, DataType, ExactNumberInfo, ObjectName, TimezoneInfo, TypeModifier,
};
use syntax::identifier::folded;

/// Returns the built-in type for a parsed name. Fails with 42704 for an unknown type, and 0A000 for an unsupported one.
pub fn column_type(data_type: &DataType) -> SqlResult<ColumnType> {
    use sqlparser::ast::DataType as D;
    Ok(match data_type {
        D::Boolean | D::Bool => PgType::Bool.plain(),
        D::SmallInt(None) | D::Int2(None) => PgType::Int2.plain(),
        D::Int(None) | D::Integer(None) | D::Int4(None) => PgType::Int4.plain(),
        D::BigInt(None) | D::Int8(None) => PgType::Int8.plain(),
        D::Real | D::Float4 => PgType::Float4.plain(),
        D::DoublePrecision | D::Double(ExactNumberInfo::None) | D::Float8 => PgType::Float8.plain(),
        D::Float(ExactNumberInfo::None) => PgType::Float8.plain(),
        D::Float(ExactNumberInfo::Precision(bits)) if *bits <= 24 => PgType::Float4.plain(),
        D::Float(ExactNumberInfo::Precision(_)) => PgType::Float8.plain(),
        D::Numeric(size) | D::Decimal(size) | D::Dec(size) => numeric(size)?,
        D::Text => PgType::Text.plain(),
        D::Varchar(length) | D::CharacterVarying(length) | D::CharVarying(length) => {
            character_type(PgType::Varchar, length.as_ref(), None)?
        }
        D::Char(length) | D::Character(length) => character_type(PgType::Bpchar, length.as_ref(), Some(1))?,
        D::Bytea => PgType::Bytea.plain(),
        D::Date => PgType::Date.plain(),
        D::Timestamp(precision, zone) => timestamp(*precision, zone)?,
        D::Uuid => PgType::Uuid.plain(),
        D::Regclass => PgType::Regclass.plain(),
        D::Custom(name, arguments) => resolve_custom_type(name, arguments)?,
        D::Array(ArrayElemTypeDef::SquareBracket(element, _)) => {
            let element = column_type(element)?;
            match element.pg_type.array() {
                // An array keeps its element's type modifier, as in `varchar(10)[]`.
                Some(array) => ColumnType { pg_type: array, ..element },
                // PostgreSQL has one type for arrays of any dimension.
                None => element,
            }
        }
        other => return of_postgresql(&other.to_string()),
    })
}

/// Resolves a type name with PostgreSQL's own grammar and built-in types. Fails with 42704 if it is unknown.
pub fn of_postgresql(name: &str) -> SqlResult<ColumnType> {
    let parsed = pg::parsed::type_name(name)?;
    let catalog = pg::catalog::MemoryCatalog::builtin();
    let resolve = || analyzer::Analyzer::new(&catalog, &pg::SessionSnapshot::default()).type_name(&parsed);
    let (oid, type_mod) = pg::catalog::with_current(&catalog, resolve)?;
    let pg_type = PgType::from_oid(oid).ok_or_else(|| undefined_type_error(name))?;
    Ok(ColumnType { pg_type, type_mod })
}

fn numeric(size: &ExactNumberInfo) -> SqlResult<ColumnType> {
    match size {
        ExactNumberInfo::None => Ok(PgType::Numeric.plain()),
        ExactNumberInfo::Precision(precision) => ColumnType::numeric(*precision, 0),
        ExactNumberInfo::PrecisionAndScale(precision, scale) => ColumnType::numeric(*precision, *scale),
    }
}

fn character_type(pg_type: PgType, length: Option<&CharacterLength>, default: Option<u64>) -> SqlResult<ColumnType> {
    match (length, default) {
        (Some(CharacterLength::IntegerLength { length, .. }), _) => ColumnType::characters(pg_type, *length),
        (None, Some(default)) => ColumnType::characters(pg_type, default),
        _ => Ok(pg_type.plain()),
    }
}

fn timestamp(precision: Option<u64>, zone: &TimezoneInfo) -> SqlResult<ColumnType> {
    let pg_type = match zone {
        TimezoneInfo::Tz | TimezoneInfo::WithTimeZone => PgType::TimestampTz,
        _ => PgType::Timestamp,
    };
    let type_mod = precision.map_or(NO_TYPE_MOD, |digits| digits.min(6) as i32);
    Ok(ColumnType { pg_type, type_mod })
}

/// Resolves a type name that sqlparser has no keyword for, such as `oid`, `name`, `pg_catalog.int4` or `"char"`.
fn resolve_custom_type(name: &ObjectName, arguments: &[TypeModifier]) -> SqlResult<ColumnType> {
    let parts: Vec<String> = name.0.iter().filter_map(|part| part.as_ident()).map(folded).collect();
    let modified = match arguments {
        [] => name.to_string(),
        _ => format!("{name}({})", Vec::from_iter(arguments.iter().map(TypeModifier::to_string)).join(",")),
    };
    let last = match parts.as_slice() {
        [last] => last,
        [schema, last] if schema == "pg_catalog" => last,
        _ => return of_postgresql(&modified),
    };
    let quoted = name.0.last().and_then(|part| part.as_ident()).is_some_and(|ident| ident.quote_style.is_some());
    // Only the quoted `"char"` is the one-byte type. Unquoted, `char` means character(1).
    let row = TYPES.iter().find(|row| row.name == last && (row.pg_type != PgType::Char || quoted));
    match row {
        Some(row) if arguments.is_empty() => Ok(row.pg_type.plain()),
        _ => of_postgresql(&modified),
    }
}

fn undefined_type_error(name: &str) -> SqlError {
    sql_error!(UNDEFINED_OBJECT, "type \"{name}\" does not exist")
}
