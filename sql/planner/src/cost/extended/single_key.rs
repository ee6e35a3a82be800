//! The selectivity of a test of one key, from its most common values and its histogram (PostgreSQL manual, 75.1).

use pg::{Value, operators::Strategy};
use table::statistics::distribution::Distribution;

use super::clause::Comparison;

/// An inequality is estimated to let at least this part of one bucket pass, and to reject as much, because the
/// histogram's ends may be out of date.
const LEAST_BUCKET_SHARE: f64 = 0.01;

/// The distribution of one key, with the values that it names by their positions.
#[derive(Clone, Copy)]
pub struct KeyDistribution<'a> {
    /// The common values and the histogram, as positions in `values`.
    pub distribution: &'a Distribution,
    /// The values that `distribution` refers to.
    pub values: &'a [Value],
}

impl<'a> KeyDistribution<'a> {
    fn common_values(self) -> impl Iterator<Item = (&'a Value, f64)> {
        let all = self.distribution.common.iter().zip(&self.distribution.frequencies);
        all.filter_map(move |(at, frequency)| Some((self.values.get(*at as usize)?, f64::from(*frequency))))
    }

    /// Returns the share of the rows whose value is neither NULL nor a common one.
    fn non_mcv_fraction(self) -> f64 {
        (1.0 - self.distribution.null_share - self.common_values().map(|(_, share)| share).sum::<f64>()).clamp(0.0, 1.0)
    }

    /// Returns the number of distinct values that are not common ones; at least 1.
    fn non_mcv_distinct(self) -> f64 {
        (self.distribution.distinct - self.distribution.common.len() as f64).max(1.0)
    }

    /// Returns the share of the rows that equal an average value.
    pub fn unknown_value(self) -> f64 {
        (1.0 - self.distribution.null_share) / self.distribution.distinct.max(1.0)
    }

    /// Returns the share of the rows that pass `test`.
    pub fn selectivity(self, test: &Comparison) -> f64 {
        let shares = Vec::from_iter(test.values.iter().map(|value| self.value_selectivity(test, value)));
        // No row equals two values of a list. The other comparisons count as independent.
        let exclusive = match (test.strategy, test.any) {
            (Strategy::Equal, true) => Some(shares.iter().sum::<f64>()),
            (Strategy::NotEqual, false) => Some(1.0 - shares.iter().map(|share| 1.0 - share).sum::<f64>()),
            _ => None,
        };
        match exclusive.filter(|share| (0.0..=1.0).contains(share)) {
            Some(share) => share,
            None if test.any => shares.iter().fold(0.0, |sum, share| sum + share - sum * share),
            None => shares.iter().product(),
        }
    }

    fn value_selectivity(self, test: &Comparison, value: &Value) -> f64 {
        if value.is_null() {
            return 0.0;
        }

        let common: f64 = self
            .common_values()
            .filter(|(common_value, _)| test.accepts(common_value, value))
            .map(|(_, share)| share)
            .sum();

        let rarest = self.common_values().last().map_or(1.0, |(_, share)| share);
        let one_rare = (self.non_mcv_fraction() / self.non_mcv_distinct()).min(rarest);
        let rare = match test.strategy {
            Strategy::Equal if common > 0.0 => 0.0,
            Strategy::Equal => one_rare,
            Strategy::NotEqual if self.common_values().all(|(common_value, _)| test.accepts(common_value, value)) => {
                self.non_mcv_fraction() - one_rare
            }
            Strategy::NotEqual => self.non_mcv_fraction(),
            _ => self.non_mcv_fraction() * self.histogram_selectivity(test, value).unwrap_or(0.5),
        };
        (common + rare).clamp(0.0, 1.0)
    }

    /// Returns the share of the histogram that passes an inequality; `None` without a histogram.
    fn histogram_selectivity(self, test: &Comparison, value: &Value) -> Option<f64> {
        let bounds = Vec::from_iter(self.distribution.bounds.iter().filter_map(|at| self.values.get(*at as usize)));
        let buckets = bounds.len().checked_sub(1).filter(|buckets| *buckets > 0)? as f64;

        let is_greater = test.strategy.is_lower_bound();
        let below = match bounds.iter().filter(|bound| test.accepts(bound, value) != is_greater).count() {
            0 => 0.0,
            passed if passed == bounds.len() => 1.0,
            passed => {
                let within = interpolate(bounds[passed - 1], value, bounds[passed]).unwrap_or(0.5);
                // A bucket ends with its upper bound. The first one also holds its lower bound.
                let first = f64::from(passed == 1);
                let is_open = is_greater == test.strategy.is_inclusive();
                let equal = (first * (1.0 - within) - f64::from(is_open)) / self.non_mcv_distinct();
                ((passed - 1) as f64 + within) / buckets + equal
            }
        };

        let least = LEAST_BUCKET_SHARE / buckets;
        Some(if is_greater { 1.0 - below } else { below }.clamp(least, 1.0 - least))
    }
}

/// Returns where `value` lies between `low` (0) and `high` (1); `None` unless they are numbers or times.
fn interpolate(low: &Value, value: &Value, high: &Value) -> Option<f64> {
    let number = |value: &Value| match value {
        Value::Float4(number) => Some(f64::from(*number)),
        Value::Float8(number) => Some(*number),
        Value::Numeric(number) => Some(number.to_f64()),
        Value::Date(days) => Some(f64::from(*days)),
        Value::Time(micros) | Value::Timestamp(micros) | Value::TimestampTz(micros) => Some(*micros as f64),
        other => other.as_i64().map(|number| number as f64),
    };
    let share = (number(value)? - number(low)?) / (number(high)? - number(low)?);
    share.is_finite().then(|| share.clamp(0.0, 1.0))
}
