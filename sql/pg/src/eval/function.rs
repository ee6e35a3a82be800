//! A function that is looked up once for the types of a call, like PostgreSQL's `FmgrInfo`.

use std::{
    borrow::Cow,
    sync::{LazyLock, OnceLock},
};

use rupg_analyze::{Expr, Func, Query};
use rupg_catalog::FIRST_NORMAL_OID;
use rupg_common::{Error, Result};
use rupg_func::{Call, Kernel, Session, SetKernel};
use rupg_pgcatalog::builtin::{self, ProcRow};
use rupg_types::{Record, Value};

use super::{
    LARGE_VALUE_BYTES, RowEnvironment, Scalar, container,
    fast_path::{self, FastPath},
};
use crate::{
    Runtime,
    compat::{
        any_array,
        version::{errors, lsn_output},
    },
    functions::{collations, overrides},
    parse::parsed::not_yet,
    runtime::ValueStream,
    tree,
};

/// The implementation of a function.
enum Implementation {
    Kernel(Kernel),
    /// A built-in comparison of rows or arrays that may contain `jsonb`. The rupg library cannot compare nested `jsonb`
    /// values, so [`container::replace_with_sort_keys`] first replaces them with sort keys.
    Comparison(Kernel),
    SetKernel(SetKernel),
    /// The oid of a function that needs the session: a user-defined function, some of an extension's, or one of
    /// FlareDB's [`overrides`] of built-in functions.
    Routine(u32),
    /// A built-in function whose body is an SQL expression.
    Expression(Scalar),
    /// A built-in function whose body is a query over the rupg library's own catalog, such as `ts_debug`.
    Query(Box<Query>),
    Missing,
}

/// A function with the types of its arguments and of its result.
pub(crate) struct Function {
    pub row: &'static ProcRow,
    pub result: u32,
    pub fast_path: Option<FastPath>,
    argument_types: Vec<u32>,
    is_variadic: bool,
    /// True if the function may print an argument that the rupg library would format wrongly; see
    /// [`lsn_output::may_print_lsn`].
    prints_arguments: bool,
    /// True if the last argument names a collation that makes no difference for ASCII texts.
    ignores_cases_for_ascii: bool,
    body: Implementation,
    /// A template row with the types and names of the function's OUT parameters, if it has several.
    result_row: Option<Record>,
}

/// The function's row of `pg_proc`.
pub(crate) fn catalog_row(function: u32, runtime: &Runtime<'_>) -> Result<&'static ProcRow> {
    runtime.activate();
    builtin::proc_by_oid(overrides::original_oid(function))
        .or_else(|| builtin::proc_by_oid(function))
        .ok_or_else(|| Error::internal(format!("cache lookup failed for function {function}")))
}

/// The native code of a function.
#[derive(Clone, Copy)]
struct NativeCode {
    kernel: Option<Kernel>,
    fast_path: Option<FastPath>,
    is_replaced: bool,
}

impl NativeCode {
    /// Finds a function's native code. The search compares thousands of names, so the result is cached for built-ins.
    fn lookup(row: &ProcRow) -> Self {
        static BUILT_IN: LazyLock<Vec<OnceLock<NativeCode>>> =
            LazyLock::new(|| builtin::procs().iter().map(|_| OnceLock::new()).collect());
        let find = |fast_path| NativeCode {
            kernel: if row.oid == super::jsonb::TO_JSONB {
                Some(super::jsonb::to_jsonb)
            } else {
                container::ordering_kernel(row.oid).or_else(|| crate::compat::kernels::for_function(row.oid))
            },
            fast_path,
            is_replaced: overrides::is_replaced(row.oid),
        };
        match builtin::proc_row(row.oid).and_then(|at| BUILT_IN.get(at)) {
            Some(slot) => *slot.get_or_init(|| find(fast_path::for_builtin(row))),
            None => find(None),
        }
    }
}

impl Function {
    pub fn new(function: u32, types: Vec<u32>, result: u32, runtime: &Runtime<'_>) -> Result<Self> {
        let row = catalog_row(function, runtime)?;
        let code = NativeCode::lookup(row);
        let body = if code.is_replaced {
            Implementation::Routine(row.oid + crate::oids::OWN_FUNCTIONS)
        } else if let Some(kernel) = code.kernel.filter(|_| !row.retset) {
            if container::needs_sort_keys(row, &types) {
                Implementation::Comparison(kernel)
            } else {
                Implementation::Kernel(kernel)
            }
        } else if let Some(kernel) = rupg_func::set_kernel(function) {
            Implementation::SetKernel(kernel)
        } else if let Some(kernel) = crate::extensions::immutable_kernel(function) {
            Implementation::Kernel(kernel)
        } else if function >= FIRST_NORMAL_OID {
            Implementation::Routine(function)
        } else {
            sql_body(function, &types, runtime)?
        };
        let of_collation = || Some(FastPath::Binary(collations::runtime::fast_path(function, *types.first()?)?));
        Ok(Function {
            row,
            result,
            fast_path: code.fast_path.or_else(of_collation),
            prints_arguments: lsn_output::may_print_lsn(row, &types),
            argument_types: types,
            is_variadic: false,
            ignores_cases_for_ascii: false,
            body,
            result_row: None,
        })
    }

    /// Looks up the function of a call. Also returns its arguments in declared order, with defaults filled in.
    pub fn of_call<'a>(call: &'a Func, result: u32, runtime: &Runtime<'_>) -> Result<(Self, Cow<'a, [Expr]>)> {
        let row = catalog_row(call.oid, runtime)?;
        let arguments = rupg_analyze::expand_arguments(call)?;
        let mut function =
            Function::new(call.oid, arguments.iter().map(|argument| argument.ty).collect(), result, runtime)?;
        function.is_variadic = call.variadic;
        function.ignores_cases_for_ascii = function.fast_path.is_some() && collations::is_ascii_neutral(call);
        // For a call with the keyword VARIADIC, use the rupg library's implementation. FlareDB's replacements are not
        // told about the keyword, so they would misread the array argument.
        if call.variadic
            && !overrides::is_override(call.oid)
            && let Some(kernel) = NativeCode::lookup(row).kernel
        {
            function.body = Implementation::Kernel(kernel);
        }
        if matches!(function.body, Implementation::SetKernel(_) | Implementation::Query(_)) {
            function.result_row = rupg_analyze::out_columns(call)?.map(|columns| Record {
                types: columns.iter().map(|column| column.ty).collect(),
                names: Some(columns.into_iter().map(|column| column.name).collect()),
                values: Vec::new(),
            });
        }
        Ok((function, arguments))
    }

    /// Fails with 0A000 for a built-in function that FlareDB does not implement.
    pub fn check_exists(&self) -> Result<()> {
        match self.body {
            Implementation::Missing => Err(not_yet(&format!("function {}", signature(self.row)))),
            _ => Ok(()),
        }
    }

    pub fn may_change_settings(&self) -> bool {
        matches!(self.body, Implementation::Routine(_)) && self.row.volatile == b'v'
    }

    #[inline]
    pub fn call_unary(&self, argument: &Value, runtime: &Runtime<'_>) -> Result<Value> {
        if let Some(FastPath::Unary(compute)) = self.fast_path
            && let Some(value) = compute(argument, self.result)
        {
            return Ok(value);
        }
        self.call(std::slice::from_ref(argument), runtime)
    }

    #[inline]
    pub fn call_binary(&self, left: &Value, right: &Value, runtime: &Runtime<'_>) -> Result<Value> {
        if let Some(FastPath::Binary(compute)) = self.fast_path
            && let Some(value) = compute(left, right, self.result)
        {
            return Ok(value);
        }
        self.call(&[left.clone(), right.clone()], runtime)
    }

    /// Calls a boolean operator. `None` is NULL.
    #[inline]
    pub fn test(&self, left: &Value, right: &Value, runtime: &Runtime<'_>) -> Result<Option<bool>> {
        if let Some(FastPath::Comparison(accepts)) = self.fast_path
            && let Some(order) = fast_path::compare(left, right)
        {
            return Ok(Some(accepts[(order as i8 + 1) as usize]));
        }
        Ok(self.call_binary(left, right, runtime)?.as_bool())
    }

    /// Calls a function that returns a single value.
    pub fn call(&self, arguments: &[Value], runtime: &Runtime<'_>) -> Result<Value> {
        match &self.body {
            _ if self.skips(arguments) => Ok(Value::Null),
            _ if self.ignores_cases_for_ascii
                && let Some(value) = self.call_with_ascii(arguments) =>
            {
                Ok(value)
            }
            _ if self.prints_arguments
                && let Some(value) = self.call_with_printable(arguments, runtime) =>
            {
                value
            }
            Implementation::Kernel(kernel) => {
                let value = kernel(&self.call_info(runtime), arguments).map_err(errors::reword)?;
                check_memory_for_copies(&value, runtime).map(|()| value)
            }
            Implementation::Comparison(kernel) => {
                let (call, mut arguments) = (self.call_info(runtime), arguments.to_vec());
                for (argument_type, argument) in self.argument_types.iter().zip(&mut arguments) {
                    container::replace_with_sort_keys(*argument_type, argument)?;
                }
                kernel(&call, &arguments)
            }
            Implementation::Expression(body) => body.eval(&mut RowEnvironment::new(&[], arguments, runtime)),
            _ => Ok(self.call_set(arguments, runtime)?.into_iter().next().unwrap_or(Value::Null)),
        }
    }

    /// Takes the fast path of a call whose last argument is a collation, if the other ones are ASCII texts.
    fn call_with_ascii(&self, arguments: &[Value]) -> Option<Value> {
        let is_ascii = |value: &Value| value.as_str().is_some_and(str::is_ascii);
        match (self.fast_path?, arguments) {
            (FastPath::Unary(compute), [text, _]) if is_ascii(text) => compute(text, self.result),
            (FastPath::Binary(compute), [text, pattern, _]) if is_ascii(text) && is_ascii(pattern) => {
                compute(text, pattern, self.result)
            }
            _ => None,
        }
    }

    /// Calls the function with the `pg_lsn` values and object names in its arguments converted to text. Returns `None`
    /// without calling if there are none.
    fn call_with_printable(&self, arguments: &[Value], runtime: &Runtime<'_>) -> Option<Result<Value>> {
        runtime.activate();
        let arguments = &*any_array::json_arguments(self.result, &self.argument_types, arguments);
        let with_names = crate::extensions::object_names::printable_arguments(&self.argument_types, arguments, runtime);
        let with_both =
            lsn_output::printable_arguments(&self.argument_types, with_names.as_deref().unwrap_or(arguments));
        let (types, arguments) =
            with_both.or_else(|| with_names.map(|arguments| (self.argument_types.clone(), arguments)))?;
        Some(NativeCode::lookup(self.row).kernel?(&Call { args: &types, ..self.call_info(runtime) }, &arguments))
    }

    /// Calls a set-returning function, and returns one value per row. A row with several columns is returned as a
    /// record.
    pub fn call_set(&self, arguments: &[Value], runtime: &Runtime<'_>) -> Result<Vec<Value>> {
        let rows = match &self.body {
            _ if self.skips(arguments) => return Ok(Vec::new()),
            Implementation::Kernel(_) | Implementation::Comparison(_) | Implementation::Expression(_) => {
                return Ok(vec![self.call(arguments, runtime)?]);
            }
            Implementation::Routine(function) => {
                runtime.activate();
                let values = Session::call_function(runtime, *function, &self.argument_types, self.result, arguments);
                return values.map_err(errors::reword);
            }
            Implementation::SetKernel(kernel) => kernel(&self.call_info(runtime), arguments),
            Implementation::Query(query) => {
                rupg_exec::prepare(Query::clone(query), runtime)?.run_unchecked(arguments, runtime)
            }
            Implementation::Missing => self.check_exists().map(|()| Vec::new()),
        };
        let value = |mut values: Vec<Value>| match &self.result_row {
            Some(shape) => Value::Record(Box::new(Record { values, ..shape.clone() })),
            None => values.pop().unwrap_or(Value::Null),
        };
        Ok(rows.map_err(errors::reword)?.into_iter().map(value).collect())
    }

    /// Starts a user-defined set-returning function, and returns a stream that computes its values on demand. Returns
    /// `None` if the function cannot be streamed; it has then not been called.
    pub fn stream(
        &self,
        arguments: &[Value],
        is_in_from: bool,
        runtime: &Runtime<'_>,
    ) -> Result<Option<Box<dyn ValueStream>>> {
        match (&self.body, runtime.functions) {
            (Implementation::Routine(function), Some(functions)) if !self.skips(arguments) => {
                runtime.activate();
                functions
                    .stream(runtime, *function, (&self.argument_types, self.result), arguments, is_in_from)
                    .map_err(errors::reword)
            }
            _ => Ok(None),
        }
    }

    /// Returns true if the call can be skipped, because the function is strict and an argument is NULL.
    pub fn skips(&self, arguments: &[Value]) -> bool {
        // Never skip an unimplemented function, even for NULL arguments. FlareDB's list of unimplemented functions is
        // generated by calling every function with NULLs and seeing which calls fail.
        self.row.strict
            && arguments.iter().any(|argument| matches!(argument, Value::Null))
            && !matches!(self.body, Implementation::Missing)
    }

    fn call_info<'a>(&'a self, session: &'a Runtime<'_>) -> Call<'a> {
        session.activate();
        Call { session, args: &self.argument_types, ret: self.result, variadic: self.is_variadic, want: None }
    }
}

/// If a function's result `value` is large, checks that there is memory for a few copies of it, and fails with 53200
/// otherwise. This stops a loop that keeps doubling a value before it exhausts memory.
#[inline]
fn check_memory_for_copies(value: &Value, runtime: &Runtime<'_>) -> Result<()> {
    /// How many times a value's size to allow for. For example, `x || x` copies `x` twice and builds a result of twice
    /// its size.
    const COPIES: usize = 4;
    let bytes = match value {
        Value::Text(_) | Value::Bytea(_) | Value::Array(_) => super::value_bytes(value),
        _ => 0,
    };
    if bytes < LARGE_VALUE_BYTES { Ok(()) } else { runtime.host().reserve(bytes * COPIES) }
}

/// Returns the implementation of a built-in function that is defined in SQL rather than in native code.
fn sql_body(function: u32, types: &[u32], runtime: &Runtime<'_>) -> Result<Implementation> {
    Ok(match rupg_func::function_body(function, types, runtime)? {
        Some(rupg_analyze::Body::Value(expr)) if tree::has_subquery(&expr) => {
            Implementation::Query(Box::new(Query { targets: vec![tree::target(expr)], ..Query::default() }))
        }
        Some(rupg_analyze::Body::Value(expr)) => Implementation::Expression(Scalar::new(expr)),
        Some(rupg_analyze::Body::Query(mut query)) => {
            if function == overrides::TS_DEBUG {
                overrides::replace_in_query(&mut query);
            }
            Implementation::Query(query)
        }
        Some(rupg_analyze::Body::Statements(_)) | None => Implementation::Missing,
    })
}

/// Returns a function's signature as error messages show it, such as `lower(text)`.
pub(crate) fn signature(row: &ProcRow) -> String {
    format!(
        "{}({})",
        row.name,
        Vec::from_iter(row.argtypes.iter().map(|type_oid| rupg_types::format_type(*type_oid))).join(", ")
    )
}
