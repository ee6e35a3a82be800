//! Enum types (manual, 8.7).
//!
//! As in PostgreSQL, labels with even oids are in the order of their oids. The labels of CREATE TYPE take the even
//! oids, and a later one takes the next oid that keeps this rule.

use pg::{
    Error, Result, SqlState,
    ast::{AlterEnumStmt, CreateEnumStmt},
    catalog::{Definition, EnumLabel, Type, TypeKind},
    oids,
};

use crate::{
    define::{
        definer::Definer,
        options::{duplicate, duplicate_key_with_detail, invalid_value},
        writer::Writer,
    },
    deparse::literal,
    syntax::names,
};

/// The most bytes of a label.
const MAX_LABEL: usize = 63;

fn check_label(label: &str, oid: u32, id: u32) -> Result<()> {
    if label.len() > MAX_LABEL {
        return Err(Error::new(SqlState::INVALID_NAME, format!("invalid enum label \"{label}\""))
            .with_detail(format!("Labels must be {MAX_LABEL} bytes or less.")));
    }
    if oids::object_of(oid) == Some(id) {
        Ok(())
    } else {
        Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "there are no oids left for another label of this enum type"))
    }
}

pub(crate) fn create(definer: &mut Definer<'_>, create: &CreateEnumStmt) -> Result<Definition> {
    let (namespace, name) = super::creation_name(definer, &names(&create.typeName))?;
    let first = definer.first_oid();
    let mut labels = Vec::<EnumLabel>::new();
    for (number, label) in (1..).zip(names(&create.vals)) {
        let oid = first + 2 * number;
        if !definer.is_loading() {
            check_label(label, oid, definer.id)?;
            if labels.iter().any(|other| other.label == label) {
                let detail = format!("Key (enumtypid, enumlabel)=({}, {label}) already exists.", first + 1);
                return Err(duplicate_key_with_detail("pg_enum_typid_label_index", detail));
            }
        }
        labels.push(EnumLabel { oid, sort_order: number as f32, label: label.to_owned() });
    }

    let mut definition = Definition::new(definer.id);
    definition.push_with_array(Type { array: first, ..Type::new(first + 1, namespace, name, TypeKind::Enum(labels)) });
    Ok(definition)
}

pub(super) fn alter(definer: &mut Definer<'_>, definition: &mut Definition, alter: &AlterEnumStmt) -> Result<()> {
    let id = definition.id;
    let Some(Type { oid, kind: TypeKind::Enum(labels), .. }) = definition.all_mut::<Type>().next() else {
        return Err(Error::internal("an altered enum has no labels"));
    };
    let new = alter.newVal.as_deref().unwrap_or_default();
    check_label(new, *oid, id)?;

    let place = |label: &str| {
        let at = labels.iter().position(|other| other.label == label);
        at.ok_or_else(|| invalid_value(format!("\"{label}\" is not an existing enum label")))
    };
    let renamed = alter.oldVal.as_deref().map(place).transpose()?;
    if place(new).is_ok() {
        return definer.skip_if(alter.skipIfNewValExists, duplicate(format!("enum label \"{new}\" already exists")));
    }
    if let Some(at) = renamed {
        labels[at].label = new.to_owned();
        return Ok(());
    }

    let neighbor = alter.newValNeighbor.as_deref().map(place).transpose()?;
    let at = neighbor.map_or(labels.len(), |at| at + usize::from(alter.newValIsAfter));

    let next = labels.iter().map(|label| label.oid).max().unwrap_or(*oid) + 1;
    let is_before_even = labels[at..].iter().any(|label| label.oid.is_multiple_of(2));
    let oid = next + u32::from(next.is_multiple_of(2) && is_before_even);
    if !definer.is_loading() {
        check_label(new, oid, id)?;
    }

    let sort_order = sort_order(labels, at);
    labels.insert(at, EnumLabel { oid, sort_order, label: new.to_owned() });
    Ok(())
}

/// Returns the sort order for a new label at position `at`. Renumbers the labels if its neighbours leave no room.
fn sort_order(labels: &mut [EnumLabel], at: usize) -> f32 {
    let order = |at: usize| labels.get(at).map(|label| label.sort_order);
    match (at.checked_sub(1).and_then(order), order(at)) {
        (None, None) => 1.0,
        (Some(last), None) => last + 1.0,
        (None, Some(first)) => first - 1.0,
        (Some(before), Some(after)) => {
            let middle = (before + after) / 2.0;
            if before < middle && middle < after {
                return middle;
            }
            for (number, label) in (1..).zip(labels) {
                label.sort_order = number as f32;
            }
            at as f32 + 0.5
        }
    }
}

/// Writes the labels in the order of their oids, which they then get again.
pub(super) fn write(writer: &mut Writer<'_>, name: &str, oid: u32, labels: &[EnumLabel]) {
    let mut by_oid = Vec::from_iter(labels.iter().enumerate());
    by_oid.sort_by_key(|(_, label)| label.oid);
    let count = (0..).zip(&by_oid).take_while(|(number, (_, label))| label.oid == oid + 1 + 2 * number).count();
    let first = Vec::from_iter(by_oid[..count].iter().map(|(_, label)| literal(&label.label)));
    writer.push(format!("CREATE TYPE {name} AS ENUM ({})", first.join(", ")));

    for (at, label) in &by_oid[count..] {
        let next = labels[*at..].iter().find(|other| other.oid < label.oid);
        let place = next.map_or_else(String::new, |next| format!(" BEFORE {}", literal(&next.label)));
        writer.push(format!("ALTER TYPE {name} ADD VALUE {}{place}", literal(&label.label)));
    }
}
