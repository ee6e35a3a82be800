//! Type modifiers, such as the numbers of `numeric(10,2)`, and the names of types as `format_type` writes them.

use rupg_common::{Error, Result, SqlState};
use rupg_func::{Session, quote_identifier};
use rupg_types::{Value, oid};

use super::base_type;
use crate::catalog::{self, Catalog};

/// The modifier of a character or numeric type includes the size of a value's header.
const HEADER: i32 = 4;
/// The maximum length of a character type.
const MAX_LENGTH: i32 = 10_485_760;
/// The maximum number of fractional digits of seconds.
const MAX_SECOND_DIGITS: i32 = 6;
/// The fields and the precision of an interval that restricts neither.
const ALL_FIELDS: i32 = 0x7fff;
const ANY_PRECISION: i32 = 0xffff;
/// The fields that an interval may be restricted to, each with the grammar's bit mask.
const INTERVAL_FIELDS: [(i32, &str); 14] = [
    (ALL_FIELDS, ""),
    (0x0004, " year"),
    (0x0002, " month"),
    (0x0008, " day"),
    (0x0400, " hour"),
    (0x0800, " minute"),
    (0x1000, " second"),
    (0x0006, " year to month"),
    (0x0408, " day to hour"),
    (0x0c08, " day to minute"),
    (0x1c08, " day to second"),
    (0x0c00, " hour to minute"),
    (0x1c00, " hour to second"),
    (0x1800, " minute to second"),
];

fn invalid(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

fn element_or_self(type_oid: u32) -> u32 {
    catalog::type_of(type_oid).filter(|row| row.is_array()).map_or(type_oid, |row| row.element)
}

/// Encodes the words in the parentheses after the name of a type, or of an array's element. Adds a warning if a
/// precision is reduced. Fails with 22023 or 22P02 for invalid words, and with 42601 if the type takes none.
pub fn modifier_input(type_oid: u32, words: &[String], warnings: &mut Vec<Error>) -> Result<i32> {
    let type_oid = element_or_self(type_oid);
    if let Some(base) = base_type::find_by_oid(type_oid)
        && let Some(rules) = &base.modifier
    {
        return (rules.parse)(base.name, words);
    }

    let numbers = words.iter().map(|word| rupg_types::int4_in(word).map_err(rupg_func::type_error));
    let numbers = numbers.collect::<Result<Vec<i32>>>()?;

    let length = |name: &str, most: i32| match numbers[..] {
        [..=0] => Err(invalid(format!("length for type {name} must be at least 1"))),
        [length] if length > most => Err(invalid(format!("length for type {name} cannot exceed {most}"))),
        [length] => Ok(length),
        _ => Err(invalid("invalid type modifier")),
    };
    let mut precision = |digits: &[i32], name: &str, zone: &str| match *digits {
        [digits @ ..0] => Err(invalid(format!("{name}({digits}){zone} precision must not be negative"))),
        [digits] if digits > MAX_SECOND_DIGITS => {
            warnings.push(invalid(format!("{name}({digits}){zone} precision reduced to maximum allowed, 6")));
            Ok(MAX_SECOND_DIGITS)
        }
        [digits] => Ok(digits),
        _ => Err(invalid("invalid type modifier")),
    };

    match type_oid {
        oid::BPCHAR => Ok(length("char", MAX_LENGTH)? + HEADER),
        oid::VARCHAR => Ok(length("varchar", MAX_LENGTH)? + HEADER),
        oid::BIT => length("bit", MAX_LENGTH * 8),
        oid::VARBIT => length("varbit", MAX_LENGTH * 8),
        oid::NUMERIC => numeric_modifier(&numbers),
        oid::TIME => precision(&numbers, "TIME", ""),
        oid::TIMETZ => precision(&numbers, "TIME", " WITH TIME ZONE"),
        oid::TIMESTAMP => precision(&numbers, "TIMESTAMP", ""),
        oid::TIMESTAMPTZ => precision(&numbers, "TIMESTAMP", " WITH TIME ZONE"),
        oid::INTERVAL => match numbers[..] {
            [ALL_FIELDS] => Ok(-1),
            [fields] if INTERVAL_FIELDS.iter().any(|(mask, _)| *mask == fields) => Ok(fields << 16 | ANY_PRECISION),
            [fields, digits] if INTERVAL_FIELDS.iter().any(|(mask, _)| *mask == fields) => {
                Ok(fields << 16 | precision(&[digits], "INTERVAL", "")?)
            }
            _ => Err(invalid("invalid INTERVAL type modifier")),
        },
        _ => {
            let name = catalog::type_of(type_oid).map_or_else(String::new, |row| row.name.clone());
            Err(pg_error!(SYNTAX_ERROR, "type modifier is not allowed for type \"{name}\""))
        }
    }
}

fn numeric_modifier(numbers: &[i32]) -> Result<i32> {
    let (precision, scale) = match *numbers {
        [precision] => (precision, 0),
        [precision, scale] => (precision, scale),
        _ => return Err(invalid("invalid NUMERIC type modifier")),
    };

    if !(1..=1000).contains(&precision) {
        return Err(invalid(format!("NUMERIC precision {precision} must be between 1 and 1000")));
    }
    if !(-1000..=1000).contains(&scale) {
        return Err(invalid(format!("NUMERIC scale {scale} must be between -1000 and 1000")));
    }

    // The scale takes eleven bits, in two's complement.
    Ok((precision << 16 | scale & 0x7ff) + HEADER)
}

/// Returns what is written after the name of a type with a modifier, such as `(10,2)` or ` day to second(3)`. It is
/// empty for a negative modifier.
pub fn modifier_text(type_oid: u32, typmod: i32) -> String {
    let type_oid = element_or_self(type_oid);
    match type_oid {
        _ if typmod < 0 => String::new(),
        oid::BPCHAR | oid::VARCHAR if typmod <= HEADER => String::new(),
        oid::BPCHAR | oid::VARCHAR => format!("({})", typmod - HEADER),
        oid::NUMERIC if typmod < HEADER => String::new(),
        oid::NUMERIC => format!("({},{})", (typmod - HEADER) >> 16, ((typmod - HEADER) << 21) >> 21),
        oid::INTERVAL => {
            let fields = INTERVAL_FIELDS.iter().find(|(mask, _)| *mask == typmod >> 16).map_or("", |(_, text)| text);
            let digits = Some(typmod & ANY_PRECISION).filter(|digits| *digits != ANY_PRECISION);
            digits.map_or_else(|| fields.to_owned(), |digits| format!("{fields}({digits})"))
        }
        _ => match base_type::find_by_oid(type_oid).and_then(|base| base.modifier.as_ref()) {
            Some(rules) => (rules.show)(typmod),
            None => format!("({typmod})"),
        },
    }
}

/// Returns the SQL name of a type, with its schema unless the search path `schemas` finds it.
///
/// `typmod` is `None` where only the type is meant, as in a signature. `Some(-1)` asks for a name that implies no
/// modifier, which is `bpchar` and not `character`. The oid 0 gives `-`, and an unknown one `???`.
pub fn format_type(catalog: &dyn Catalog, schemas: &[String], type_oid: u32, typmod: Option<i32>) -> String {
    let Some(row) = catalog.type_of(type_oid) else { return if type_oid == 0 { "-" } else { "???" }.to_owned() };
    if row.is_array() && row.layout.storage != b'p' {
        return format_type(catalog, schemas, row.element, typmod) + "[]";
    }

    let modifier = modifier_text(type_oid, typmod.unwrap_or(-1));
    let standard_name = match type_oid {
        oid::BPCHAR | oid::BIT if typmod.is_some_and(|typmod| typmod < 0) => None,
        oid::BOOL => return "boolean".to_owned(),
        oid::INT2 => return "smallint".to_owned(),
        oid::INT4 => return "integer".to_owned(),
        oid::INT8 => return "bigint".to_owned(),
        oid::FLOAT4 => return "real".to_owned(),
        oid::FLOAT8 => return "double precision".to_owned(),
        oid::JSON => return "json".to_owned(),
        oid::BIT => Some(("bit", "")),
        oid::VARBIT => Some(("bit varying", "")),
        oid::BPCHAR => Some(("character", "")),
        oid::VARCHAR => Some(("character varying", "")),
        oid::NUMERIC => Some(("numeric", "")),
        oid::INTERVAL => Some(("interval", "")),
        oid::TIME => Some(("time", " without time zone")),
        oid::TIMETZ => Some(("time", " with time zone")),
        oid::TIMESTAMP => Some(("timestamp", " without time zone")),
        oid::TIMESTAMPTZ => Some(("timestamp", " with time zone")),
        _ => None,
    };
    if let Some((name, zone)) = standard_name {
        return format!("{name}{modifier}{zone}");
    }

    let mut path = catalog.search_path(schemas).into_iter();
    let is_visible =
        path.find_map(|at| catalog.type_named(at, &row.name)).is_some_and(|visible| visible.oid == type_oid);
    let schema = catalog.schema(row.namespace).filter(|_| !is_visible).map(|schema| match schema.name.as_str() {
        name if name.starts_with("pg_temp_") && schemas.contains(&schema.name) => "pg_temp.".to_owned(),
        name => quote_identifier(name) + ".",
    });
    format!("{}{}{modifier}", schema.unwrap_or_default(), quote_identifier(&row.name))
}

/// `pg_proc.oid` of `format_type`.
const FORMAT_TYPE: u32 = 1081;

/// Returns a type's name with its modifier, such as `numeric(50,2)` or `interval(3)`.
pub(crate) fn format_with_typmod(oid: u32, type_mod: i32, session: &dyn Session) -> String {
    let args = &[oid::OID, oid::INT4];
    let ret = oid::TEXT;
    let call = rupg_func::Call { session, args, ret, variadic: false, want: None };
    let arguments = [Value::Oid(oid), Value::Int4(type_mod)];
    let format_type = crate::functions::native::body(FORMAT_TYPE).kernel.filter(|_| oid < crate::oids::FIRST_USER);
    match format_type.map(|format_type| format_type(&call, &arguments)) {
        Some(Ok(Value::Text(name))) => name,
        _ => catalog::types::shown(oid),
    }
}
