//! Compares FlareDB's evaluator with the rupg library's, which interprets the same trees with the same function
//! implementations but has no fast paths.

use std::sync::Arc;

use rupg_analyze::Params;

use super::*;
use crate::{AnalyzerCatalog, NoHost, Runtime, SessionSnapshot, parse};

/// Each type with its sample values, separated by semicolons. NULL is added to them.
const SAMPLES: &[(&str, &str)] = &[
    ("bool", "t;f"),
    ("int2", "0;-1;2;32767;-32768"),
    ("int4", "0;1;-1;2;3;255;256;-256;-257;2147483647;-2147483648"),
    ("int8", "0;-1;7;4294967296;9007199254740993;9223372036854775807;-9223372036854775808"),
    ("float4", "0;0.1;-1;NaN"),
    ("float8", "0;-0;0.1;-2;1e308;1e-308;Infinity;-Infinity;NaN"),
    ("numeric", "0;0.00;1;1.0;-1.25;0.001;0.00012;9999.9999;10000;1e20;1e-20;9e37;1e40;1e-40;NaN;-Infinity"),
    ("text", ";a;a ;ab;aba;%;a%;%a;a%a;%b%;a_;\\%;é;k\""),
    ("bpchar", ";a;a ;a\t;b"),
    ("bytea", "\\x;\\x00;\\x0000;\\x0001;\\x01;\\xff"),
    ("oid", "0;1;4294967295"),
    // These samples have eight digits after the slash, so that rupg, which pads to that length, formats them like
    // PostgreSQL 15.
    ("pg_lsn", "0/10000000;0/10000001;FFFFFFFF/10000000"),
    ("date", "1999-12-31;2000-01-01;infinity"),
    ("timestamp", "1999-12-31 23:00;2000-01-01;-infinity"),
    ("timetz", "12:00+00;13:00+01;00:00+14"),
    ("interval", "1 month;30 days;-1 hour;0"),
    ("inet", "10.0.0.0/8;10.1.0.0/8;10.0.0.0/16;9.255.0.0/16;0.0.0.0/0;::1;::/0"),
    ("oidvector", "1 2;2;1 3"),
    ("int4[]", "{};{1};{1,2,3};{1,NULL};{{1,2},{3,0}};{1,2,3,0};[0:2]={1,2,3}"),
    ("bpchar[]", "{a};{\"a \"};{a,b}"),
    ("numrange", "empty;(,);(,1];[1,);[1,2);[1.0,2];(1,2)"),
    ("int4multirange", "{};{[1,2)};{[1,2),[4,5)};{[1,3)}"),
    ("tsvector", ";a;b;ab;a:1;a:1A;a:2;a:1,2;a b"),
    ("tsquery", "a;b;ab;!a;a & b;b & a;a | b;a <-> b;a <2> b;b <2> a;!a & b;a <-> b & a;a <2> b & b"),
    (
        "jsonb",
        r#"null;1;1.0;"a";true;[];[1];[[]];{};{"a":null};{"a":"x\"y"};{"a":{"ab":[1,"}"]},"ab":"c, d"};{"k\"":1}"#,
    ),
];

/// The test cases: parameter type signatures separated by commas, and the expressions to evaluate for them, separated
/// by semicolons.
const EXPRESSIONS: &[(&str, &str)] = &[
    ("bool bool", "$1 AND $2;$1 OR NOT $2;$1 IS TRUE OR $2 IS UNKNOWN;$1 IS NOT FALSE AND $2 IS NOT NULL"),
    ("int2 int2,int2 int4,int4 int4,int4 int8,int8 int8", "$1 + $2;$1 - $2;$1 * $2;$1 / $2;$1 % $2"),
    // For an infinite number modulo 0, rupg returns NaN where PostgreSQL fails.
    ("numeric numeric", "$1 + $2;$1 - $2;$1 * $2;$1 / $2;$1 % nullif($2, 0)"),
    ("float8 float8,float4 float8", "$1 + $2;$1 - $2;$1 * $2;$1 / $2"),
    ("int2 int8,float4 float8,date timestamp", "$1 < $2;$1 = $2;$1 >= $2;($1, $2) < ($2, $1)"),
    ("int2,int4,int8,numeric", "$1::int2;$1::int4;$1::int8;$1::float8;$1::numeric;$1::text"),
    ("int2,int4", "$1::oid;$1::oid::int4;ARRAY[$1]::oid[];ARRAY[$1, 1]::text[]"),
    ("int4", "$1 = ANY ('{9,8,7,6,5,4,2147483647,2,1}');$1 <> ALL ('{9,8,7,6,5,4,-2147483648,2,NULL}')"),
    ("int4", "('abc'::name)[$1];(point '(1,2)')[$1];(box '(1,2),(3,4)')[$1];make_interval(days => $1)"),
    ("text text", "$1 || $2;$1 LIKE $2;$1 NOT LIKE $2;concat(VARIADIC ARRAY[$1, $2]);xmlelement(name a, $1, $2)"),
    ("jsonb text", "$1 -> $2;$1 ->> $2;$1::text || $2"),
    ("int4[] int4", "$1[$2];$1[$2][1];$1[:$2];$1[$2:2];$1[1:2][$2:];$2 = ANY ($1);$2 > ALL ($1)"),
    ("int4 int4", "CASE $1 WHEN CASE $2 WHEN 1 THEN 2 END THEN 5 WHEN $2 THEN 1 / $1 ELSE $2 END;ROW($1, $2)"),
];

/// The expressions that are tested for every sample type, separated by semicolons. `$1` and `$2` have that type.
const FOR_ALL_TYPES: &str = "$1 = $2;$1 <> $2;$1 <= $2;$1 > $2;$1 IS DISTINCT FROM $2;nullif($1, $2);greatest($1, $2);\
    least($1, $2);coalesce($1, $2);ARRAY[$1, $2];ROW($1, $2) IS NULL;ROW($1, $2) IS NOT NULL;to_jsonb($1)";

fn with_runtime(test: impl FnOnce(&Runtime<'_>)) {
    test(&Runtime::new(&SessionSnapshot::default(), &Arc::new(AnalyzerCatalog::new()), &NoHost));
}

fn analyze(text: &str, types: Vec<u32>, runtime: &Runtime<'_>) -> Expr {
    let statement = parse(&format!("SELECT {text}")).unwrap().remove(0);
    let query = rupg_analyze::analyze(&statement.node, runtime, &Params { types, variable: false });
    query.unwrap_or_else(|error| panic!("{text}: {error}")).targets.remove(0).expr
}

fn samples(name: &str, runtime: &Runtime<'_>) -> (u32, Vec<Value>) {
    let type_oid = analyze(&format!("NULL::{name}"), Vec::new(), runtime).ty;
    let texts = SAMPLES.iter().find(|(candidate, _)| *candidate == name).unwrap().1.split(';');
    (type_oid, texts.map(|text| rupg_func::input(type_oid, text, -1, runtime).unwrap()).chain([Value::Null]).collect())
}

fn by_rupg(expr: &Expr, parameters: &[Value], runtime: &Runtime<'_>) -> Result<Value> {
    let mut expr = expr.clone();
    expr.each_mut(0, &mut |part, _| {
        if let ExprKind::Param(number) = part.kind {
            part.kind = ExprKind::Const(parameters[number - 1].clone());
        }
        false
    });
    rupg_exec::evaluate(&expr, runtime)
}

/// Checks that FlareDB's evaluator and the rupg library's give the same results for `expressions`, for all combinations
/// of the sample values.
fn compare(signature: &str, expressions: &str, runtime: &Runtime<'_>) {
    let (types, values): (Vec<_>, Vec<_>) = signature.split(' ').map(|name| samples(name, runtime)).unzip();
    let rows = values.iter().fold(vec![Vec::new()], |rows, column| {
        rows.iter().flat_map(|row| column.chunks(1).map(move |value| [&row[..], value].concat())).collect()
    });
    let describe =
        |result: Result<Value>| format!("{:?}", result.map_err(|error| (error.state(), error.message().to_owned())));
    for text in expressions.split(';') {
        let scalar = Scalar::new(analyze(text, types.clone(), runtime));
        for row in &rows {
            let ours = scalar.eval(&mut RowEnvironment::new(&[], row, runtime));
            assert_eq!(
                describe(ours),
                describe(by_rupg(scalar.expr(), row, runtime)),
                "{text} over {signature}: {row:?}"
            );
        }
    }
}

#[test]
fn values_and_errors_equal_those_of_rupg() {
    with_runtime(|runtime| {
        for (signatures, expressions) in EXPRESSIONS {
            signatures.split(',').for_each(|signature| compare(signature, expressions, runtime));
        }
        SAMPLES.iter().for_each(|(name, _)| compare(&format!("{name} {name}"), FOR_ALL_TYPES, runtime));
    });
}

#[test]
fn keys_compare_as_the_operators_do() {
    with_runtime(|runtime| {
        for (name, _) in SAMPLES {
            let (type_oid, values) = samples(name, runtime);
            let precedes = analyze("$1 < $2 OR ($1 IS NOT NULL AND $2 IS NULL)", vec![type_oid; 2], runtime);
            for (left, right) in values.iter().flat_map(|left| values.iter().map(move |right| (left, right))) {
                let is_less = by_rupg(&precedes, &[left.clone(), right.clone()], runtime).unwrap() == Value::Bool(true);
                let mut order = SortOrder::ascending(type_oid);
                for (first, second) in [(left, right), (right, left)] {
                    let (mut low, mut high) = (Vec::new(), Vec::new());
                    order.encode(first, runtime, &mut low).and(order.encode(second, runtime, &mut high)).unwrap();
                    assert_eq!(low < high, is_less, "{first:?} and {second:?} by {order:?}");
                    assert_eq!(high.starts_with(&low), low == high, "{first:?} is a prefix of {second:?}");
                    assert_eq!(order.compare(first, second, runtime).unwrap(), low.cmp(&high));
                    (order.descending, order.nulls_first) = (true, true);
                }
            }
        }
    });
}

#[test]
fn serialized_values_come_back_exactly() {
    with_runtime(|runtime| {
        let row = analyze("ROW('strict $.a ? (@ like_regex \"b\")'::jsonpath, repeat('x', 255))", Vec::new(), runtime);
        let row = by_rupg(&named_row(vec!["inner".to_owned()], vec![row], 0), &[], runtime).unwrap();
        for value in SAMPLES.iter().flat_map(|(name, _)| samples(name, runtime).1).chain([row]) {
            let mut bytes = Vec::new();
            serialize(&value, &mut bytes);
            let mut rest = &bytes[..];
            assert_eq!(format!("{:?}", deserialize(&mut rest).unwrap()), format!("{value:?}"));
            assert!(rest.is_empty() && deserialize(&mut &bytes[..bytes.len() - 1]).is_err());
        }
    });
}
