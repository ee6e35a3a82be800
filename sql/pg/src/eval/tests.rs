//! Compares the evaluator's fast paths and key encodings with the kernels.

use rupg_func::Call;
use rupg_pgcatalog::builtin;

use super::{function::Function, *};
use crate::{Runtime, SessionSnapshot, catalog, functions::operators::default_operators, oids::PG_CATALOG};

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
    ("pg_lsn", "0/10000000;0/10000001;FFFFFFFF/10000000"),
    ("date", "1999-12-31;2000-01-01;infinity"),
    ("timestamp", "1999-12-31 23:00;2000-01-01;-infinity"),
    ("timetz", "12:00+00;13:00+01;00:00+14"),
    ("interval", "1 month;30 days;-1 hour;0"),
    ("inet", "10.0.0.0/8;10.1.0.0/8;10.0.0.0/16;9.255.0.0/16;0.0.0.0/0;::1;::/0"),
    ("oidvector", "1 2;2;1 3"),
    ("_int4", "{};{1};{1,2,3};{1,NULL};{{1,2},{3,0}};{1,2,3,0};[0:2]={1,2,3}"),
    ("_bpchar", "{a};{\"a \"};{a,b}"),
    ("numrange", "empty;(,);(,1];[1,);[1,2);[1.0,2];(1,2)"),
    ("int4multirange", "{};{[1,2)};{[1,2),[4,5)};{[1,3)}"),
    ("tsvector", ";a;b;ab;a:1;a:1A;a:2;a:1,2;a b"),
    ("tsquery", "a;b;ab;!a;a & b;b & a;a | b;a <-> b;a <2> b;b <2> a;!a & b;a <-> b & a;a <2> b & b"),
    (
        "jsonb",
        r#"null;1;1.0;"a";true;[];[1];[[]];{};{"a":null};{"a":"x\"y"};{"a":{"ab":[1,"}"]},"ab":"c, d"};{"k\"":1}"#,
    ),
];

/// Calls `test` with the oid and the sample values of each type.
fn each_type(mut test: impl FnMut(u32, &[Value], &Runtime<'_>)) {
    let session = SessionSnapshot::default();
    let runtime = Runtime::without_catalog(&session);
    for (name, texts) in SAMPLES {
        let type_oid = catalog::builtin::type_named(PG_CATALOG, name).unwrap().oid;
        let values = texts.split(';').map(|text| rupg_func::input(type_oid, text, -1, &runtime).unwrap());
        test(type_oid, &Vec::from_iter(values.chain([Value::Null])), &runtime);
    }
}

fn pairs(values: &[Value]) -> impl Iterator<Item = (&Value, &Value)> {
    values.iter().flat_map(move |left| values.iter().map(move |right| (left, right)))
}

#[test]
fn fast_paths_give_the_values_and_errors_of_the_kernels() {
    let describe = |result: Result<Value>| format!("{:?}", result.map_err(|error| error.message().to_owned()));
    each_type(|type_oid, values, runtime| {
        for operator in builtin::operators().iter().filter(|row| [row.left, row.right] == [type_oid; 2]) {
            let function = Function::new(operator.code, vec![type_oid; 2], operator.result, runtime).unwrap();
            if function.fast_path.is_none() || crate::overrides::is_replaced(operator.code) {
                continue;
            }

            let kernel = crate::functions::compat::kernels::for_function(operator.code).unwrap();
            let call =
                Call { session: runtime, args: &[type_oid; 2], ret: operator.result, variadic: false, want: None };
            for (left, right) in pairs(&values[..values.len() - 1]) {
                let fast = match operator.result {
                    rupg_types::oid::BOOL => {
                        function.test(left, right, runtime).map(|truth| Value::Bool(truth.unwrap()))
                    }
                    _ => function.call_binary(left, right, runtime),
                };
                let general = kernel(&call, &[left.clone(), right.clone()]);
                assert_eq!(describe(fast), describe(general), "{left:?} {} {right:?}", operator.name);
            }
        }
    });
}

#[test]
fn keys_compare_as_the_operators_do() {
    each_type(|type_oid, values, runtime| {
        let less = catalog::operator(default_operators(type_oid).unwrap().1).unwrap().function;
        let less = Function::new(less, vec![type_oid; 2], rupg_types::oid::BOOL, runtime).unwrap();
        for (left, right) in pairs(values) {
            let is_less = !left.is_null() && less.test(left, right, runtime).unwrap().unwrap_or(true);
            let mut order = SortOrder::ascending(type_oid);
            for (first, second) in [(left, right), (right, left)] {
                let mut low = Vec::new();
                let mut high = Vec::new();
                order.encode(first, runtime, &mut low).and(order.encode(second, runtime, &mut high)).unwrap();
                assert_eq!(low < high, is_less, "{first:?} and {second:?} by {order:?}");
                assert_eq!(high.starts_with(&low), low == high, "{first:?} is a prefix of {second:?}");
                assert_eq!(order.compare(first, second, runtime).unwrap(), low.cmp(&high));
                order.descending = true;
                order.nulls_first = true;
            }
        }
    });
}

#[test]
fn serialized_values_come_back_exactly() {
    each_type(|type_oid, values, _| {
        let row = record_of(vec![type_oid; values.len()], values.to_vec());
        for value in values.iter().chain([&row, &Value::Text("x".repeat(255))]) {
            let mut bytes = Vec::new();
            serialize(value, &mut bytes);
            let mut rest = &bytes[..];
            assert_eq!(format!("{:?}", deserialize(&mut rest).unwrap()), format!("{value:?}"));
            assert!(rest.is_empty() && deserialize(&mut &bytes[..bytes.len() - 1]).is_err());
        }
    });
}
