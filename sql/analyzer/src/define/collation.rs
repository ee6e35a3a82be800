//! CREATE and ALTER COLLATION (manual, 23.2).

use pg::{
    Address, Error, ObjectKind, Result, SqlState,
    ast::{DefineStmt, List, Node},
    catalog::{Collation, Definition, PG_COLLATION, PG_NAMESPACE},
    collation::{self, CollationDefinition, LocaleProvider},
    pg_bail,
};

use super::{
    definer::Definer,
    options::{self, duplicate, invalid_object, not_yet, syntax},
    writer::{Writer, require_row},
};
use crate::{
    deparse::literal,
    syntax::{names, position},
};

const OPTIONS: [&str; 8] =
    ["from", "provider", "locale", "lc_collate", "lc_ctype", "deterministic", "rules", "version"];

fn check_options(list: &List) -> Result<()> {
    for (at, (name, option)) in options::all(list).enumerate() {
        if !OPTIONS.contains(&name) {
            return Err(syntax(format!("collation attribute \"{name}\" not recognized"))
                .with_position(position(option.location)));
        }
        if options::all(list).take(at).any(|(other, _)| other == name) {
            return Err(options::conflicting(option));
        }
    }

    let has = |names: &[&str]| options::last(list, names).is_some();
    let detail = match () {
        _ if has(&["locale"]) && has(&["lc_collate", "lc_ctype"]) => {
            "LOCALE cannot be specified together with LC_COLLATE or LC_CTYPE."
        }
        _ if has(&["from"]) && list.len() > 1 => "FROM cannot be specified together with any other options.",
        _ if has(&["rules"]) => return Err(not_yet("a collation with RULES")),
        _ => return Ok(()),
    };
    Err(syntax("conflicting or redundant options").with_detail(detail))
}

/// Reads the options of CREATE COLLATION, other than FROM.
fn read(list: &List) -> Result<CollationDefinition> {
    let text = |name: &str| options::last(list, &[name]).map(options::text).transpose();
    let is_deterministic = options::last(list, &["deterministic"]).map_or(Ok(true), options::boolean)?;
    let name = text("provider")?.unwrap_or_else(|| "libc".to_owned());
    let provider = LocaleProvider::named(&name)
        .ok_or_else(|| invalid_object(format!("unrecognized collation provider: {name}")))?;

    let missing = |name: &str| Err(invalid_object(format!("parameter \"{name}\" must be specified")));
    let locale = match (text("locale")?, provider, text("lc_collate")?, text("lc_ctype")?) {
        (Some(locale), ..) => locale,
        (_, LocaleProvider::Icu | LocaleProvider::Builtin, ..) => return missing("locale"),
        (_, _, None, _) => return missing("lc_collate"),
        (.., None) => return missing("lc_ctype"),
        (_, _, Some(collate), Some(ctype)) if collate == ctype => collate,
        _ => return Err(not_yet("a collation with different LC_COLLATE and LC_CTYPE")),
    };

    if !is_deterministic && provider != LocaleProvider::Icu {
        pg_bail!(FEATURE_NOT_SUPPORTED, "nondeterministic collations not supported with this provider");
    }
    Ok(CollationDefinition { is_deterministic, ..CollationDefinition::new(provider, &locale) })
}

pub(super) fn create(definer: &mut Definer<'_>, create: &DefineStmt) -> Result<Definition> {
    let (namespace, name) = definer.creation_name(&names(&create.defnames))?;
    check_options(&create.definition)?;
    let original = options::last(&create.definition, &["from"]);
    let locale = match original {
        Some(option) => {
            let oid = definer.analyzer.collation_name(&options::dotted_name(option)?, None)?;
            let locale = definer.catalog().collation(oid).and_then(|row| row.definition.clone());
            locale.ok_or_else(|| invalid_object("collation \"default\" cannot be copied"))?
        }
        None => read(&create.definition)?,
    };

    if !definer.is_loading() {
        collation::Collator::admit(&locale, &definer.analyzer.session.user.session)?;
    }

    let oid = definer.id;
    let mut definition = Definition::new(definer.id);
    let rules = collation::Collation::new(oid, &locale)?;
    if !definer.is_loading()
        && let Some(existing) = definer.catalog().collation_named(namespace, name)
    {
        definer.existing = Some((existing.oid, name.to_owned()));
        let error = duplicate(format!("collation \"{name}\" already exists"));
        return definer.skip_if(create.if_not_exists, error).map(|()| Definition::default());
    }

    if let Some(tag) = locale.standard_form().filter(|_| original.is_none()) {
        let message = format!("using standard form \"{tag}\" for ICU locale \"{}\"", locale.locale);
        definer.notice(Error::new(SqlState::SUCCESSFUL_COMPLETION, message).as_notice());
    }
    definition.push(Collation { oid, name: name.to_owned(), namespace, definition: Some(locale), rules });
    Ok(definition)
}

pub(super) fn alter(definer: &mut Definer<'_>, definition: &mut Definition, node: &Node) -> Result<()> {
    let row = require_row(definition.all_mut::<Collation>().next())?;
    definer.relocate(node, (&mut row.namespace, &mut row.name), SqlState::DUPLICATE_OBJECT, |namespace, name| {
        definer.catalog().collation_named(namespace, name).map(|_| format!("collation \"{name}\""))
    })
}

pub(super) fn write(writer: &mut Writer<'_>, definition: &Definition) -> Result<()> {
    let row = require_row(definition.first::<Collation>())?;
    let name = writer.identify(ObjectKind::Collation, row.namespace, &row.name)?;
    writer.uses(Address::new(PG_COLLATION, row.oid), PG_NAMESPACE, [row.namespace]);

    let CollationDefinition { provider, locale, is_deterministic } = require_row(row.definition.as_ref())?;
    let provider = provider.name();
    let locale = literal(locale);
    writer.push(format!(
        "CREATE COLLATION {name} (provider = {provider}, locale = {locale}, deterministic = {is_deterministic})"
    ));
    Ok(())
}
