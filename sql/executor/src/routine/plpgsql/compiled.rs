//! The parsed functions of a session. A function is parsed once for each combination of argument types, for each
//! collation and for each trigger. It is parsed again only if its definition or a type that it declares has changed.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    rc::Rc,
    sync::Arc,
};

use analyzer::is_polymorphic;
use memory::{Allocated, KeptMemory};
use pg::{
    Result, Runtime, Value,
    catalog::{Function, FunctionKind, Relation},
    column_definitions::ResultColumn,
    oid,
    oids::PLPGSQL,
    parsed::not_yet,
    pg_error,
};
use plpgsql::{Options, Program, Signature, VariableConflict, VariableId};

use super::{
    parse::{self as parser, DeclaredTypes},
    query::ParameterizedQuery,
    row_versions::VariableTaints,
    syntax::with_internal_query,
    types::RowShape,
};
use crate::routine::{data_type, frame::CallFrame};

/// The most parsed forms that a thread keeps, of all functions together. One statement may fire a trigger on each of
/// a thousand partitions.
const MAX_CACHED_FORMS: usize = 4096;
/// The number of catalog views in which a function is remembered to be valid. Each calling statement has its own view.
const MAX_CHECKED_CATALOG_GENERATIONS: usize = 32;

thread_local! {
    static FUNCTIONS: RefCell<FunctionCache> = const { RefCell::new(FunctionCache::new()) };
}

/// The oid of a function, and that of the trigger which calls it.
type FormKey = (u32, Option<u32>);

/// The parsed functions of a thread.
struct FunctionCache {
    /// The forms for other argument types, collations or sessions, the newest first.
    forms: BTreeMap<FormKey, Vec<Rc<CompiledFunction>>>,
    form_count: usize,
}

impl FunctionCache {
    const fn new() -> Self {
        FunctionCache { forms: BTreeMap::new(), form_count: 0 }
    }

    /// Adds a form in place of those that it `replaces`. A full cache is emptied first.
    fn insert(&mut self, key: FormKey, form: Rc<CompiledFunction>, replaces: impl Fn(&CompiledFunction) -> bool) {
        if self.form_count >= MAX_CACHED_FORMS {
            *self = FunctionCache::new();
        }

        let forms = self.forms.entry(key).or_default();
        self.form_count -= forms.extract_if(.., |other| replaces(other)).count();
        forms.insert(0, form);
        self.form_count += 1;
    }
}

/// Drops the parsed functions of the calling thread. Running calls keep theirs.
pub(in crate::routine) fn clear_cache() {
    drop(FUNCTIONS.replace(FunctionCache::new()));
}

/// What a function is parsed for.
#[derive(Default)]
struct FunctionSpecialization {
    /// The session's process id. Sessions share nothing, because a statement keeps the objects that it first found.
    owner_session_pid: Option<i32>,
    argument_types: Vec<u32>,
    /// The oid of the collation that the arguments of the call have in common, unless it is the default.
    collation: Option<u32>,
    trigger_oid: Option<u32>,
}

/// A parsed function with its analysed statements.
pub(super) struct CompiledFunction {
    pub program: Program,
    /// The name with the argument types, for the CONTEXT of errors.
    pub name: Rc<str>,
    /// The type of the result, or of each row of a set.
    pub result_type: u32,
    /// That type is a composite type, or a domain over one.
    pub returns_composite: bool,
    pub is_set: bool,
    /// The variables of the input parameters.
    pub inputs: Vec<VariableId>,
    /// The variables of the output parameters.
    pub outputs: Vec<VariableId>,
    /// The row that the output parameters make up; `None` for a function with fewer than two.
    pub output_row: Option<Rc<RowShape>>,
    /// The analysed forms of each SQL text, by its number, the last used first.
    pub queries: Vec<RefCell<Vec<Rc<ParameterizedQuery>>>>,
    /// The variables that may hold a value of `xmin`.
    pub variable_taints: RefCell<VariableTaints>,
    variant: FunctionSpecialization,
    /// `None` for the code of DO.
    definition: Option<Arc<Function>>,
    declared_types: DeclaredTypes,
    /// The generations of the catalog views in which `declared_types` has been checked.
    checked_catalog_generations: RefCell<VecDeque<u64>>,
    /// The row type of a trigger's table.
    trigger_row_shape: RefCell<Option<Rc<RowShape>>>,
    /// The last argument of [`CompiledFunction::is_domain_and_element_oid`], with its result.
    cached_domain_and_element_type: Cell<(u32, (bool, u32))>,
    /// Counts `program`. The queries count themselves.
    _memory: KeptMemory,
}

/// Returns the value of one of PL/pgSQL's boolean settings.
pub(super) fn boolean_setting(name: &str, default: bool, runtime: &Runtime<'_>) -> bool {
    runtime.setting(name).and_then(|value| runtime.input(oid::BOOL, &value, -1).ok()?.as_bool()).unwrap_or(default)
}

/// Returns the parser options that the session's settings choose.
fn parser_options(runtime: &Runtime<'_>) -> Options {
    let conflict = runtime.setting("plpgsql.variable_conflict").unwrap_or_default().to_ascii_lowercase();
    Options {
        variable_conflict: VariableConflict::named(&conflict).unwrap_or_default(),
        prints_strict_parameters: boolean_setting("plpgsql.print_strict_params", false, runtime),
    }
}

/// Returns whether two definitions agree in everything that parsing depends on.
fn is_same_definition(one: &Arc<Function>, other: &Arc<Function>) -> bool {
    fn properties_affecting_parse(function: &Function) -> impl PartialEq {
        let arguments = function.arguments.iter().map(|argument| (&argument.name, argument.ty, argument.mode));
        (
            &function.source,
            &function.name,
            function.result,
            function.returns_set,
            function.kind,
            Vec::from_iter(arguments),
        )
    }

    Arc::ptr_eq(one, other) || properties_affecting_parse(one) == properties_affecting_parse(other)
}

impl CompiledFunction {
    /// Returns the parsed form of a function, for these types of its arguments and its result and this collation, or
    /// for a trigger.
    pub(super) fn get_or_compile(
        frame: &CallFrame<'_>,
        function: &Arc<Function>,
        arguments: &[u32],
        result_type: u32,
        collation: Option<u32>,
        trigger: Option<u32>,
    ) -> Result<Rc<Self>> {
        let runtime = frame.expression_runtime();
        let session_pid = runtime.host().statements().map(|_| runtime.session_snapshot.pid);
        let is_same_variant = |compiled: &CompiledFunction| {
            let variant = &compiled.variant;
            variant.owner_session_pid == session_pid
                && variant.collation == collation
                && variant.argument_types == arguments
                && compiled.result_type == result_type
        };

        let key = (function.oid, trigger);
        let cached = FUNCTIONS.with_borrow(|functions| {
            functions.forms.get(&key)?.iter().find(|compiled| is_same_variant(compiled)).cloned()
        });
        // The cached form is stale if the function was replaced, or if a type name in it now means another type.
        if let Some(cached) = cached
            && cached.definition.as_ref().is_some_and(|definition| is_same_definition(definition, function))
            && cached.has_same_declared_types(frame)
        {
            return Ok(cached);
        }

        let variant = FunctionSpecialization {
            owner_session_pid: session_pid,
            argument_types: arguments.to_vec(),
            collation,
            trigger_oid: trigger,
        };
        let compiled = Rc::new(CompiledFunction::compile_function(frame, function, variant, result_type)?);

        FUNCTIONS.with_borrow_mut(|functions| functions.insert(key, Rc::clone(&compiled), is_same_variant));
        Ok(compiled)
    }

    /// Returns the function's `pg_proc.oid`; 0 for the code of DO.
    pub(super) fn oid(&self) -> u32 {
        self.definition.as_ref().map_or(0, |definition| definition.oid)
    }

    /// Parses the code of DO, which is not cached.
    pub(super) fn compile_do_block(frame: &CallFrame<'_>, code: &str, checks_syntax: bool) -> Result<Self> {
        CompiledFunction::parse(
            frame,
            &frame.standard_text(code)?,
            &parser::do_block_signature(parser_options(&frame.expression_runtime())),
            checks_syntax,
        )
    }

    /// Parses a body. The fields that describe parameters and result keep the defaults that suit a DO block.
    fn parse(frame: &CallFrame<'_>, source: &str, signature: &Signature, checks_syntax: bool) -> Result<Self> {
        let runtime = frame.expression_runtime();
        runtime.activate();
        let allocated = Allocated::from_now();
        let parsed = parser::parse_body(source, signature, runtime.catalog(), &frame.session_snapshot(), checks_syntax);
        let (program, declared_types) = parsed.map_err(|error| with_internal_query(error, source))?;

        Ok(CompiledFunction {
            name: signature.name.as_str().into(),
            result_type: oid::VOID,
            returns_composite: false,
            is_set: signature.is_set,
            inputs: Vec::new(),
            outputs: Vec::new(),
            output_row: None,
            queries: (0..program.sql_count).map(|_| RefCell::default()).collect(),
            variable_taints: RefCell::default(),
            variant: FunctionSpecialization::default(),
            definition: None,
            declared_types,
            checked_catalog_generations: RefCell::new([frame.analysis_context_generation()].into()),
            trigger_row_shape: RefCell::default(),
            cached_domain_and_element_type: Cell::default(),
            program,
            _memory: KeptMemory::new(allocated.bytes()),
        })
    }

    /// Parses a PL/pgSQL function for the actual types of one call. Fails with 0A000 if it cannot be called that way.
    fn compile_function(
        frame: &CallFrame<'_>,
        function: &Arc<Function>,
        variant: FunctionSpecialization,
        result_type: u32,
    ) -> Result<Self> {
        if function.language != PLPGSQL {
            return Err(not_yet("a function in this language"));
        }
        if matches!(function.result, oid::TRIGGER | oid::EVENT_TRIGGER) && variant.trigger_oid.is_none() {
            let error = pg_error!(FEATURE_NOT_SUPPORTED, "trigger functions can only be called as triggers");
            return Err(
                error.with_context(format!("compilation of PL/pgSQL function \"{}\" near line 1", function.name))
            );
        }
        if variant.argument_types.contains(&oid::ANYARRAY) {
            let error = pg_error!(FEATURE_NOT_SUPPORTED, "PL/pgSQL functions cannot accept type anyarray");
            return Err(
                error.with_context(format!("compilation of PL/pgSQL function \"{}\" near line 1", function.name))
            );
        }

        let runtime = frame.expression_runtime();
        let view = frame.analysis_context();
        let session = frame.session_snapshot();
        let columns = frame.analyzer(&view, &session).resolve_outputs(function, &variant.argument_types)?;

        // Replace the polymorphic parameter types by those of this call.
        let mut parameter_types = Vec::from_iter(function.arguments.iter().map(|argument| argument.ty));
        let inputs =
            Vec::from_iter((0..parameter_types.len()).filter(|index| function.arguments[*index].mode.is_input()));
        let outputs =
            Vec::from_iter((0..parameter_types.len()).filter(|index| function.arguments[*index].mode.is_output()));
        let actual_types =
            outputs.iter().zip(columns.iter().map(|(_, oid)| oid)).chain(inputs.iter().zip(&variant.argument_types));
        for (index, actual_type) in actual_types.filter(|(index, _)| is_polymorphic(function.arguments[**index].ty)) {
            parameter_types[*index] = *actual_type;
        }

        // The output parameters form a row if there are several. A procedure returns a row even for one.
        let fields = Vec::from_iter(columns.into_iter().map(|(name, oid)| ResultColumn { name, oid, type_mod: -1 }));
        let has_output_row = fields.len() > 1 || (function.kind == FunctionKind::Procedure && !fields.is_empty());
        let signature = parser::signature(function, &parameter_types, result_type, parser_options(&runtime));
        let checks_syntax = false;
        let parsed = CompiledFunction::parse(frame, &frame.standard_body(function)?, &signature, checks_syntax)?;

        Ok(CompiledFunction {
            name: runtime.output(oid::REGPROCEDURE, &Value::Oid(function.oid))?.into(),
            result_type,
            returns_composite: data_type::is_composite(data_type::base(result_type)),
            inputs,
            outputs,
            output_row: has_output_row.then(|| RowShape::new(oid::RECORD, fields)),
            variant,
            definition: Some(Arc::clone(function)),
            ..parsed
        })
    }

    /// Returns whether the declared types still mean the same. One that has left the search path is kept.
    fn has_same_declared_types(&self, frame: &CallFrame<'_>) -> bool {
        // A generation identifies one catalog version with its user and search path. Each needs checking only once.
        let generation = frame.analysis_context_generation();
        if self.declared_types.is_empty() || self.checked_catalog_generations.borrow().contains(&generation) {
            return true;
        }

        // Resolve each declared type name again. One that no longer resolves is fine while its old type exists.
        let runtime = frame.expression_runtime();
        runtime.activate();
        let view = frame.analysis_context();
        let session = frame.session_snapshot();
        let mut analyzer = frame.analyzer(&view, &session);
        let is_same =
            self.declared_types.iter().all(|(name, before)| match parser::look_up_declared_type(name, &mut analyzer) {
                Ok(Some(now)) => *before == Some(now),
                _ => before.is_none_or(|before| view.catalog.type_of(before.oid).is_some()),
            });

        if is_same {
            let mut checked_generations = self.checked_catalog_generations.borrow_mut();
            checked_generations.truncate(MAX_CHECKED_CATALOG_GENERATIONS - 1);
            checked_generations.push_front(generation);
        }
        is_same
    }

    /// Returns the oid of a variable's collation: the declared one, or else that of the call. 0 if neither is set.
    pub(super) fn variable_collation(&self, id: VariableId) -> u32 {
        match self.program.variables[id].data_type.collation {
            0 => self.variant.collation.unwrap_or(0),
            declared => declared,
        }
    }

    /// Returns whether a type is a domain, and the oid of its elements if it is an array, or else 0. Neither can change
    /// while the type exists.
    pub(super) fn is_domain_and_element_oid(&self, type_oid: u32) -> (bool, u32) {
        let (cached_oid, cached_properties) = self.cached_domain_and_element_type.get();
        if cached_oid == type_oid {
            return cached_properties;
        }

        let is_domain = data_type::base(type_oid) != type_oid;
        let properties = (is_domain, data_type::array_element_type(type_oid));
        self.cached_domain_and_element_type.set((type_oid, properties));
        properties
    }

    /// Returns the row type of a trigger's table.
    pub(super) fn trigger_table_shape(&self, table: &Relation) -> Rc<RowShape> {
        let columns = || table.columns.iter().map(|column| (&column.name, column.ty, column.typmod));
        let is_current = |shape: &Rc<RowShape>| {
            (shape.oid, shape.fields.len()) == (table.row_type, table.columns.len())
                && shape.fields.iter().zip(columns()).all(|(field, (name, column_type, type_mod))| {
                    field.name == *name && (field.oid, field.type_mod) == (column_type, type_mod)
                })
        };

        let mut cached = self.trigger_row_shape.borrow_mut();
        let shape = cached.take().filter(is_current).unwrap_or_else(|| RowShape::of_relation(table));
        Rc::clone(cached.insert(shape))
    }
}
