//! Enum types (manual, 8.7).
//!
//! The stored statement lists the labels in their order. Their oids and sort orders are stored as the type's parts.

use std::collections::BTreeSet;

use pg::{
    Error, Result,
    ast::{AlterEnumStmt, CreateEnumStmt},
    catalog::{Definition, EnumLabel, Part, Type, TypeKind},
    oids, pg_error,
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

fn check_label(label: &str) -> Result<()> {
    if label.len() > MAX_LABEL {
        return Err(pg_error!(INVALID_NAME, "invalid enum label \"{label}\"")
            .with_detail(format!("Labels must be {MAX_LABEL} bytes or less.")));
    }
    Ok(())
}

pub(crate) fn create(definer: &mut Definer<'_>, create: &CreateEnumStmt) -> Result<Definition> {
    let (namespace, name) = super::creation_name(definer, &names(&create.typeName))?;
    let id = definer.id;
    let array = definer.part_oid(&Part::Array);

    let stored = definer.stored.map(|stored| stored.parts.labels()).unwrap_or_default();
    let mut labels = Vec::new();
    let mut texts = BTreeSet::new();
    for (at, label) in names(&create.vals).into_iter().enumerate() {
        check_label(label)?;
        if !texts.insert(label) {
            let detail = format!("Key (enumtypid, enumlabel)=({id}, {label}) already exists.");
            return Err(duplicate_key_with_detail("pg_enum_typid_label_index", detail));
        }
        let (sort_order, oid) = stored.get(at).copied().unwrap_or_else(|| ((at + 1) as f32, oids::provisional()));
        labels.push(EnumLabel { oid, sort_order, label: label.to_owned() });
    }

    let mut definition = Definition::new(id);
    definition.push_with_array(Type { array, ..Type::new(id, namespace, name, TypeKind::Enum(labels)) });
    Ok(definition)
}

pub(super) fn alter(definer: &mut Definer<'_>, definition: &mut Definition, alter: &AlterEnumStmt) -> Result<()> {
    let Some(Type { kind: TypeKind::Enum(labels), .. }) = definition.all_mut::<Type>().next() else {
        return Err(Error::internal("an altered enum has no labels"));
    };
    let new = alter.newVal.as_deref().unwrap_or_default();
    check_label(new)?;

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

    let sort_order = sort_order(labels, at);
    labels.insert(at, EnumLabel { oid: oids::provisional(), sort_order, label: new.to_owned() });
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

pub(super) fn write(writer: &mut Writer<'_>, name: &str, labels: &[EnumLabel]) {
    let labels = Vec::from_iter(labels.iter().map(|label| literal(&label.label)));
    writer.push(format!("CREATE TYPE {name} AS ENUM ({})", labels.join(", ")));
}
