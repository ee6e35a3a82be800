//! Tells for each piece of advice what became of it, in the words of PostgreSQL's `pg_plan_advice`.

use super::{JoinShape, PlanConstraints, choices::PlanChoices, is_about, permits_join};
use crate::{
    advice::{Engine, JoinStrategy, Rule, ScanRule, is_same_set},
    plan::Plan,
};

/// What a plan has made of a piece of advice whose targets it reads.
enum AdviceOutcome {
    Followed,
    Failed,
    Inapplicable,
}

impl AdviceOutcome {
    fn of(is_followed: bool) -> Self {
        if is_followed { AdviceOutcome::Followed } else { AdviceOutcome::Failed }
    }
}

impl PlanConstraints<'_> {
    /// Returns one line for each piece of advice, such as `SEQ_SCAN(t) /* matched */`.
    pub fn feedback(self, plan: &Plan) -> Vec<String> {
        let choices = PlanChoices::of(plan);
        let pieces = self.steering.pieces().iter();
        pieces.map(|piece| format!("{} /* {} */", piece.text, self.verdict(&piece.rule, &choices).join(", "))).collect()
    }

    fn verdict(self, rule: &Rule, choices: &PlanChoices) -> Vec<&'static str> {
        let match_count = match rule {
            Rule::Scan(rule) if rule.partition.is_some() => {
                usize::from(choices.scans.iter().any(|(scan, _)| is_about(rule, &scan.target, &scan.table)))
            }
            _ => rule.targets().iter().filter(|target| choices.targets.contains(*target)).count(),
        };
        if match_count < rule.targets().len() {
            return vec![if match_count == 0 { "not matched" } else { "partially matched" }];
        }

        let outcome = self.outcome(rule, choices);
        let mut words = vec!["matched"];
        if matches!(outcome, AdviceOutcome::Inapplicable) {
            words.push("inapplicable");
        }
        if self.steering.rules().any(|other| contradicts(rule, other) || contradicts(other, rule)) {
            words.push("conflicting");
        }
        if !matches!(outcome, AdviceOutcome::Followed) {
            words.push("failed");
        }
        words
    }

    fn outcome(self, rule: &Rule, choices: &PlanChoices) -> AdviceOutcome {
        let joins = &choices.joins;
        match rule {
            Rule::Scan(rule) => self.scan_outcome(rule, choices),
            Rule::JoinOrder(order) => {
                let joins_all = |join: &JoinShape| {
                    order.targets().iter().all(|target| join.outer.contains(target) || join.inner.contains(target))
                };
                AdviceOutcome::of(joins.iter().any(joins_all) && joins.iter().all(|join| permits_join(rule, join)))
            }
            Rule::JoinMethod(inner, strategy) => {
                let complies = |join: &JoinShape| join.strategy == *strategy && is_same_set(inner, &join.inner);
                AdviceOutcome::of(joins.iter().any(complies))
            }
            Rule::Engine(target, advised_engine) => {
                let scans = choices.scans.iter().filter(|(scan, _)| scan.target == *target);
                let verdicts = scans.map(|(_, engine)| engine == advised_engine);
                verdicts.min().map_or(AdviceOutcome::Inapplicable, AdviceOutcome::of)
            }
            Rule::NoGather(_) => AdviceOutcome::Followed,
            Rule::Unavailable(_) => AdviceOutcome::Inapplicable,
        }
    }

    /// A rule is inapplicable if its target is no stored table, or if none of the scanned tables has its index.
    fn scan_outcome(self, rule: &ScanRule, choices: &PlanChoices) -> AdviceOutcome {
        let verdicts = choices.scans.iter().filter_map(|(scan, engine)| {
            if scan.sample.is_some() || !is_about(rule, &scan.target, &scan.table) {
                return None;
            }
            Some(self.scan_complies(rule, &scan.table, &scan.access)? && *engine == Engine::Rows)
        });
        verdicts.min().map_or(AdviceOutcome::Inapplicable, AdviceOutcome::of)
    }
}

/// Returns whether `rule` demands something that `other` forbids. Two rules conflict if that holds in either direction.
fn contradicts(rule: &Rule, other: &Rule) -> bool {
    match (rule, other) {
        (Rule::Scan(rule), Rule::Scan(other)) => {
            let overlaps = match (&rule.partition, &other.partition) {
                (Some(partition), Some(other_partition)) => partition.name == other_partition.name,
                _ => true,
            };
            let [index, other_index] = [rule, other].map(|rule| rule.index.as_ref().map(|index| &index.name));
            rule.target == other.target && overlaps && (rule.method != other.method || index != other_index)
        }
        (Rule::Engine(target, Engine::Columnar), _) => other.needs_row_executor() && other.targets().contains(target),
        (Rule::JoinMethod(inner, strategy), Rule::JoinMethod(other_inner, other_strategy)) => {
            let shared_count = inner.iter().filter(|target| other_inner.contains(target)).count();
            let overlaps_partly = shared_count > 0 && shared_count < inner.len().min(other_inner.len());
            overlaps_partly || (is_same_set(inner, other_inner) && strategy != other_strategy)
        }
        (Rule::JoinMethod(inner, _), Rule::JoinOrder(order)) => !order.permits_inner(inner),
        (Rule::JoinOrder(order), _) => {
            // A join order leaves the method open, so assume the one that `other` wants.
            let strategy = if let Rule::JoinMethod(_, strategy) = other { *strategy } else { JoinStrategy::Hash };
            let mut joins = order.joins();
            joins.any(|[outer, inner]| {
                !permits_join(other, &JoinShape { outer: outer.to_vec(), inner: inner.to_vec(), strategy })
            })
        }
        _ => false,
    }
}
