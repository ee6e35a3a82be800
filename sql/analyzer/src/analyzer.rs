//! `Analyzer`: the state of one analysis.

use std::{
    cell::RefCell,
    sync::{Arc, LazyLock},
};

use pg::{
    Error, Result, Runtime, SessionSnapshot, SqlState, Value,
    catalog::{Catalog, Function, Relation, StoredSql},
    oid,
    stack::{MAX_DEPTH, RELATION_LEVELS, too_deep},
    tree::Expr,
};

use crate::{
    lookups::{Lookup, Lookups, clock_probe_shift},
    scope::Scopes,
    syntax::error_at,
};

/// The memory that one step of the recursion counts for.
const STEP_BYTES: usize = 256;

/// The state of one analysis.
pub struct Analyzer<'a> {
    pub(crate) catalog: &'a Arc<dyn Catalog>,
    pub(crate) session: &'a SessionSnapshot,
    pub(crate) scopes: Scopes,
    pub(crate) parameters: Parameters,
    pub(crate) notices: Vec<Error>,
    pub(crate) lookups: RefCell<Lookups>,
    pub(crate) source: Source<'a>,
    /// The numbers and positions of the references to parameters that have no type yet.
    pub(crate) untyped_parameters: Vec<(usize, Option<usize>)>,
    /// The columns of the publisher's rows, if the statement is one of a subscription.
    pub(crate) remote_columns: Option<Vec<pg::tree::Column>>,
    /// Whether a finished expression has had a value of the type `tid`.
    pub(crate) has_met_tid: bool,
    /// The number of nested views whose queries are put in.
    pub(crate) view_levels: usize,
    /// The oid of the only rule of its relation and event that fires, if the others are left out.
    pub(crate) only_rule: Option<u32>,
    nesting: usize,
}

/// What the names of the text under analysis can mean, besides columns.
#[derive(Default)]
pub(crate) struct Source<'a> {
    /// The oids of the schemas of the search path.
    pub path: Vec<u32>,
    /// The text, if it is stored in the catalog.
    pub stored: Option<StoredSql>,
    /// Whether the text is in the form that the deparser stores.
    pub is_bound: bool,
    pub variables: Option<&'a dyn Variables>,
    /// The function whose body the text is, and the collation of its call or 0.
    pub routine: Option<(Arc<Function>, u32)>,
    /// VALUE in the constraint of a domain.
    pub domain_value: Option<Expr>,
    /// The names of a trigger's transition tables, each with the oid of the table whose columns it has.
    pub transition_tables: Vec<(String, u32)>,
    /// The query that the next INSERT reads in place of its own.
    pub insert_query: Option<pg::tree::Query>,
    /// The tables with AS OF SYSTEM TIME.
    pub past_tables: &'a [Arc<pg::tree::PastTable>],
}

/// The parameters `$1`, `$2` and so on.
#[derive(Clone, Debug, Default)]
pub struct Parameters {
    /// Their types. With `is_open`, 0 or `unknown` asks the analyser to infer the type.
    pub types: Vec<u32>,
    /// Whether the statement may use further parameters, whose types follow from their uses.
    pub is_open: bool,
}

/// The meaning of a name that is both a variable and a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precedence {
    /// It is an error.
    Neither,
    /// It means the variable.
    Variable,
    /// It means the column.
    Column,
}

/// The variables of a procedural language. A variable becomes a parameter, whose number the implementation chooses.
pub trait Variables {
    /// Returns what a name means that is also that of a column.
    fn precedence(&self) -> Precedence;
    /// Returns the variable or the field that a dotted name stands for. `is_row` is true if `.*` follows the name.
    /// With `is_required`, a missing field of a record variable is an error.
    fn named(&self, names: &[&str], is_row: bool, is_required: bool) -> Result<Option<Expr>>;
    /// Returns the variable that is written `$number`.
    fn numbered(&self, number: usize) -> Result<Option<Expr>>;
    /// Returns the names and values of the fields of a parameter of type `record`, if they are known.
    fn fields(&self, parameter: usize) -> Result<Option<Vec<(String, Expr)>>>;
    /// Returns the types of the parameters that have been handed out.
    fn parameter_types(&self) -> Vec<u32>;
}

/// The names that a stand-alone expression can use.
#[derive(Clone, Copy, Debug)]
pub enum ExpressionScope<'a> {
    /// None.
    Empty,
    /// The columns of a table, which is relation 0.
    Table(&'a Arc<Relation>),
    /// VALUE.
    Domain {
        /// The domain's base type.
        ty: u32,
        /// The modifier of that type.
        typmod: i32,
        /// The domain's collation.
        collation: u32,
    },
    /// The rows OLD and NEW of a table, which are relations 0 and 1.
    OldAndNew(&'a Arc<Relation>),
}

impl<'a> Analyzer<'a> {
    /// Starts an analysis under the session's search path, without parameters.
    pub fn new(catalog: &'a Arc<dyn Catalog>, session: &'a SessionSnapshot) -> Self {
        let mut analyzer = Analyzer {
            catalog,
            session,
            scopes: Scopes::default(),
            parameters: Parameters::default(),
            notices: Vec::new(),
            lookups: RefCell::default(),
            source: Source::default(),
            untyped_parameters: Vec::new(),
            remote_columns: None,
            has_met_tid: false,
            view_levels: usize::MAX,
            only_rule: None,
            nesting: 0,
        };
        analyzer.source.path = analyzer.path_of(&session.schemas);
        analyzer
    }

    /// Declares the statement's parameters.
    #[must_use]
    pub fn with_parameters(self, parameters: Parameters) -> Self {
        Analyzer { parameters, ..self }
    }

    /// Lets the statement use the variables of a procedural language.
    #[must_use]
    pub fn with_variables(mut self, variables: &'a dyn Variables) -> Self {
        self.source.variables = Some(variables);
        self
    }

    /// Lets the statement read a trigger's transition tables. Each name comes with the oid of the trigger's table.
    #[must_use]
    pub fn with_transition_tables(mut self, tables: Vec<(String, u32)>) -> Self {
        self.source.transition_tables = tables;
        self
    }

    /// Puts in a row of NULLs for each view that lies below `levels` others. The statement is then only good for checks.
    #[must_use]
    pub fn with_view_levels(self, levels: usize) -> Self {
        Analyzer { view_levels: levels, ..self }
    }

    /// Leaves out the rules that would fire beside the one with this oid. The statement is then only good for checks.
    #[must_use]
    pub fn with_only_rule(self, rule: Option<u32>) -> Self {
        Analyzer { only_rule: rule, ..self }
    }

    /// Removes and returns the notices that the analysis has raised.
    pub fn take_notices(&mut self) -> Vec<Error> {
        std::mem::take(&mut self.notices)
    }

    /// Removes and returns the record of what the analysis has looked up.
    pub fn take_lookups(&mut self) -> Lookups {
        self.lookups.take()
    }

    /// Returns the parameters with the types that are known so far, for the analysis of another part of the statement.
    pub fn parameters(&self) -> &Parameters {
        &self.parameters
    }

    /// Returns the types of the parameters. Fails with 42P08 or 42P18 if one, or a reference to one, has no type.
    pub fn parameter_types(&self) -> Result<Vec<u32>> {
        if let Some(variables) = self.source.variables {
            return Ok(variables.parameter_types());
        }

        let types = &self.parameters.types;
        let is_untyped = |ty: &u32| self.parameters.is_open && matches!(*ty, 0 | oid::UNKNOWN);
        let message = |number: usize| format!("could not determine data type of parameter ${number}");
        let is_late = |(number, _): &&(usize, Option<usize>)| types.get(number - 1).is_some_and(|ty| !is_untyped(ty));
        if let Some((number, at)) = self.untyped_parameters.iter().find(is_late) {
            return Err(error_at(SqlState::AMBIGUOUS_PARAMETER, message(*number), *at));
        }
        match types.iter().position(is_untyped) {
            Some(at) => Err(Error::new(SqlState::INDETERMINATE_DATATYPE, message(at + 1))),
            None => Ok(types.clone()),
        }
    }

    /// Runs `work` so that a cancel or a lack of memory ends it. A stored text is left to the scope of the caller,
    /// because what is compiled from it is kept for all sessions, and so is its error.
    pub(crate) fn abortable<T>(&mut self, work: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.nesting > 0 || self.source.is_bound || self.source.stored.is_some() {
            return work(self);
        }
        pg::interrupt::abortable(|| work(self))
    }

    /// Runs one step of a recursion. Fails with 54001 if the nesting is too deep.
    pub(crate) fn nested<T>(&mut self, work: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.nested_by(1, work)
    }

    /// Like [`Self::nested`], for a query, a join or a set operation.
    pub(crate) fn nested_relation<T>(&mut self, work: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.nested_by(RELATION_LEVELS, work)
    }

    /// Like [`Self::nested`], for work that lies `levels` deeper in the tree.
    pub(crate) fn nested_by<T>(&mut self, levels: usize, work: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.nesting + levels > MAX_DEPTH {
            return Err(too_deep());
        }

        pg::interrupt::allocate_or_abort(STEP_BYTES);
        self.nesting += levels;
        let result = work(self);
        self.nesting -= levels;
        result
    }

    /// Runs `work` on a stored text: under its own search path and fixed settings, and without the statement's
    /// variables and parameters. The scopes stay as they are. Errors lose their positions.
    pub fn stored<T>(&mut self, sql: &StoredSql, work: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let path = self.path_of(&sql.schemas());
        let is_bound = sql.path().is_empty();
        let source = Source { path, stored: Some(sql.clone()), is_bound, ..Source::default() };
        let outer = (std::mem::replace(&mut self.source, source), std::mem::take(&mut self.parameters));
        let notices = self.notices.len();
        let result = self.nested(work);
        (self.source, self.parameters) = outer;
        self.notices.truncate(notices);
        result.map_err(|error| error.with_position(None))
    }

    /// Declares whether the text is in the form that the deparser stores, so that younger casts do not apply to it.
    pub fn with_bound_text(mut self, is_bound: bool) -> Self {
        self.source.is_bound = is_bound;
        self
    }

    /// Reads the text of a literal as a value of a type.
    pub(crate) fn input(&self, ty: u32, text: &str, typmod: i32) -> Result<Value> {
        static FIXED: LazyLock<SessionSnapshot> = LazyLock::new(SessionSnapshot::without_path);
        let input = |session: &SessionSnapshot| {
            let runtime = Runtime::for_analysis(session, self.catalog);
            runtime.input(ty, text, typmod).inspect(|value| self.record_identifiers(ty, value, &runtime))
        };
        let in_session = || input(self.session).inspect(|value| self.record_clock(ty, text, typmod, value));

        // What is compiled from a stored text is kept for all sessions, and so is its error.
        match &self.source.stored {
            None if self.source.is_bound => pg::interrupt::shielded(in_session),
            None => in_session(),
            Some(sql) if sql.path().is_empty() => pg::interrupt::shielded(|| input(&FIXED)),
            Some(sql) => {
                pg::interrupt::shielded(|| input(&SessionSnapshot { schemas: sql.schemas(), ..FIXED.clone() }))
            }
        }
    }

    /// Records whether the value of a literal depends on the current time.
    fn record_clock(&self, ty: u32, text: &str, typmod: i32, value: &Value) {
        if let Some(shift) = self.find_type(ty).and_then(|row| clock_probe_shift(row.category)) {
            let later =
                SessionSnapshot { transaction_start: self.session.transaction_start + shift, ..self.session.clone() };
            let again = Runtime::for_analysis(&later, self.catalog).input(ty, text, typmod);
            self.lookups.borrow_mut().reads_clock |= again.ok().as_ref() != Some(value);
        }
    }

    /// Records the objects that a value of an identifier type, or of an array of one, names.
    fn record_identifiers(&self, ty: u32, value: &Value, runtime: &Runtime<'_>) {
        match value {
            &Value::Oid(object) if ty != oid::OID => {
                let schemas = runtime.schemas();
                if let Some(name) = pg::kernel::object_name(&**self.catalog, &schemas, ty, object) {
                    self.lookups
                        .borrow_mut()
                        .record_oid(Lookup::Identifier { ty, object, schemas, name }, Some(object));
                }
            }
            Value::Array(array) if let Some(element) = self.element_type(ty) => {
                for item in array.values.iter().flatten() {
                    self.record_identifiers(element, item, runtime);
                }
            }
            _ => {}
        }
    }
}
