//! Ensures that a rule's actions call the same functions and operators as when the rule was created. The actions
//! are merged into the client's statement, and both are analysed under the session's search path.
//!
//! A stored rule records the object ids of its user-defined functions and operators. If a name in the rule resolves to
//! a different object, such as a newer overload, the analysis is repeated with that object hidden from name lookup.

use std::collections::{BTreeMap, BTreeSet};

use rupg_analyze::Query;
use rupg_catalog::{NewRule, Rule};
use rupg_common::Result;
use rupg_pgcatalog::builtin::SessionType;
use rupg_sql::nodes::{Node, RuleStmt};

use super::{references::ReferenceCollector, source::parse_tree};
use crate::{
    AnalyzerCatalog, SessionSnapshot,
    catalog::aliases,
    compat::rules::rule_returning::ReturningList,
    oids::object_of,
    parse::{parsed::not_yet, tokens::Tokens},
    runtime::Runtime,
};

/// The minimum offset that is added to the source locations in rules. Locations in the user's statement, in views and
/// in policies are lower, so a node's location shows whether the node comes from a rule.
const MIN_OFFSET: usize = 1 << 16;

/// Applies the rewrite rules (CREATE RULE) to one statement, and analyses the statements that result.
pub(crate) struct RuleRewriter<'a> {
    statement: &'a str,
    /// A copy of the analyser's catalog in which all source locations in rules are at least `offset`. This
    /// distinguishes the nodes of a rule from those of the user's statement.
    pub(super) names: AnalyzerCatalog,
    pub(super) offset: usize,
    pub(super) session_snapshot: SessionSnapshot,
    /// Maps the source location at which each rule's text begins to the oid of the rule's table or view.
    pub(super) relations: BTreeMap<usize, u32>,
    /// The CREATE RULE texts of all rules, concatenated.
    pub(super) texts: String,
    /// The parsed rules, by oid. The rules in `names` have only their conditions.
    pub(super) definitions: BTreeMap<u32, RuleStmt>,
    /// The RETURNING lists of the rules, by the oid of the rule.
    pub(super) returning: BTreeMap<u32, ReturningList>,
}

impl<'a> RuleRewriter<'a> {
    pub(crate) fn new(statement: &'a str, names: &AnalyzerCatalog, session_snapshot: &SessionSnapshot) -> Result<Self> {
        let (catalog, offset) = (names.catalog(), statement.len().max(MIN_OFFSET));
        let (mut names, mut texts) = (names.clone(), String::new());
        let (mut relations, mut returning, mut definitions) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        for rule in catalog.rules().filter(|rule| catalog.view_of_rule(rule.oid).is_none()) {
            let Rule { name, relation, event, instead, qualified, text, path, .. } = rule.clone();
            let start = offset + texts.len();
            relations.insert(start, relation);
            texts.extend([text.as_str(), "\n"]);
            let mut text = " ".repeat(start) + &text;
            returning.extend(ReturningList::take(&mut text).map(|list| (rule.oid, list)));
            if let Node::RuleStmt(definition) = parse_tree(&text)? {
                definitions.insert(rule.oid, *definition);
            }
            let tokens = Tokens::new(&text);
            let head = &text[..tokens.span(0..tokens.scan_until(0, &["do"])).end];
            let text = format!("{head} DO {} NOTHING", if instead { "INSTEAD" } else { "ALSO" });
            let moved = NewRule { name, relation, event, instead, qualified, text, path };
            names.catalog_mut().create_rule(moved, true, &[], &[])?;
        }
        Ok(RuleRewriter {
            statement,
            names,
            offset,
            relations,
            session_snapshot: session_snapshot.clone().with_markers(&texts),
            texts,
            definitions,
            returning,
        })
    }

    /// Analyses one of the statements that result from applying the rules. If a name in a rule resolves to a function
    /// or operator that the rule did not use at creation, repeats the analysis with that object hidden from name
    /// lookup.
    pub(crate) fn analyse(&self, analyse: impl Fn(&Runtime<'_>) -> Result<Query>) -> Result<Query> {
        let (mut names, mut hidden) = (self.names.clone(), BTreeSet::new());
        loop {
            let query = analyse(&Runtime::for_analysis(&self.session_snapshot, &names));
            let strangers = query
                .as_ref()
                .map_or_else(|_| Ok(self.routines_only_in_rules()), |query| self.misresolved_names(query))?;
            if strangers.is_subset(&hidden) {
                return query;
            }
            hidden.extend(strangers);
            let is_hidden = |oid: u32| object_of(oid).is_some_and(|id| hidden.contains(&id));
            names.hide_until_changed(|name| match name {
                SessionType::Function(row) => is_hidden(row.oid) && aliases::object_of(row.namespace).is_none(),
                SessionType::Operator(row) => is_hidden(row.oid) && aliases::object_of(row.namespace).is_none(),
                _ => false,
            });
        }
    }

    /// Finds the names in rule actions that `query` resolved to the wrong function or operator, such as an overload
    /// created after the rule. Returns the object ids of those functions and operators.
    fn misresolved_names(&self, query: &Query) -> Result<BTreeSet<u32>> {
        let runtime = Runtime::for_analysis(&self.session_snapshot, &self.names);
        let mut collector = ReferenceCollector::new(&runtime, self.names.catalog());
        collector.visit_query(query, &[]);
        let (found, bound) = (collector.finish(), aliases::ids(&self.texts));
        let calls = found.functions.iter().filter_map(|(location, oid)| Some((*location, object_of(*oid)?)));
        let uses = calls.chain(found.operators.iter().filter_map(|(location, id)| Some(((*location)?, *id))));
        let (of_rules, others): (Vec<_>, Vec<_>) = uses.partition(|(location, _)| *location >= self.offset);
        let strangers = BTreeSet::from_iter(of_rules.into_iter().map(|(_, id)| id).filter(|id| !bound.contains(id)));
        match others.iter().any(|(_, id)| strangers.contains(id)) {
            true => Err(not_yet("a statement that uses a later overload of a function or an operator of its rule")),
            false => Ok(strangers),
        }
    }

    /// Returns the ids of the functions and operators whose names occur in the rules but not in the user's statement.
    /// These are the suspects when analysis fails, because one may be an overload created after the rule.
    fn routines_only_in_rules(&self) -> BTreeSet<u32> {
        let (catalog, [rules, statement]) =
            (self.names.catalog(), [&*self.texts, self.statement].map(str::to_lowercase));
        // A statement can use a comparison or LIKE operator without spelling it, through keywords such as IN and LIKE.
        // So always treat these operators as used by the statement.
        let is_mentioned = |name: &str| statement.contains(name) || "<= >= <> !~~* !~".contains(name);
        let functions = catalog.functions().map(|row| (row.oid, &row.name));
        let all = functions.chain(catalog.operators().map(|row| (row.oid, &row.name)));
        all.filter(|(_, name)| rules.contains(*name) && !is_mentioned(name))
            .filter_map(|(oid, _)| object_of(oid))
            .collect()
    }
}
