//! The resolution of functions (manual, 10.3), with variadic, named and default arguments.

use std::sync::Arc;

use pg::{
    Result,
    catalog::{Argument, Function, FunctionKind},
    pg_error,
};

use super::overload::Choice;
use crate::{analyzer::Analyzer, lookups::Lookup};

/// What the choice of a function depends on, besides its name.
#[derive(Clone, Copy, Default)]
pub(crate) struct CallShape<'a> {
    /// The types of the arguments.
    pub types: &'a [u32],
    /// The names of the last arguments.
    pub names: &'a [&'a str],
    /// Whether the last argument is marked VARIADIC, or for another reason no list may stand for an array.
    pub is_exact: bool,
    /// Whether defaults may stand for missing arguments.
    pub takes_defaults: bool,
    /// Whether the output arguments are written too, as in CALL.
    pub has_outputs: bool,
}

/// A function as one call would use it.
pub(crate) struct Candidate {
    pub function: Arc<Function>,
    /// The declared type that each argument of the call meets.
    pub types: Vec<u32>,
    /// For each argument of the call, the position of its parameter.
    pub positions: Vec<usize>,
    /// How many arguments of the call make up the variadic array.
    pub variadic_count: usize,
    /// The position of the function's schema on the search path.
    rank: usize,
    /// Whether another function of that schema would meet the same types.
    is_ambiguous: bool,
}

/// Returns the parameters for which a call writes arguments.
pub(super) fn parameters(function: &Function, has_outputs: bool) -> Vec<&Argument> {
    function.arguments.iter().filter(|argument| has_outputs || argument.mode.is_input()).collect()
}

/// Returns the types of the [`parameters`] of a call without output arguments.
fn input_types(function: &Function) -> impl Iterator<Item = &u32> {
    function.arguments.iter().filter(|argument| argument.mode.is_input()).map(|argument| &argument.ty)
}

impl Candidate {
    /// Matches the arguments of a call to the parameters of a function, without regard to their types.
    fn new(function: Arc<Function>, rank: usize, call: CallShape<'_>) -> Option<Candidate> {
        if function.variadic == 0 && call.types.len() > function.arguments.len() {
            return None;
        }

        let parameters = parameters(&function, call.has_outputs);
        let count = call.types.len();
        let is_list = function.variadic != 0 && !call.is_exact && count >= parameters.len();
        if !call.names.is_empty() && function.variadic != 0 && !call.is_exact {
            return None;
        }

        let last = parameters.len().saturating_sub(1);
        let mut positions =
            Vec::from_iter((0..count - call.names.len()).map(|at| if is_list { at.min(last) } else { at }));
        for name in call.names {
            let at = parameters.iter().position(|parameter| parameter.name == *name)?;
            if positions.contains(&at) {
                return None;
            }
            positions.push(at);
        }

        let is_given = |at: usize| positions.contains(&at) || (call.takes_defaults && parameters[at].default.is_some());
        if (count > parameters.len() && !is_list) || !(0..parameters.len()).all(is_given) {
            return None;
        }

        let declared = |at: &usize| if is_list && *at == last { function.variadic } else { parameters[*at].ty };
        let types = positions.iter().map(declared).collect();
        let variadic_count = if is_list { count - last } else { 0 };
        Some(Candidate { function, types, positions, variadic_count, rank, is_ambiguous: false })
    }
}

impl Analyzer<'_> {
    /// Returns the functions with a name, each with the position of its schema on the path.
    fn overloads(&self, names: &[&str]) -> Result<Vec<(usize, Arc<Function>)>> {
        let (schemas, name) = self.routine_schemas(names)?;
        let mut all = Vec::new();
        for (rank, &schema) in schemas.iter().enumerate() {
            let functions = self.catalog.functions_named(schema, name);
            self.lookups.borrow_mut().record(Lookup::Functions(schema, name.to_owned()), &functions);
            all.extend(functions.into_iter().map(|function| (rank, function)));
        }

        if let Some(oid) = all.first().map(|(_, function)| function.oid).or(schemas.first().copied()) {
            self.check_usage(names.len() > 1, oid)?;
        }
        Ok(all)
    }

    /// Returns the functions with a name in the order of the search path, without those that an earlier one hides.
    pub fn functions_named(&self, names: &[&str]) -> Result<Vec<Arc<Function>>> {
        let mut visible: Vec<Arc<Function>> = Vec::new();
        for (_, function) in self.overloads(names)? {
            if !visible.iter().any(|earlier| earlier.input_types == function.input_types) {
                visible.push(function);
            }
        }
        Ok(visible)
    }

    /// Looks up the function with exactly these input types.
    pub fn exact_function(&self, names: &[&str], args: &[u32]) -> Result<Option<Arc<Function>>> {
        Ok(self
            .overloads(names)?
            .into_iter()
            .map(|(_, function)| function)
            .find(|function| function.input_types == args))
    }

    /// Returns the functions that could take a call of this shape. Of those that meet the same types, the one in the
    /// earlier schema stays, or else the one that is not variadic. If one fits exactly, others may be left out.
    pub(crate) fn candidates(&self, names: &[&str], call: CallShape<'_>) -> Result<Vec<Candidate>> {
        let mut all = Vec::<Candidate>::new();
        let mut overloads = self.overloads(names)?;
        if let Some(row) = self.stored_string_type(names, call.types) {
            let type_functions = self.catalog.functions_named(row.namespace, names[0]).into_iter();
            let type_functions = type_functions
                .filter(|function| function.input_types.contains(&row.oid) && self.is_of_extension(function));
            overloads.extend(type_functions.map(|function| (usize::MAX, function)));
        }

        if call.types.contains(&pg::oid::UNKNOWN) {
            overloads.retain(|(_, function)| !self.mixes_vector_types(function));
        }
        if call.names.is_empty() && !call.has_outputs {
            let is_plain = |function: &Function| function.variadic == 0;
            if overloads.iter().any(|(_, function)| is_plain(function) && input_types(function).eq(call.types)) {
                let begins_alike = |function: &Function| input_types(function).take(call.types.len()).eq(call.types);
                overloads.retain(|(_, function)| !is_plain(function) || begins_alike(function));
            }
        }

        for new in overloads.into_iter().filter_map(|(rank, function)| Candidate::new(function, rank, call)) {
            let order = |candidate: &Candidate| (candidate.rank, candidate.variadic_count > 0);
            match all.iter_mut().find(|other| other.types == new.types) {
                None => all.push(new),
                Some(other) if order(&new) < order(other) => *other = new,
                Some(other) => other.is_ambiguous |= order(&new) == order(other),
            }
        }
        Ok(all)
    }

    /// Returns whether an extension implements a function, or the step of an aggregate.
    fn is_of_extension(&self, function: &Function) -> bool {
        pg::extensions::is_native(self.catalog.aggregate(function.oid).map_or(function.oid, |row| row.plain.function))
    }

    /// Returns whether a function is one of the extension `vector` over a `vector` and a `halfvec`. Stored definitions call
    /// these overloads. pgvector has none, so they must not make a call with a literal ambiguous.
    fn mixes_vector_types(&self, function: &Function) -> bool {
        let is_dense = |ty: &u32| {
            pg::types::is_of_extension(*ty)
                && self.find_type(*ty).is_some_and(|row| ["vector", "halfvec"].contains(&&*row.name))
        };
        matches!(&function.input_types[..], [left, right] if left != right && is_dense(left) && is_dense(right))
            && self.is_of_extension(function)
    }

    /// Chooses among the candidates of a call.
    pub(crate) fn choose_function(&self, mut candidates: Vec<Candidate>, call: CallShape<'_>) -> Choice<Candidate> {
        let choice = match candidates.iter().position(|candidate| candidate.types == call.types) {
            Some(exact) => Choice::One(candidates.swap_remove(exact)),
            None => self.choose_overload(call.types, candidates, |candidate| &candidate.types),
        };

        match choice {
            Choice::One(chosen) if chosen.is_ambiguous => Choice::Ambiguous,
            // VARIADIC must mark the last parameter, also where the argument has a name.
            Choice::One(chosen)
                if call.is_exact && chosen.positions.last().is_some_and(|at| at + 1 != call.types.len()) =>
            {
                Choice::Missing
            }
            other => other,
        }
    }

    /// Returns a call as messages show it, such as `f(integer, b => text)`.
    pub(crate) fn call_signature(&self, names: &[&str], call: CallShape<'_>) -> String {
        let positional = call.types.len() - call.names.len();
        let arguments = call.types.iter().enumerate().map(|(at, ty)| match at.checked_sub(positional) {
            Some(at) => format!("{} => {}", call.names[at], self.type_text(*ty)),
            None => self.type_text(*ty),
        });
        format!("{}({})", names.join("."), Vec::from_iter(arguments).join(", "))
    }

    /// Chooses a plain function for arguments of these types, which may be polymorphic. Returns it with its resolved
    /// result type and input types. Fails with 42883 if there is none.
    pub fn support_function(&self, names: &[&str], args: &[u32]) -> Result<(Arc<Function>, u32, Vec<u32>)> {
        let call = CallShape { types: args, is_exact: true, ..CallShape::default() };
        match self.choose_function(self.candidates(names, call)?, call) {
            Choice::One(Candidate { function, mut types, .. }) if function.kind == FunctionKind::Function => {
                let result = self.substitute(args, &mut types, function.result, true)?;
                Ok((function, result, types))
            }
            _ => Err(pg_error!(UNDEFINED_FUNCTION, "function {} does not exist", self.call_signature(names, call))),
        }
    }
}
