//! The native bodies of functions, and what a call of each may cost.
//!
//! No call may overflow the stack, take memory that the node lacks, or outrun a cancel. A borrowed kernel checks none of
//! these, and Rust can neither stop it from outside nor let its allocations fail. So it runs only where its [`Cost`]
//! follows from its arguments, and [`Cost::admit`] checks that cost first. A function whose cost does not follow from
//! them, or is too high for what users bring, has a body of our own, which calls [`interrupt`](crate::interrupt).
//!
//! ```text
//!   a call ──► Cost::admit ──► our own kernel, if an entry has one; else rupg's
//!                   └── 53200 without the memory, 54000 if it would run too long, 57014 after a cancel
//! ```
//!
//! The lists are closed by default. A function without an [`Entry`] has [`Cost::Unknown`], and takes only small
//! arguments. A test demands an entry for each function that exists, so users never meet that refusal.
//! An entry names functions by their symbol, which is `pg_proc.prosrc`. So it also covers a user's function in the
//! language `internal`, and the functions of extensions.
//!
//! Clippy lets no other module look up a kernel of rupg.

pub(crate) mod arrays;
mod cost;
pub(crate) mod extensions;
pub(crate) mod geometric;
pub(crate) mod json;
pub(crate) mod numbers;
pub(crate) mod patterns;
pub(crate) mod spatial;
pub(crate) mod strings;
pub(crate) mod system;
pub(crate) mod text_search;
pub(crate) mod xml;

use std::sync::LazyLock;

use rupg_common::{Error, Result};
use rupg_func::{Call, Kernel, SetKernel};
use rupg_pgcatalog::builtin;
use rupg_types::Value;

pub(crate) use self::cost::{Cost, Estimate};
use crate::{
    catalog::{self, builtin::OidCache},
    hash::FastMap,
    oids,
};

const AREAS: [&[Entry]; 11] = [
    arrays::ENTRIES,
    extensions::ENTRIES,
    geometric::ENTRIES,
    json::ENTRIES,
    numbers::ENTRIES,
    patterns::ENTRIES,
    spatial::ENTRIES,
    strings::ENTRIES,
    system::ENTRIES,
    text_search::ENTRIES,
    xml::ENTRIES,
];

/// What is known of some functions: their cost, and their body if it is our own.
#[derive(Clone, Copy)]
pub(crate) struct Entry {
    /// Separated by white space. A function without a symbol, such as one in the language SQL, is listed by its name.
    symbols: &'static str,
    body: Body,
}

impl Entry {
    /// States the cost of functions whose body is elsewhere: in rupg, an extension or `functions::overrides`.
    pub(crate) const fn cost(cost: Cost, symbols: &'static str) -> Entry {
        Entry { symbols, body: Body { kernel: None, set_kernel: None, cost } }
    }

    /// Replaces rupg's kernel of built-in functions by one that checks for interrupts and memory itself.
    pub(crate) const fn own(symbols: &'static str, kernel: Kernel) -> Entry {
        Entry { symbols, body: Body { kernel: Some(kernel), set_kernel: None, cost: Cost::Checked } }
    }

    /// Like [`Entry::own`], for set-returning functions.
    pub(crate) const fn own_set(symbols: &'static str, kernel: SetKernel) -> Entry {
        Entry { symbols, body: Body { kernel: None, set_kernel: Some(kernel), cost: Cost::Checked } }
    }

    /// Has `cost` checked before a body of our own runs.
    pub(crate) const fn costing(self, cost: Cost) -> Entry {
        Entry { body: Body { cost, ..self.body }, ..self }
    }
}

/// The native code of a function. The caller must have `cost` admit the arguments first.
#[derive(Clone, Copy, Default)]
pub(crate) struct Body {
    pub kernel: Option<Kernel>,
    pub set_kernel: Option<SetKernel>,
    pub cost: Cost,
}

fn listed(symbol: &str) -> Option<Body> {
    static BODIES: LazyLock<FastMap<&str, Body>> = LazyLock::new(|| {
        let entries = AREAS.into_iter().flatten();
        entries.flat_map(|entry| entry.symbols.split_whitespace().map(|symbol| (symbol, entry.body))).collect()
    });
    BODIES.get(symbol).copied()
}

/// Returns the cost of a function with native code: a built-in one, or one of an extension.
pub(crate) fn cost_of(function: &catalog::Function) -> Cost {
    listed(symbol_of(function)).map_or_else(|| Cost::of_signature(function), |body| body.cost)
}

/// Returns the word by which an [`Entry`] names the function.
fn symbol_of(function: &catalog::Function) -> &str {
    if function.language == oids::SQL || function.source.is_empty() { &function.name } else { &function.source }
}

/// Returns the body of the built-in function with this oid. It has no kernel if the function has no native code.
pub(crate) fn body(function: u32) -> Body {
    static BODIES: OidCache<Body> = OidCache::new();
    let search = || {
        let Some(row) = builtin::proc_by_oid(function) else { return Body::default() };
        match listed(if row.lang == oids::SQL { row.name } else { row.src }) {
            Some(own) if own.kernel.is_some() || own.set_kernel.is_some() => own,
            Some(listed) => borrowed(function).costing(listed.cost),
            None => borrowed(function).costing(catalog::function(function).map_or(Cost::Unknown, |row| cost_of(&row))),
        }
    };
    BODIES.get(function, search).copied().unwrap_or_else(search)
}

/// Returns rupg's body of a built-in function, for a body of our own that leaves some arguments to it.
#[expect(clippy::disallowed_methods)]
fn borrowed(function: u32) -> Body {
    static BODIES: OidCache<Body> = OidCache::new();
    let search = || Body {
        kernel: rupg_func::kernel(function),
        set_kernel: rupg_func::set_kernel(function),
        cost: Cost::Unknown,
    };
    BODIES.get(function, search).copied().unwrap_or_else(search)
}

impl Body {
    /// Admits the arguments, and computes the function's value.
    pub(crate) fn call(self, call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
        let kernel = self.kernel.ok_or_else(no_body_error)?;
        self.cost.admit(call, arguments)?;
        kernel(call, arguments)
    }

    /// Like [`Body::call`], for the rows of a set-returning function.
    pub(crate) fn call_set(self, call: &Call<'_>, arguments: &[Value]) -> Result<Vec<Vec<Value>>> {
        let kernel = self.set_kernel.ok_or_else(no_body_error)?;
        self.cost.admit(call, arguments)?;
        kernel(call, arguments)
    }

    /// Returns the body with the cost that the caller knows for the arguments that it passes.
    fn costing(self, cost: Cost) -> Body {
        Body { cost, ..self }
    }
}

fn no_body_error() -> Error {
    Error::internal("a function has no native code")
}

#[cfg(test)]
mod tests;
