//! Tests of the estimates from the objects of CREATE STATISTICS.

use std::sync::Arc;

use pg::{Value, eval::ColumnId, oid, operators::Strategy, tree::Expr};
use planner::cost::extended::{
    Comparison, ExtendedEstimate, GroupKey, KeyDistribution, MultivariateModel, StatisticsClause,
};
use table::statistics::{
    distribution::{Distribution, RankedValues},
    multivariate::{MultivariateStatistics, StatisticsKinds},
    object::ObjectStatistics,
};

const ROWS: i32 = 5000;

/// Returns the estimates for a table whose columns are the row number modulo 100, 50 and 7.
fn table(kinds: StatisticsKinds) -> ExtendedEstimate {
    let divisors = [100, 50, 7];
    let keys = |divisor: i32| Vec::from_iter((0..ROWS).map(|row| Some((row % divisor).to_be_bytes().to_vec())));
    let sample = divisors.map(|divisor| RankedValues::new(&keys(divisor)));
    let statistics = ObjectStatistics {
        keys: (0..3).map(|at| pg::eval::column(ColumnId(at), oid::INT4, -1)).collect(),
        values: divisors.iter().map(|divisor| (0..*divisor).map(Value::Int4).collect()).collect(),
        data: MultivariateStatistics::new(&sample, ROWS as u64, kinds, 1000),
    };
    ExtendedEstimate::new(vec![Arc::new(statistics)], &Expr::clone).unwrap()
}

fn rows(kinds: StatisticsKinds, clauses: &[StatisticsClause]) -> f64 {
    let share = MultivariateModel { table: &table(kinds), by_sample: &|_| 1.0 }.all(&Vec::from_iter(clauses), true);
    (share * f64::from(ROWS)).round()
}

fn test(key: usize, strategy: Strategy, values: &[Value]) -> StatisticsClause<'_> {
    StatisticsClause::Compare(
        key,
        Comparison { class: oid::INT8, strategy, values: values.iter().collect(), any: true },
    )
}

const NONE: StatisticsKinds = StatisticsKinds { distinct: false, dependencies: false, common: false };

#[test]
fn a_dependency_makes_an_equality_redundant() {
    let one = [Value::Int4(1)];
    let both = [test(0, Strategy::Equal, &one), test(1, Strategy::Equal, &one)];
    assert_eq!((rows(NONE, &both), rows(StatisticsKinds { dependencies: true, ..NONE }, &both)), (1.0, 50.0));
    let unknown = [StatisticsClause::EqualsUnknown(0, 1.0), StatisticsClause::EqualsUnknown(1, 1.0)];
    assert_eq!(rows(StatisticsKinds { dependencies: true, ..NONE }, &unknown), 50.0);
}

#[test]
fn common_combinations_answer_ranges_and_alternatives() {
    let common = StatisticsKinds { common: true, ..NONE };
    let five = [Value::Int4(5)];
    let six = [Value::Int4(6)];
    assert_eq!(rows(common, &[test(0, Strategy::Less, &five), test(1, Strategy::Less, &five)]), 250.0);
    assert_eq!(rows(common, &[test(0, Strategy::Equal, &five), test(1, Strategy::Equal, &six)]), 0.0);
    let either = StatisticsClause::Or(vec![test(0, Strategy::Equal, &five), test(1, Strategy::Equal, &five)]);
    assert_eq!(rows(common, &[either]), 100.0);
}

#[test]
fn two_bounds_are_one_range() {
    let low = [Value::Int4(10)];
    let high = [Value::Int4(20)];
    assert_eq!(rows(NONE, &[test(0, Strategy::GreaterOrEqual, &low), test(0, Strategy::Less, &high)]), 500.0);
}

#[test]
fn counted_keys_are_one_factor() {
    let keys = [(Some(0), 100.0), (None, 3.0), (Some(1), 50.0)].map(|(key, distinct)| GroupKey { key, distinct });
    assert_eq!(table(StatisticsKinds { distinct: true, ..NONE }).group_factors(keys.to_vec()), [100.0, 3.0]);
}

#[test]
fn common_values_and_the_histogram_add_up() {
    let distribution = Distribution {
        null_share: 0.25,
        distinct: 101.0,
        common: vec![3],
        frequencies: vec![0.25],
        bounds: vec![0, 1, 2],
        ..Distribution::default()
    };
    let values = [0, 50, 100, 7].map(Value::Int4);
    let percent = |strategy, value: i32| {
        let value = Value::Int4(value);
        let test = Comparison { class: pg::oid::INT8, strategy, values: vec![&value], any: true };
        (KeyDistribution { distribution: &distribution, values: &values }.selectivity(&test) * 1000.0).round() / 10.0
    };
    assert_eq!([percent(Strategy::Equal, 7), percent(Strategy::Equal, 8)], [25.0, 0.5]);
    assert_eq!([percent(Strategy::NotEqual, 7), percent(Strategy::NotEqual, 8)], [50.0, 74.5]);
    assert_eq!([percent(Strategy::LessOrEqual, 75), percent(Strategy::Less, 75)], [62.5, 62.0]);
    assert_eq!(percent(Strategy::Greater, 75), 12.5);
}
