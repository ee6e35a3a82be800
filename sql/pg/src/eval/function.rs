//! A function that is looked up once for the types of a call, like PostgreSQL's `FmgrInfo`.

use std::sync::{Arc, LazyLock, OnceLock};

use rupg_common::{Error, Result};
use rupg_func::{Call, Kernel, Session, SetKernel};
use rupg_pgcatalog::builtin;
use rupg_types::{Record, Value};

use super::{
    Operand, RowEnvironment, Scalar, container,
    fast_path::{self, FastPath},
};
use crate::{
    Runtime,
    catalog::{self, Volatility},
    functions::{
        collations,
        native::{self, Cost},
        overrides,
    },
    kernel,
    oids::{self, FIRST_USER},
    parse::parsed::not_yet,
    runtime::ValueStream,
    tree::{self, Func},
    values::any_array,
};

/// The implementation of a function.
enum Implementation {
    Kernel(Kernel),
    /// A built-in comparison of rows or arrays that may contain `jsonb`. The rupg library cannot compare nested `jsonb`
    /// values, so [`container::replace_with_sort_keys`] first replaces them with sort keys.
    Comparison(Kernel),
    /// A built-in function that finds an object by its name, such as `to_regclass`.
    NameLookup(Kernel),
    SetKernel(SetKernel),
    /// The oid of a function that needs the session: a user-defined function, some of an extension's, or one of
    /// FlareDB's [`overrides`] of built-in functions.
    Routine(u32),
    /// The oid of a user-defined function on which the current user needs no EXECUTE.
    GrantedRoutine(u32),
    /// A built-in function whose body is an SQL expression.
    Expression(Scalar),
    Missing,
}

/// A function with the types of its arguments and of its result.
pub(crate) struct Function {
    pub row: Arc<catalog::Function>,
    pub result: u32,
    pub fast_path: Option<FastPath>,
    argument_types: Vec<u32>,
    /// The user-defined types among those of the arguments and the result.
    user_types: Vec<u32>,
    is_variadic: bool,
    /// True if the function may print an argument that the rupg library would format wrongly; see
    /// [`kernel::may_print`].
    prints_arguments: bool,
    /// True if the last argument names a collation that makes no difference for ASCII texts.
    ignores_cases_for_ascii: bool,
    body: Implementation,
    /// What a call of native code may cost.
    cost: Cost,
    /// A template row with the types and names of the function's OUT parameters, if it has several.
    result_row: Option<Record>,
}

/// The function's row of `pg_proc`.
pub(crate) fn catalog_row(function: u32, runtime: &Runtime<'_>) -> Result<Arc<catalog::Function>> {
    runtime.activate();
    overrides::function_row(function)
        .ok_or_else(|| Error::internal(format!("cache lookup failed for function {function}")))
}

/// The native code of a function.
#[derive(Clone, Copy, Default)]
struct NativeCode {
    kernel: Option<Kernel>,
    set_kernel: Option<SetKernel>,
    fast_path: Option<FastPath>,
    is_replaced: bool,
    cost: Cost,
}

impl NativeCode {
    /// Finds a function's native code. A user's function in the language `internal` has that of the built-in function
    /// that it names. The search compares thousands of names, so the result is cached.
    fn lookup(function: &catalog::Function) -> Self {
        static BUILT_IN: LazyLock<Vec<OnceLock<NativeCode>>> =
            LazyLock::new(|| builtin::procs().iter().map(|_| OnceLock::new()).collect());

        let is_alias = oids::is_user_defined(function.oid) && function.language == oids::INTERNAL;
        let at = if is_alias {
            builtin::procs().iter().position(|row| row.lang == oids::INTERNAL && row.src == function.source)
        } else {
            builtin::proc_row(function.oid)
        };
        let Some((row, slot)) = at.and_then(|at| builtin::procs().get(at).zip(BUILT_IN.get(at))) else {
            return NativeCode::default();
        };

        let code = *slot.get_or_init(|| NativeCode {
            kernel: match row.oid {
                fast_path::jsonb::TO_JSONB => Some(fast_path::jsonb::to_jsonb),
                _ => container::ordering_kernel(row.oid)
                    .or_else(|| crate::functions::compat::kernels::for_function(row.oid)),
            },
            set_kernel: native::body(row.oid).set_kernel,
            fast_path: fast_path::for_builtin(row),
            is_replaced: overrides::is_replaced(row.oid),
            cost: native::body(row.oid).cost,
        });
        if is_alias { NativeCode { fast_path: None, is_replaced: false, ..code } } else { code }
    }
}

impl Function {
    pub fn new(function: u32, types: Vec<u32>, result: u32, runtime: &Runtime<'_>) -> Result<Self> {
        let row = catalog_row(function, runtime)?;
        let code = NativeCode::lookup(&row);
        let body = if code.is_replaced {
            Implementation::Routine(row.oid + oids::OWN_FUNCTIONS)
        } else if let Some(kernel) = code.kernel.filter(|_| !row.returns_set) {
            if container::needs_sort_keys(&row.source, &types) {
                Implementation::Comparison(kernel)
            } else if kernel::names::kind_of(row.result).is_some() && row.input_types == [rupg_types::oid::TEXT] {
                Implementation::NameLookup(kernel)
            } else {
                Implementation::Kernel(kernel)
            }
        } else if let Some(kernel) = code.set_kernel {
            Implementation::SetKernel(kernel)
        } else if let Some(kernel) = crate::extensions::immutable_kernel(function) {
            Implementation::Kernel(kernel)
        } else if function >= FIRST_USER {
            Implementation::Routine(function)
        } else {
            sql_body(&row, &types, runtime)?
        };

        let cost = match &body {
            _ if row.language == oids::C || overrides::is_override(row.oid) => native::cost_of(&row),
            Implementation::Routine(_) if !code.is_replaced => Cost::Checked,
            Implementation::Expression(_) | Implementation::Missing => Cost::Checked,
            _ => code.cost,
        };

        let of_collation = || Some(FastPath::Binary(collations::runtime::fast_path(function, *types.first()?)?));
        Ok(Function {
            result,
            fast_path: code.fast_path.or_else(of_collation),
            prints_arguments: kernel::may_print(row.oid, result, &types),
            user_types: types.iter().copied().chain([result]).filter(|ty| *ty >= FIRST_USER).collect(),
            row,
            argument_types: types,
            is_variadic: false,
            ignores_cases_for_ascii: false,
            body,
            cost,
            result_row: None,
        })
    }

    /// Looks up the function of a call.
    pub fn of_call(call: &Func, result: u32, runtime: &Runtime<'_>) -> Result<Self> {
        let types = call.args.iter().map(|argument| argument.ty).collect();
        let mut function = Function::new(call.oid, types, result, runtime)?;
        function.is_variadic = call.variadic;
        function.ignores_cases_for_ascii = function.fast_path.is_some() && collations::is_ascii_neutral(call);

        // For a call with the keyword VARIADIC, use the rupg library's implementation. FlareDB's replacements are not
        // told about the keyword, so they would misread the array argument.
        if call.variadic
            && !overrides::is_override(call.oid)
            && let Some(kernel) = NativeCode::lookup(&function.row).kernel
        {
            function.body = Implementation::Kernel(kernel);
        }

        if matches!(function.body, Implementation::SetKernel(_)) && function.row.outputs().count() > 1 {
            // A polymorphic output of a built-in function is an element of its first argument.
            let element = call.args.first().map_or(0, |first| tree::element_type(first.ty));
            let actual = |ty: u32| if ty == rupg_types::oid::ANYELEMENT { element } else { ty };
            function.result_row = Some(Record {
                types: function.row.outputs().map(|output| actual(output.ty)).collect(),
                names: Some(function.row.outputs().map(|output| output.name.clone()).collect()),
                values: Vec::new(),
            });
        }
        Ok(function)
    }

    /// Lets any user call the function. For the support functions of an aggregate, whose owner needs EXECUTE instead.
    pub fn granted(mut self) -> Self {
        if let Implementation::Routine(function) = self.body
            && !overrides::is_override(function)
        {
            self.body = Implementation::GrantedRoutine(function);
        }
        self
    }

    /// Fails with 0A000 for a built-in function that FlareDB does not implement.
    pub fn check_exists(&self) -> Result<()> {
        match self.body {
            Implementation::Missing => Err(not_yet(&format!("function {}", signature(&self.row)))),
            _ => Ok(()),
        }
    }

    pub fn may_change_settings(&self) -> bool {
        matches!(self.body, Implementation::Routine(_)) && self.row.volatility == Volatility::Volatile
    }

    /// Returns whether the function is one in PL/pgSQL with an argument that may be too large to copy for each call.
    pub fn borrows_arguments(&self) -> bool {
        let may_be_large = |ty: &u32| catalog::type_of(*ty).is_some_and(|row| row.layout.length < 0);
        // A function that returns `record` may have a column definition list among its arguments.
        matches!(self.body, Implementation::Routine(function) if !overrides::is_override(function))
            && self.row.language == oids::PLPGSQL
            && self.result != rupg_types::oid::RECORD
            && self.argument_types.iter().any(may_be_large)
    }

    /// Calls a function that [`Function::borrows_arguments`].
    pub fn call_with_operands(&self, arguments: &[Operand<'_>], runtime: &Runtime<'_>) -> Result<Value> {
        if self.row.is_strict && arguments.iter().any(|argument| argument.value.is_null()) {
            return Ok(Value::Null);
        }
        self.activate(runtime);
        runtime.user_functions()?.value(runtime, self.row.oid, (&self.argument_types, self.result), arguments)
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
        self.call(&[super::copy_of(left)?, super::copy_of(right)?], runtime)
    }

    /// Calls a boolean operator. `None` is NULL.
    #[inline]
    pub fn test(&self, left: &Value, right: &Value, runtime: &Runtime<'_>) -> Result<Option<bool>> {
        if let Some(FastPath::Comparison(accepts)) = self.fast_path
            && let Some(order) = fast_path::compare(left, right)
        {
            fast_path::count_comparison(left)?;
            return Ok(Some(accepts[(order as i8 + 1) as usize]));
        }
        Ok(self.call_binary(left, right, runtime)?.as_bool())
    }

    /// Calls a function that returns a single value.
    pub fn call(&self, arguments: &[Value], runtime: &Runtime<'_>) -> Result<Value> {
        if self.skips(arguments) {
            return Ok(Value::Null);
        }
        self.admit(arguments, runtime)?;

        match &self.body {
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
            Implementation::Kernel(kernel) => kernel(&self.call_info(runtime), arguments),
            Implementation::Comparison(kernel) => {
                let call = self.call_info(runtime);
                let mut arguments = arguments.to_vec();
                for (argument_type, argument) in self.argument_types.iter().zip(&mut arguments) {
                    container::replace_with_sort_keys(*argument_type, argument)?;
                }
                kernel(&call, &arguments)
            }
            Implementation::NameLookup(kernel) => {
                let value = kernel(&self.call_info(runtime), arguments)?;
                if let [Value::Text(name)] = arguments {
                    runtime.check_named_schema(self.result, name, &value)?;
                }
                Ok(value)
            }
            Implementation::Expression(body) => body.eval(&mut RowEnvironment::new(&[], arguments, runtime)),
            _ => Ok(self.run_set(arguments, runtime)?.into_iter().next().unwrap_or(Value::Null)),
        }
    }

    /// Fails like [`Cost::admit`].
    #[inline]
    fn admit(&self, arguments: &[Value], runtime: &Runtime<'_>) -> Result<()> {
        match self.cost {
            Cost::Constant | Cost::Checked => Ok(()),
            cost => cost.admit(&self.call_info(runtime), arguments),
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
        let (types, arguments) = kernel::printable_arguments(&self.argument_types, arguments, runtime)?;
        Some(NativeCode::lookup(&self.row).kernel?(&Call { args: &types, ..self.call_info(runtime) }, &arguments))
    }

    /// Calls a set-returning function, and returns one value per row. A row with several columns is returned as a
    /// record.
    pub fn call_set(&self, arguments: &[Value], runtime: &Runtime<'_>) -> Result<Vec<Value>> {
        if self.skips(arguments) {
            return Ok(Vec::new());
        }
        self.admit(arguments, runtime)?;
        self.run_set(arguments, runtime)
    }

    fn run_set(&self, arguments: &[Value], runtime: &Runtime<'_>) -> Result<Vec<Value>> {
        let rows = match &self.body {
            Implementation::Kernel(_)
            | Implementation::Comparison(_)
            | Implementation::NameLookup(_)
            | Implementation::Expression(_) => {
                return Ok(vec![self.call(arguments, runtime)?]);
            }
            Implementation::Routine(function) => {
                self.activate(runtime);
                return Session::call_function(runtime, *function, &self.argument_types, self.result, arguments);
            }
            Implementation::GrantedRoutine(function) => {
                self.activate(runtime);
                let types = (&self.argument_types[..], self.result);
                return runtime.user_functions()?.values(runtime, *function, types, arguments, true);
            }
            Implementation::SetKernel(kernel) => kernel(&self.call_info(runtime), arguments),
            Implementation::Missing => self.check_exists().map(|()| Vec::new()),
        };

        let value = |mut values: Vec<Value>| match &self.result_row {
            Some(shape) => Value::Record(Box::new(Record { values, ..shape.clone() })),
            None => values.pop().unwrap_or(Value::Null),
        };
        Ok(rows?.into_iter().map(value).collect())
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
                functions.stream(runtime, *function, (&self.argument_types, self.result), arguments, is_in_from)
            }
            _ => Ok(None),
        }
    }

    /// Returns true if the call can be skipped, because the function is strict and an argument is NULL.
    pub fn skips(&self, arguments: &[Value]) -> bool {
        // Never skip an unimplemented function, even for NULL arguments. FlareDB's list of unimplemented functions is
        // generated by calling every function with NULLs and seeing which calls fail.
        self.row.is_strict
            && arguments.iter().any(|argument| matches!(argument, Value::Null))
            && !matches!(self.body, Implementation::Missing)
    }

    /// Registers the types that the function's implementation may look up.
    #[inline]
    fn activate(&self, runtime: &Runtime<'_>) {
        runtime.activate();
        self.user_types.iter().for_each(|ty| kernel::register_type(*ty));
    }

    fn call_info<'a>(&'a self, session: &'a Runtime<'_>) -> Call<'a> {
        self.activate(session);
        Call { session, args: &self.argument_types, ret: self.result, variadic: self.is_variadic, want: None }
    }
}

/// Returns the implementation of a built-in function that is defined in SQL rather than in native code.
fn sql_body(function: &catalog::Function, types: &[u32], runtime: &Runtime<'_>) -> Result<Implementation> {
    if function.language != oids::SQL {
        return Ok(Implementation::Missing);
    }
    let mut body = runtime.catalog().function_body(function, types, runtime.session_snapshot)?;
    Ok(match body.pop().filter(tree::is_select_list).and_then(|mut query| query.targets.pop()) {
        Some(value) => Implementation::Expression(Scalar::new(value.expr)),
        None => Implementation::Routine(function.oid),
    })
}

/// Returns a function's signature as error messages show it, such as `lower(text)`.
pub(crate) fn signature(row: &catalog::Function) -> String {
    let types = Vec::from_iter(row.input_types.iter().map(|type_oid| rupg_types::format_type(*type_oid)));
    format!("{}({})", row.name, types.join(", "))
}
