//! User-defined casts (manual, CREATE CAST). This file has their DDL.
//!
//! The rupg library's analyser knows only the built-in casts, and cannot be given more. So [`AnalyzerCatalog`] lists
//! the others, and a pass before the analysis writes them out where PostgreSQL would apply them:
//!
//! ```text
//!   INSERT INTO t VALUES ($1)       INSERT INTO t VALUES (CAST($1 AS public.mood))
//!   SELECT n::grade FROM t          SELECT pg_object_17.grade_of(n)::grade AS n FROM t
//!
//!   sites     the places of the parse tree where values may be converted
//!   probe     the types of their operands
//!   choice    the casts that PostgreSQL's rules select for these types
//!   writer    the edited text
//! ```
//!
//! A stored definition keeps the edited text. So, as in PostgreSQL, it depends on the function and not on the cast.
//!
//! The types of operands come from a trial analysis. A database without casts pays nothing.

mod choice;
pub(crate) mod probe;
mod sites;
mod writer;

use rupg_analyze::{CastForm, Context, Expr, ExprKind, Func, FuncForm, Query, is_binary_coercible, types};
use rupg_catalog::{Cast, ObjRef, PG_CAST, PG_PROC, PG_TYPE};
use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin;
use rupg_sql::nodes::{CoercionContext, CreateCastStmt, DropStmt, Node, ObjectType, TypeName};
use rupg_types::oid;

use crate::{
    Address, AnalyzerCatalog, Dependency, DependencyKind, Object, ObjectKind, SessionSnapshot,
    catalog::aliases,
    ddl::access::{Class, TypedName},
    extensions::base_type,
    oids::{object_of, table_of},
    parse::{
        parsed::{name_of, not_yet, qualified_name},
        walk::each_own_expr,
    },
    runtime::Runtime,
};

/// The values of `pg_cast.castcontext`.
const IMPLICIT: u8 = b'i';
const ASSIGNMENT: u8 = b'a';
const EXPLICIT: u8 = b'e';
/// The values of `pg_cast.castmethod`.
const BY_FUNCTION: u8 = b'f';
const BY_TEXT: u8 = b'i';
const BINARY: u8 = b'b';

/// The entry of [`Object::others`] that marks a cast whose function replaces the automatic conversion to or from a
/// string type.
pub const REPLACES_CONVERSION: &str = "replaces a conversion";

fn invalid_cast_error(message: &str) -> Error {
    Error::new(SqlState::INVALID_OBJECT_DEFINITION, message)
}

fn is_string(type_oid: u32) -> bool {
    // The analyser takes the types of extensions for strings.
    types::category(type_oid) == types::STRING && base_type::find_by_oid(type_oid).is_none()
}

fn context_of(cast: &Cast) -> Context {
    match cast.context {
        IMPLICIT => Context::Implicit,
        ASSIGNMENT => Context::Assignment,
        _ => Context::Explicit,
    }
}

/// Returns whether PostgreSQL converts between the two types through text even without a cast.
fn has_string_side(cast: &Cast) -> bool {
    is_string(cast.source) || is_string(cast.target)
}

fn check_function(cast: &Cast) -> Result<()> {
    let row = builtin::proc_by_oid(cast.func).ok_or_else(|| Error::internal("a cast's function has gone"))?;
    Err(match row.argtypes {
        [] | [_, _, _, _, ..] => invalid_cast_error("cast function must take one to three arguments"),
        [first, ..] if !is_binary_coercible(cast.source, *first) => {
            invalid_cast_error("argument of cast function must match or be binary-coercible from source data type")
        }
        [_, second, ..] if *second != oid::INT4 => {
            invalid_cast_error("second argument of cast function must be type integer")
        }
        [_, _, third] if *third != oid::BOOL => {
            invalid_cast_error("third argument of cast function must be type boolean")
        }
        _ if !is_binary_coercible(row.rettype, cast.target) => invalid_cast_error(
            "return data type of cast function must match or be binary-coercible to target data type",
        ),
        _ if row.kind != b'f' => invalid_cast_error("cast function must be a normal function"),
        _ if row.retset => invalid_cast_error("cast function must not return a set"),
        [_] => return Ok(()),
        _ => not_yet("a cast function that takes a type modifier"),
    })
}

/// Validates a cast WITHOUT FUNCTION. Fails with 0A000 unless the values of both types are stored as their text.
fn check_binary_coercible(cast: &Cast) -> Result<()> {
    let both = [cast.source, cast.target];
    let [source, target] = both.map(|type_oid| types::row(type_oid).map(|row| (row.len, row.by_val, row.align)));
    let has_kind = |kind: u8| both.iter().any(|type_oid| types::row(*type_oid).is_some_and(|row| row.kind == kind));
    Err(match () {
        _ if both.iter().all(|type_oid| matches!(*type_oid, oid::TEXT | oid::VARCHAR | oid::JSON | oid::XML)) => {
            return Ok(());
        }
        _ if both.iter().any(|type_oid| base_type::find_by_oid(*type_oid).is_some()) => {
            not_yet("a cast WITHOUT FUNCTION for a type of an extension")
        }
        _ if source != target => invalid_cast_error("source and target data types are not physically compatible"),
        _ if has_kind(b'c') => invalid_cast_error("composite data types are not binary-compatible"),
        _ if has_kind(b'e') => invalid_cast_error("enum data types are not binary-compatible"),
        _ if both.iter().any(|type_oid| types::element(*type_oid) != 0) => {
            invalid_cast_error("array data types are not binary-compatible")
        }
        _ if has_kind(b'd') => invalid_cast_error("domain data types must not be marked binary-compatible"),
        _ => not_yet("a cast WITHOUT FUNCTION between types other than text, varchar, json and xml"),
    })
}

/// Fails with 0A000 for a cast that some statements would silently ignore. `others` are the existing casts.
fn check_supported(cast: &Cast, others: &[Cast]) -> Result<()> {
    let is_caseless = |type_oid: u32| base_type::find_by_oid(type_oid).is_some_and(|base| base.is_text);
    if is_caseless(cast.source) || is_caseless(cast.target) {
        return Err(not_yet("a cast from or to citext"));
    }
    // PostgreSQL also calls such a cast from `to_json` and the other functions that build JSON.
    if cast.func != 0 && cast.target == oid::JSON && object_of(cast.source).is_some() && !types::is_complex(cast.source)
    {
        return Err(not_yet("a cast function from a user-defined scalar type to json"));
    }
    // The cast of such a type to `text` differs from its output function.
    if cast.func == 0 && !has_string_side(cast) && builtin::cast(cast.source, oid::TEXT).is_some() {
        return Err(not_yet(&format!(
            "a cast WITH INOUT from {} to a type other than a string",
            types::name(cast.source)
        )));
    }
    // A cast WITH INOUT is written as two casts by way of `text`, which must not call functions.
    let intercepts = |function: &Cast, inout: &Cast| {
        let steps = [(inout.source, oid::TEXT), (oid::TEXT, inout.target)];
        function.func != 0
            && inout.func == 0
            && !has_string_side(inout)
            && steps.contains(&(function.source, function.target))
    };
    match others.iter().any(|other| intercepts(cast, other) || intercepts(other, cast)) {
        true => Err(not_yet("a cast WITH INOUT beside a cast function between one of its types and text")),
        false => Ok(()),
    }
}

impl AnalyzerCatalog {
    /// Returns the cast with this object id.
    pub(crate) fn cast_by_id(&self, id: u32) -> Option<&Cast> {
        self.casts.iter().find(|cast| object_of(cast.oid) == Some(id))
    }

    fn cast_between(&self, source: u32, target: u32) -> Option<&Cast> {
        self.casts.iter().find(|cast| (cast.source, cast.target) == (source, target))
    }

    /// Returns the `pg_cast` columns of the cast with this object id: the oids of the cast, its source, its target and
    /// its function, and the letters of its context and its method.
    pub fn cast_row(&self, id: u32) -> Option<([u32; 4], [u8; 2])> {
        self.cast_by_id(id).map(|cast| ([cast.oid, cast.source, cast.target, cast.func], [cast.context, cast.method]))
    }

    /// Describes the cast with this object id. A cast has neither a schema nor a name.
    pub(crate) fn cast_object(&self, id: u32) -> Option<Object> {
        let cast = self.cast_by_id(id)?;
        let (mut objects, mut tables) = (Vec::new(), Vec::new());
        for used in [cast.source, cast.target, cast.func] {
            objects.extend(object_of(used).filter(|id| !objects.contains(id)));
            tables.extend(table_of(used).filter(|id| !tables.contains(id)));
        }
        let session_snapshot = SessionSnapshot::without_path();
        let _types = Runtime::for_analysis(&session_snapshot, self);
        let is_used = [cast.source, cast.target].iter().all(|type_oid| types::base(*type_oid) == *type_oid);
        let others = Vec::from_iter(
            (is_used && cast.func != 0 && has_string_side(cast)).then(|| REPLACES_CONVERSION.to_owned()),
        );
        let (schema, name) = (String::new(), String::new());
        Some(Object { kind: ObjectKind::Cast, schema, name, others, rule_of: None, tables, objects })
    }

    /// Returns the dependencies of the cast with this object id; none for any other object.
    pub(crate) fn cast_dependencies(&self, id: u32) -> Vec<Dependency> {
        let Some(cast) = self.cast_by_id(id) else { return Vec::new() };
        let on = |(class, oid)| Dependency {
            dependent: Address::new(PG_CAST, cast.oid),
            referenced: Address::new(class, oid),
            kind: DependencyKind::Normal,
        };
        let used = [(PG_TYPE, cast.source), (PG_TYPE, cast.target), (PG_PROC, cast.func)];
        used.into_iter().filter(|(_, oid)| *oid != 0).map(on).collect()
    }

    /// Returns the names of the source type and the target type of a cast, as written under the search path `schemas`.
    pub fn cast_type_names(&self, id: u32, schemas: &[String]) -> Option<(String, String)> {
        let (cast, name) = (self.cast_by_id(id)?, |oid: u32| self.object_name(Address::new(PG_TYPE, oid), schemas));
        name(cast.source).zip(name(cast.target))
    }

    /// Returns the CREATE CAST statement of the cast with this object id, with qualified names.
    pub(crate) fn cast_statement(&self, id: u32) -> Option<String> {
        let (cast, (source, target)) = (self.cast_by_id(id)?, self.cast_type_names(id, &[])?);
        let method = match cast.method {
            BINARY => "WITHOUT FUNCTION".to_owned(),
            BY_TEXT => "WITH INOUT".to_owned(),
            _ => format!("WITH FUNCTION {}", self.object_name(Address::new(PG_PROC, cast.func), &[])?),
        };
        let context = match cast.context {
            IMPLICIT => " AS IMPLICIT",
            ASSIGNMENT => " AS ASSIGNMENT",
            _ => "",
        };
        Some(format!("CREATE CAST ({source} AS {target}) {method}{context}"))
    }

    /// Runs CREATE CAST or COMMENT ON CAST, and returns its warnings. Returns `None` for any other statement.
    pub(crate) fn run_cast_statement(
        &mut self,
        node: &Node,
        session_snapshot: &SessionSnapshot,
    ) -> Result<Option<Vec<Error>>> {
        let warnings = match node {
            Node::CreateCastStmt(create) => self.create_cast(create, session_snapshot)?,
            Node::CommentStmt(comment) if comment.objtype == ObjectType::OBJECT_CAST => {
                let found = ObjRef::new(PG_CAST, self.find_cast(comment.object.as_ref(), session_snapshot)?);
                let text = comment.comment.as_deref().filter(|text| !text.is_empty());
                self.catalog_mut().set_description(found, text.map(str::to_owned));
                Vec::new()
            }
            _ => return Ok(None),
        };
        // Like any other change, this one ends `hide_until_changed`.
        self.invalidate_type_list();
        Ok(Some(warnings))
    }

    fn create_cast(&mut self, create: &CreateCastStmt, session_snapshot: &SessionSnapshot) -> Result<Vec<Error>> {
        let names = [&create.sourcetype, &create.targettype].map(|name| name.clone().map(Node::TypeName));
        let (source, target) = self.resolve_cast_types(Some(&Node::List(names.to_vec())), session_snapshot)?;
        let func = match create.func.clone().map(Node::ObjectWithArgs) {
            Some(node) => {
                self.find(Class::Function, &TypedName { node, statement: String::new() }, session_snapshot)?
            }
            None => 0,
        };
        let context = match create.context {
            CoercionContext::COERCION_IMPLICIT => IMPLICIT,
            CoercionContext::COERCION_ASSIGNMENT => ASSIGNMENT,
            _ => EXPLICIT,
        };
        let method = match func {
            0 if create.inout => BY_TEXT,
            0 => BINARY,
            _ => BY_FUNCTION,
        };
        let cast = Cast { oid: self.catalog().next_oid(), source, target, func, context, method };
        let warning = self.check_cast(&cast, session_snapshot)?;
        // Statements call the function through its alias schema.
        object_of(func).into_iter().try_for_each(|id| self.add_aliases(&aliases::marker(id)))?;
        self.casts.push(cast);
        Ok(Vec::from_iter(warning))
    }

    /// Validates a new cast. Returns the warning that a cast from or to a domain is never used.
    fn check_cast(&self, cast: &Cast, session_snapshot: &SessionSnapshot) -> Result<Option<Error>> {
        let _types = Runtime::for_analysis(session_snapshot, self);
        let side_of_kind = |kind: u8| {
            let sides = [("source", cast.source), ("target", cast.target)];
            sides.into_iter().find(|(_, type_oid)| types::row(*type_oid).is_some_and(|row| row.kind == kind))
        };
        if let Some((side, type_oid)) = side_of_kind(b'p') {
            let message = format!("{side} data type {} is a pseudo-type", types::name(type_oid));
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
        }
        match cast.method {
            BY_FUNCTION => check_function(cast)?,
            BINARY if builtin::cast(cast.source, cast.target).is_none() => check_binary_coercible(cast)?,
            _ => {}
        }
        if cast.source == cast.target {
            return Err(invalid_cast_error("source data type and target data type are the same"));
        }
        if builtin::cast(cast.source, cast.target).is_some() || self.cast_between(cast.source, cast.target).is_some() {
            let (source, target) = (types::name(cast.source), types::name(cast.target));
            let message = format!("cast from type {source} to type {target} already exists");
            return Err(Error::new(SqlState::DUPLICATE_OBJECT, message));
        }
        let is_extension = |(_, type_oid): &(&str, u32)| base_type::find_by_oid(*type_oid).is_some();
        let Some((side, _)) = side_of_kind(b'd').filter(|side| !is_extension(side)) else {
            return check_supported(cast, &self.casts).map(|()| None);
        };
        let message = format!("cast will be ignored because the {side} data type is a domain");
        Ok(Some(Error::new(SqlState::WRONG_OBJECT_TYPE, message)))
    }

    /// Resolves the two type names in `(source AS target)`.
    fn resolve_cast_types(&self, names: Option<&Node>, session_snapshot: &SessionSnapshot) -> Result<(u32, u32)> {
        let Some(Node::List(names)) = names else { return Err(Error::internal("a cast has no types")) };
        let found = rupg_analyze::param_types(names, &Runtime::for_analysis(session_snapshot, self));
        match found.map_err(|error| error.with_position(None))?[..] {
            [source, target] => Ok((source, target)),
            _ => Err(Error::internal("a cast needs two types")),
        }
    }

    /// Resolves `(source AS target)` to the oid of a user-defined cast. Fails with 42704 if there is no such cast.
    fn find_cast(&self, names: Option<&Node>, session_snapshot: &SessionSnapshot) -> Result<u32> {
        let (source, target) = self.resolve_cast_types(names, session_snapshot)?;
        if builtin::cast(source, target).is_some() {
            return Err(not_yet("a change of a built-in cast"));
        }
        self.cast_between(source, target).map(|cast| cast.oid).ok_or_else(|| {
            let (source, target) = (types::name(source), types::name(target));
            Error::new(SqlState::UNDEFINED_OBJECT, format!("cast from type {source} to type {target} does not exist"))
        })
    }

    /// Resolves the cast that DROP CAST names. With IF EXISTS, a missing cast or type gives a notice instead.
    pub(crate) fn dropped_cast(
        &self,
        drop: &DropStmt,
        session_snapshot: &SessionSnapshot,
    ) -> Result<(Vec<Address>, Vec<Error>)> {
        let names = drop.objects.first().and_then(Option::as_ref);
        let error = match self.find_cast(names, session_snapshot) {
            Ok(oid) => return Ok((vec![Address::new(PG_CAST, oid)], Vec::new())),
            Err(error) if drop.missing_ok && matches!(error.state().as_str(), "42704" | "3F000") => error,
            Err(error) => return Err(error),
        };
        // PostgreSQL's notice spells the types as the statement does.
        let written = |name: &TypeName| match name_of(&name.names) {
            (Some(schema), type_name) => qualified_name(&schema, &type_name),
            (None, type_name) => type_name,
        };
        let message = match (names, self.resolve_cast_types(names, session_snapshot)) {
            (Some(Node::List(names)), Ok(_))
                if let [Some(Node::TypeName(source)), Some(Node::TypeName(target))] = &names[..] =>
            {
                format!("cast from type {} to type {} does not exist", written(source), written(target))
            }
            _ => error.message().to_owned(),
        };
        Ok((Vec::new(), vec![Error::new(SqlState::SUCCESSFUL_COMPLETION, format!("{message}, skipping")).as_notice()]))
    }

    /// If `expr` converts a value through text where a user-defined cast has a function, returns that cast.
    fn cast_for_io_coercion(&self, expr: &Expr) -> Option<&Cast> {
        let ExprKind::CoerceViaIo(operand, form) = &expr.kind else { return None };
        let applies = |cast: &&Cast| cast.func != 0 && (*form == CastForm::Explicit || cast.context != EXPLICIT);
        self.casts.first().and_then(|_| self.cast_between(types::base(operand.ty), expr.ty)).filter(applies)
    }

    /// Fails with 0A000 if a new definition still has a conversion through text that a cast's function must replace.
    pub(crate) fn check_no_io_coercion(&self, conversions: &[Expr], session_snapshot: &SessionSnapshot) -> Result<()> {
        match session_snapshot.user.authority.is_some()
            && conversions.iter().any(|conversion| self.cast_for_io_coercion(conversion).is_some())
        {
            true => Err(not_yet("a user-defined cast in this part of a definition").with_hint("Call its function.")),
            false => Ok(()),
        }
    }

    /// Calls the functions of user-defined casts where an analysed statement of a user still converts through text, as
    /// a PL/pgSQL assignment does. Views and stored expressions, which have no source positions, keep the meaning that
    /// they had at their creation.
    pub(crate) fn apply_casts(&self, query: &mut Query) {
        if self.casts.is_empty() {
            return;
        }
        let mut called = Vec::new();
        each_own_expr(query, &mut |expr| {
            if let Some(oid) = self.cast_for_io_coercion(expr).map(|cast| cast.func)
                && let ExprKind::CoerceViaIo(operand, _) = &expr.kind
                && (operand.place().is_some() || matches!(operand.kind, ExprKind::CaseTest | ExprKind::Param(_)))
            {
                let (args, form) = (vec![Expr::clone(operand)], FuncForm::ExplicitCast);
                expr.kind = ExprKind::Func(Func { oid, args, form, variadic: false, retset: false });
                called.push(oid);
            }
        });
        query.funcs.extend(called);
    }
}
