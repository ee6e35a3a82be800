//! Implements `pg_get_ruledef`.

use rupg_analyze::Query;
use rupg_catalog::{NewRule, Rule};
use rupg_common::Result;

use super::{
    pretty,
    statement::{StatementDeparser, select_list, source_text, unsupported_error},
};
use crate::{
    AnalyzerCatalog, DefinitionFunction, Runtime,
    compat::rules::{rule_notify, rule_returning},
    parse::{collate::ParenthesesMode, tokens::Tokens},
};

impl StatementDeparser<'_> {
    /// Returns the rule's CREATE RULE statement.
    pub(super) fn deparse_rule(&self, rule: &Rule) -> Result<String> {
        let (tokens, mut actions) = (Tokens::new(&rule.text), Vec::<String>::new());
        for range in rule_returning::action_ranges(&tokens, 0) {
            let action_tokens = Tokens::new(source_text(&tokens, range.clone()));
            if rule_returning::is_returning_marker(&tokens, range) {
                let action = actions.pop().ok_or_else(unsupported_error)?;
                actions
                    .push(format!("{action}\n  RETURNING {}", select_list(&self.deparse_query(action_tokens.text)?)));
            } else if let Some(notify) = rule_notify::notify_statement(&action_tokens) {
                actions.push(format!("\n {notify}"));
            } else {
                actions.push(self.deparse_statement(&action_tokens, "")?);
            }
        }
        let actions = match &actions[..] {
            [] => "NOTHING".to_owned(),
            [only] => only.clone(),
            all => format!("({};\n)", all.join(";\n")),
        };
        let head = self.deparse_rule_head(rule, source_text(&tokens, 0..tokens.scan_until(0, &["do"])))?;
        let head = head.strip_suffix("NOTHING;").ok_or_else(unsupported_error)?;
        Ok(format!("{}{actions};", if actions.starts_with('\n') { head.trim_end() } else { head }))
    }

    /// Returns a copy of the catalog in which `text`, a CREATE RULE statement, replaces that of the rule. So the rupg
    /// library can analyse one part of a rule alone.
    fn catalog_with_rule(&self, rule: &Rule, text: String) -> Result<AnalyzerCatalog> {
        let Rule { name, relation, event, instead, qualified, path, .. } = rule.clone();
        let mut names = self.names.clone();
        names.catalog_mut().create_rule(
            NewRule { name, relation, event, instead, qualified, text, path },
            true,
            &[],
            &[],
        )?;
        Ok(names)
    }

    /// Returns the rupg library's own text of the rule in `names`.
    fn raw_rule_text(&self, rule: &Rule, names: &AnalyzerCatalog) -> Result<String> {
        let text = names
            .deparse_definition(DefinitionFunction::Rule, rule.oid, self.pretty, self.session_snapshot)?
            .ok_or_else(unsupported_error)?;
        Ok(names.finish_deparsed_text(&text, ParenthesesMode::for_format(self.pretty), &self.session_snapshot.schemas))
    }

    /// Deparses the rule without its actions. `text` is its source up to the keyword DO.
    fn deparse_rule_head(&self, rule: &Rule, text: &str) -> Result<String> {
        let names = self.catalog_with_rule(rule, format!("{text} DO NOTHING"))?;
        let tree = rupg_analyze::rule_tree(&Runtime::for_analysis(self.session_snapshot, &names), rule.oid)?
            .ok_or_else(unsupported_error)?;
        let deparsed = self.raw_rule_text(rule, &names);
        if tree.qual.is_none() {
            return deparsed;
        }
        // The rupg library cannot print every condition by itself, and then supplies only the text around it.
        let is_pretty = self.pretty && deparsed.is_ok();
        let deparsed = deparsed.or_else(|_| {
            let tokens = Tokens::new(text);
            let frame = format!("{} WHERE true DO NOTHING", source_text(&tokens, 0..tokens.scan_until(0, &["where"])));
            self.raw_rule_text(rule, &self.catalog_with_rule(rule, frame)?)
        })?;
        let plain = names.deparsed_query(Query { filter: tree.qual, ..tree.base }, self.session_snapshot)?;
        let (plain_tokens, tokens) = (Tokens::new(&plain), Tokens::new(&deparsed));
        let plain = source_text(&plain_tokens, plain_tokens.scan_until(0, &["where"])..plain_tokens.all.len());
        let span = tokens.span(tokens.scan_until(0, &["where"])..tokens.scan_until(0, &["do"]));
        let condition =
            if is_pretty { pretty::apply_plain_corrections(plain, &deparsed[span.clone()]) } else { plain.to_owned() };
        Ok(format!("{}{condition}{}", &deparsed[..span.start], &deparsed[span.end..]))
    }

    /// Deparses a query that may read the rule's OLD and NEW. The result begins with a space.
    pub(super) fn deparse_rule_query(&self, rule: &Rule, text: &str) -> Result<String> {
        let names = self.catalog_with_rule(rule, format!("CREATE RULE r AS ON UPDATE TO t DO {text}"))?;
        let tree = rupg_analyze::rule_tree(&Runtime::for_analysis(self.session_snapshot, &names), rule.oid)?;
        let query = tree.and_then(|mut tree| tree.actions.pop()).ok_or_else(unsupported_error)?;
        let plain =
            names.deparsed_query(super::query::with_wait_policies(query, text, &names)?, self.session_snapshot)?;
        let Some(pretty_text) = self.pretty.then(|| self.raw_rule_text(rule, &names).ok()).flatten() else {
            return Ok(format!(" {}", plain.trim_start()));
        };
        let tokens = Tokens::new(&pretty_text);
        let start = tokens.scan_until(0, &["do"]) + 1 + usize::from(rule.instead);
        Ok(format!(
            " {}",
            pretty::apply_plain_corrections(
                plain.trim_start(),
                source_text(&tokens, start..tokens.scan_until(start, &[]))
            )
        ))
    }
}
