//! Finds out the types of the operands of sites.
//!
//! The analyser returns nothing for a statement that lacks a cast. But it asks its environment for the value of each
//! literal, and says which type it wants. So each operand `x` is replaced with `probe(x, '<number>')`, where the
//! function takes two arguments of one type. The environment then learns the type of `x` in its real scope.

use std::{cell::RefCell, collections::BTreeMap, sync::Once};

use rupg_analyze::{Env, figure_colname};
use rupg_catalog::Catalog;
use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin::{self, ProcRow};
use rupg_sql::nodes::{A_Const, FuncCall, Node, TypeCast, TypeName};
use rupg_types::{Value, oid};

use super::{
    choice::CastResolver,
    sites::{CoercionRule, CoercionSite, each_site, push_expr_children},
};
use crate::{
    compat::source::scope::is_star,
    oids::{OWN_FUNCTIONS, PLPGSQL},
    parse::{in_lists, json_subscripts},
};

/// The name of the probe function, and the start of its literal. No SQL text can contain the NUL.
const PROBE: &str = "\0probe";
/// The oid of the probe function, less [`OWN_FUNCTIONS`].
const PROBE_OID: u32 = 9901;
/// The maximum number of analyses of one statement. Each gets past one more call that needs an implicit cast.
const MAX_ANALYSES: usize = 1024;

/// How to analyse a piece of SQL.
pub(crate) struct TypeProber<'a> {
    /// The declared types of the parameters, if the analyser infers the others.
    pub declared: Option<&'a [u32]>,
    /// The types to which the results are assigned; see [`each_site`].
    pub results: &'a [u32],
    /// Analyses a variant of the parse tree in an environment.
    pub analyse: &'a dyn Fn(Node, &dyn Env) -> Result<()>,
}

/// The base type of each operand that an analysis has reached, by its number in the order of [`each_site`].
pub(super) type OperandTypes = BTreeMap<usize, u32>;

/// The type of each operand of a site; `None` for one that no analysis has reached.
pub(super) type KnownTypes = Vec<Option<u32>>;

/// An environment that records the types of the probes.
struct ProbeEnvironment<'a> {
    env: &'a dyn Env,
    types: RefCell<OperandTypes>,
}

impl Env for ProbeEnvironment<'_> {
    fn search_path(&self) -> Vec<u32> {
        self.env.search_path()
    }
    fn namespace(&self, name: &str) -> Option<u32> {
        self.env.namespace(name)
    }
    fn database(&self) -> String {
        self.env.database()
    }
    fn catalog(&self) -> Option<&Catalog> {
        self.env.catalog()
    }
    fn transition_table(&self, name: &str) -> Option<u32> {
        self.env.transition_table(name)
    }
    fn input(&self, type_oid: u32, text: &str, type_mod: i32) -> Result<Value> {
        let Some(number) = text.strip_prefix(PROBE).and_then(|number| number.parse().ok()) else {
            return self.env.input(type_oid, text, type_mod);
        };
        self.types.borrow_mut().insert(number, type_oid);
        Ok(Value::Null)
    }
}

fn register_probe_function() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        builtin::add_system_proc(ProcRow {
            oid: OWN_FUNCTIONS + PROBE_OID,
            name: PROBE,
            nargs: 2,
            argtypes: &[oid::ANYELEMENT, oid::ANYELEMENT],
            rettype: oid::ANYELEMENT,
            ..json_subscripts::proc_row(OWN_FUNCTIONS, PLPGSQL)
        });
    });
}

fn wrap_in_probe(operand: Node, number: usize) -> Node {
    let label = A_Const { val: Some(Node::String(format!("{PROBE}{number}").into())), isnull: false, location: -1 };
    let args = vec![Some(operand), Some(Node::A_Const(Box::new(label)))];
    let funcname = vec![Some(Node::String(PROBE.into()))];
    Node::FuncCall(Box::new(FuncCall { funcname, args, location: -1, ..FuncCall::default() }))
}

/// Casts a value of any type to the type `to`, by way of `text`.
fn cast_via_text(operand: Node, to: u32) -> Node {
    [oid::TEXT, to].into_iter().fold(operand, |operand, type_oid| {
        let name = TypeName { typeOid: type_oid, typemod: -1, location: -1, ..TypeName::default() };
        Node::TypeCast(Box::new(TypeCast { arg: Some(operand), typeName: Some(Box::new(name)), location: -1 }))
    })
}

/// Guesses the types of the operands that the analyser has not reached. It compares the items of a list one by one, and
/// unites the branches of a query two by two, so it reaches the later ones only when the earlier ones have their casts.
fn guess_missing_types(rule: &CoercionRule, known_types: &[Option<u32>]) -> Vec<u32> {
    let guess = match (rule, known_types) {
        (CoercionRule::Operator(_), [_, Some(second), ..]) => *second,
        _ => oid::UNKNOWN,
    };
    known_types.iter().map(|type_oid| type_oid.unwrap_or(guess)).collect()
}

/// Gives each output column its name as an alias, which a probe around its expression would hide.
fn pin_output_names(node: &mut Node) {
    if let Node::ResTarget(target) = node
        && target.name.is_none()
        && !target.val.as_ref().is_some_and(is_star)
    {
        target.name = Some(figure_colname(target.val.as_ref()).into());
    }
    let mut inner = Vec::new();
    push_expr_children(node, &mut inner);
    inner.into_iter().for_each(pin_output_names);
}

impl TypeProber<'_> {
    /// Returns the type of an operand that cannot be probed, because its context decides what it means.
    fn unprobed_operand_type(&self, operand: &Node) -> Option<u32> {
        match operand {
            Node::A_Const(constant) => {
                (constant.isnull || matches!(constant.val, Some(Node::String(_)))).then_some(oid::UNKNOWN)
            }
            Node::ParamRef(parameter) => {
                let declared = self.declared?.get((parameter.number.unsigned_abs() as usize).wrapping_sub(1));
                declared.is_none_or(|type_oid| matches!(*type_oid, 0 | oid::UNKNOWN)).then_some(oid::UNKNOWN)
            }
            Node::RowExpr(_) => Some(oid::RECORD),
            Node::SetToDefault(_) | Node::CurrentOfExpr(_) => Some(oid::UNKNOWN),
            other => is_star(other).then_some(oid::RECORD),
        }
    }

    /// Calls `visit` for each site of `tree` to which a cast may apply, with the number of its first operand, and with
    /// the types of its operands as far as they are known.
    pub(super) fn each_candidate(
        &self,
        tree: &mut Node,
        chooser: &CastResolver<'_>,
        types: &OperandTypes,
        visit: &mut dyn FnMut(CoercionSite<'_>, usize, KnownTypes),
    ) {
        let mut next = 0;
        each_site(tree, self.results, chooser.env, &mut |site| {
            let are_evident = site.operands.iter().all(|operand| self.unprobed_operand_type(operand).is_some());
            if !are_evident && chooser.may_apply(&site.rule, site.operands.len()) {
                let (first, numbered) = (next, site.operands.iter().zip(next..));
                let known_types =
                    numbered.map(|(operand, at)| self.unprobed_operand_type(operand).or(types.get(&at).copied()));
                let known_types = known_types.collect();
                next += site.operands.len();
                visit(site, first, known_types);
            }
        });
    }

    /// Returns a copy of `tree` with probes, in which the operands have the types that the casts give them as far as
    /// `types` tells. Also returns the number of each probe, with that type.
    fn with_probes(
        &self,
        tree: &Node,
        chooser: &CastResolver<'_>,
        types: &OperandTypes,
    ) -> (Node, Vec<(usize, Option<u32>)>) {
        let (mut tree, mut probes) = (tree.clone(), Vec::new());
        pin_output_names(&mut tree);
        self.each_candidate(&mut tree, chooser, types, &mut |site, first, known_types| {
            let chosen =
                chooser.conversions(&site.rule, &guess_missing_types(&site.rule, &known_types)).unwrap_or_default();
            for (at, operand) in site
                .operands
                .into_iter()
                .enumerate()
                .filter(|(_, candidate)| self.unprobed_operand_type(candidate).is_none())
            {
                let to = match site.rule {
                    CoercionRule::Target(to, _) => Some(to),
                    _ => chosen.get(at).copied().flatten().map(|conversion| conversion.result_type()),
                };
                let probe = wrap_in_probe(std::mem::replace(operand, Node::List(Vec::new())), first + at);
                *operand = to.into_iter().fold(probe, cast_via_text);
                probes.push((first + at, to));
            }
        });
        (tree, probes)
    }

    /// Returns the types of the operands in `tree` to which a cast may apply. Those behind a mistake in the statement
    /// are missing. Fails with 54001 if that takes too many analyses.
    pub(super) fn operand_types(&self, tree: &Node, chooser: &CastResolver<'_>) -> Result<OperandTypes> {
        register_probe_function();
        let (mut types, mut analysed) = (OperandTypes::new(), Vec::new());
        for _ in 0..MAX_ANALYSES {
            let (mut variant, probes) = self.with_probes(tree, chooser, &types);
            if probes == analysed {
                return Ok(types);
            }
            in_lists::expand_in_lists(&mut variant);
            let recorder = ProbeEnvironment { env: chooser.env, types: RefCell::default() };
            while let Some(place) =
                (self.analyse)(variant.clone(), &recorder).err().as_ref().and_then(json_subscripts::rejected_position)
                && json_subscripts::rewrite_as_calls(&mut variant, place)
            {}
            (types, analysed) = (recorder.types.into_inner(), probes);
        }
        let message =
            format!("a statement can have at most {MAX_ANALYSES} calls that need user-defined implicit casts");
        Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, message))
    }
}
