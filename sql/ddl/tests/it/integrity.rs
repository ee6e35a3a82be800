//! Tests of the comparison of an index with its table.

use bytes::Bytes;
use ddl::integrity::index::IndexDigest;
use table::codec::Entry;

#[test]
fn a_digest_names_each_wrong_entry_and_few_others() {
    let key = |number: u32| Bytes::from(number.to_be_bytes().to_vec());
    let mut digest = IndexDigest::default();
    let store = |digest: &mut IndexDigest, number, value| digest.subtract_stored(&key(number), value);
    let expect = |digest: &mut IndexDigest, number| {
        digest.add_expected(&Entry { key: key(number), value: "row".into(), unique: false });
    };
    (0..10_000).for_each(|number| expect(&mut digest, number));
    (0..10_000).rev().for_each(|number| store(&mut digest, number, b"row"));
    assert!(digest.is_match());
    let [missing, dangling, wrong_value, duplicate] = [10_000, 10_001, 10_002, 7];
    [missing, wrong_value, duplicate].into_iter().for_each(|number| expect(&mut digest, number));
    store(&mut digest, dangling, b"row");
    store(&mut digest, wrong_value, b"another row");
    assert!([missing, dangling, wrong_value, duplicate].iter().all(|number| digest.may_differ(&key(*number))));
    assert!((0..10_000).filter(|number| digest.may_differ(&key(*number))).count() < 40);
}
