//! The stored form of the oids of an object's parts.

use pg::catalog::{Part, PartOids};
use prost::Message;

#[derive(Clone, PartialEq, Message)]
pub(super) struct PartRecord {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(uint32, tag = "2")]
    kind: u32,
    #[prost(uint32, repeated, tag = "3")]
    numbers: Vec<u32>,
    #[prost(string, tag = "4")]
    name: String,
}

fn encode_part((part, oid): (&Part, u32)) -> PartRecord {
    let record = |kind, numbers: &[u32]| PartRecord { oid, kind, numbers: numbers.to_vec(), name: String::new() };
    let unsigned = |number: &i16| u32::from(number.cast_unsigned());
    match part {
        Part::Array => record(0, &[]),
        Part::RowType => record(1, &[]),
        Part::Rule => record(2, &[]),
        Part::Default(column) => record(3, &[unsigned(column)]),
        Part::Label(order) => record(4, &[*order]),
        Part::DomainConstraint(name) => PartRecord { name: name.clone(), ..record(5, &[]) },
        Part::Constraint => record(6, &[]),
        Part::Multirange => record(7, &[]),
        Part::MultirangeArray => record(8, &[]),
        Part::Constructor(at) => record(9, &[*at]),
        Part::Cast(at) => record(10, &[*at]),
        Part::Operator(name, [left, right], at) => {
            PartRecord { name: name.clone(), ..record(11, &[*left, *right, *at]) }
        }
        Part::Family => record(12, &[]),
        Part::FamilyOperator([left, right], strategy) => record(13, &[*left, *right, unsigned(strategy)]),
        Part::FamilyFunction([left, right], number) => record(14, &[*left, *right, unsigned(number)]),
        Part::Dictionary => record(15, &[]),
        Part::Template => record(16, &[]),
    }
}

fn decode_part(record: PartRecord) -> Option<(Part, u32)> {
    let signed = |number: u32| u16::try_from(number).ok().map(u16::cast_signed);
    let part = match (record.kind, &record.numbers[..]) {
        (0, []) => Part::Array,
        (1, []) => Part::RowType,
        (2, []) => Part::Rule,
        (3, &[column]) => Part::Default(signed(column)?),
        (4, &[order]) => Part::Label(order),
        (5, []) => Part::DomainConstraint(record.name),
        (6, []) => Part::Constraint,
        (7, []) => Part::Multirange,
        (8, []) => Part::MultirangeArray,
        (9, &[at]) => Part::Constructor(at),
        (10, &[at]) => Part::Cast(at),
        (11, &[left, right, at]) => Part::Operator(record.name, [left, right], at),
        (12, []) => Part::Family,
        (13, &[left, right, strategy]) => Part::FamilyOperator([left, right], signed(strategy)?),
        (14, &[left, right, number]) => Part::FamilyFunction([left, right], signed(number)?),
        (15, []) => Part::Dictionary,
        (16, []) => Part::Template,
        _ => return None,
    };
    Some((part, record.oid))
}

pub(super) fn encode(parts: &PartOids) -> Vec<PartRecord> {
    parts.iter().map(encode_part).collect()
}

/// Returns `None` if a part is of no known kind.
pub(super) fn decode(records: Vec<PartRecord>) -> Option<PartOids> {
    records.into_iter().map(decode_part).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_part_decodes_to_the_part_that_encodes_it() {
        for kind in 0..=16 {
            let records = [&[][..], &[7], &[u32::MAX, 8, 9]].map(|numbers| PartRecord {
                oid: u32::MAX,
                kind,
                numbers: numbers.to_vec(),
                name: String::new(),
            });
            let valid = Vec::from_iter(records.into_iter().filter(|record| decode_part(record.clone()).is_some()));
            assert_eq!(valid.len(), 1);
            assert_eq!(encode(&decode(valid.clone()).unwrap()), valid);
        }
    }
}
