//! The gate for a type's input, output and receive functions where no statement names them: for literals, casts through
//! text, parameters, COPY and the rows of results.
//!
//! The entry of the function that `pg_type` names holds here too, so a type is bounded without being listed again.
//! These functions take scalars. Their callers take arrays, rows and ranges apart.

use rupg_common::Result;
use rupg_func::{Call, Session};
use rupg_pgcatalog::builtin::{self, TypeRow};
use rupg_types::{Value, oid};

use crate::{
    catalog::builtin::OidCache,
    functions::native::{self, Body, Cost, Estimate},
    interrupt,
    text_buffer::append,
};

/// The bytes that the input or receive function of an extension's type may allocate for each byte that it reads. It
/// reserves by itself what exceeds that.
pub(crate) const EXTENSION_FACTOR: usize = 8;

/// A text of up to so many bytes is read without a check, if that takes linear time. So a caller that tries whether a
/// word is an integer or a boolean cannot take a cancel for a no.
const SHORT_TEXT_BYTES: usize = 64;

/// Returns the cost of a function of this type, and its kernel if that is our own.
fn body_of(row: &TypeRow, function: u32) -> Body {
    static BODIES: OidCache<Body> = OidCache::new();
    let search = || builtin::proc_by_oid(function).and_then(|row| native::listed(row.src)).unwrap_or_default();

    let body = BODIES.get(function, search).copied().unwrap_or_else(search);
    // The kernels of containers and pseudo-types call back here.
    if row.kind == b'b' && row.category != b'A' { body } else { Body { kernel: None, ..body } }
}

fn call_of<'a>(session: &'a dyn Session, args: &'a [u32], ret: u32) -> Call<'a> {
    Call { session, args, ret, variadic: false, want: None }
}

/// Parses the text form of a scalar, whose type is no domain. Fails like its input function, and like [`Cost::admit`].
pub(crate) fn input(type_oid: u32, text: &str, type_mod: i32, session: &dyn Session) -> Result<Value> {
    let Some(row) = builtin::type_by_oid(type_oid) else { return rupg_func::input(type_oid, text, type_mod, session) };
    match body_of(row, row.input) {
        Body { kernel: None, cost: Cost::Linear(_), .. } if text.len() <= SHORT_TEXT_BYTES => {}
        Body { kernel: None, cost: Cost::Linear(factor), .. } => interrupt::allocate(text.len() * usize::from(factor))?,
        body => {
            interrupt::allocate(text.len())?;
            let call = call_of(session, &[oid::CSTRING, oid::OID, oid::INT4], type_oid);
            let arguments = [Value::text(text), Value::Oid(type_oid), Value::Int4(type_mod)];
            body.cost.admit(&call, &arguments)?;
            if let Some(kernel) = body.kernel {
                return kernel(&call, &arguments);
            }
        }
    }
    rupg_func::input(type_oid, text, type_mod, session)
}

/// Appends the text form of a scalar. Fails like [`Cost::admit`], and with 54000 beyond 1 GB.
pub(crate) fn output(type_oid: u32, value: &Value, session: &dyn Session, out: &mut Vec<u8>) -> Result<()> {
    let types = [rupg_func::base_type(type_oid)];
    let call = call_of(session, &types, oid::CSTRING);
    let arguments = std::slice::from_ref(value);
    let body = builtin::type_by_oid(types[0]).map(|row| body_of(row, row.output)).unwrap_or_default();
    body.cost.admit(&call, arguments)?;

    if let Some(kernel) = body.kernel {
        return append(out, kernel(&call, arguments)?.as_str().unwrap_or_default().as_bytes());
    }
    if out.is_empty() {
        return rupg_func::output(type_oid, value, session, out);
    }

    // What is there may be too large to grow without a check.
    let mut text = Vec::new();
    rupg_func::output(type_oid, value, session, &mut text)?;
    append(out, &text)
}

/// Returns what it costs to decode the binary form of a scalar.
pub(crate) fn receive_cost(row: &TypeRow, bytes: &[u8], type_mod: i32, session: &dyn Session) -> Estimate {
    let factor = match body_of(row, row.receive).cost {
        Cost::Estimated(estimate) => {
            let call = call_of(session, &[oid::INTERNAL, oid::OID, oid::INT4], row.oid);
            return estimate(&call, &[Value::Bytea(bytes.to_vec()), Value::Oid(row.oid), Value::Int4(type_mod)]);
        }
        Cost::Linear(factor) if row.kind != b'd' => factor.into(),
        Cost::Constant => 0,
        _ => EXTENSION_FACTOR,
    };
    Estimate::of_bytes((bytes.len() * factor) as f64)
}
