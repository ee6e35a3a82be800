//! CREATE and ALTER of text search configurations and dictionaries (manual, 12.6 and 12.7). The only parser is the
//! built-in one, and the only template that is not built in is that of the extension `unaccent`.

use std::{collections::BTreeMap, sync::Arc};

use pg::{
    Address, ObjectKind, Result, SqlState,
    ast::{AlterTSConfigurationStmt, DefElem, DefineStmt, List, Node},
    catalog::{implementations::TOKEN_TYPES, *},
    oids::{self, is_user_defined},
};

use super::{
    definer::Definer,
    options::{self, duplicate_key_with_detail, invalid_object, invalid_value, not_yet, syntax, undefined},
    writer::{Writer, require_row},
};
use crate::{
    deparse::{identifier, literal},
    syntax::{names, nodes},
};

/// `pg_ts_parser.oid` of the parser `default`.
const DEFAULT_PARSER: u32 = 3722;

fn missing<T>(noun: &str, parts: &[&str], row: Option<T>) -> Result<T> {
    row.ok_or_else(|| undefined(format!("text search {noun} \"{}\" does not exist", parts.join("."))))
}

pub(super) fn find_configuration(definer: &Definer<'_>, parts: &[&str]) -> Result<Arc<TextSearchConfiguration>> {
    missing(
        "configuration",
        parts,
        definer.search(parts, |namespace, name| definer.catalog().text_search_configuration_named(namespace, name))?,
    )
}

pub(super) fn find_dictionary(definer: &Definer<'_>, parts: &[&str]) -> Result<u32> {
    let row =
        definer.search(parts, |namespace, name| definer.catalog().text_search_dictionary_named(namespace, name))?;
    Ok(missing("dictionary", parts, row)?.oid)
}

pub(super) fn find_template(definer: &Definer<'_>, parts: &[&str]) -> Result<Arc<TextSearchTemplate>> {
    missing(
        "template",
        parts,
        definer.search(parts, |namespace, name| definer.catalog().text_search_template_named(namespace, name))?,
    )
}

pub(super) fn find_parser(definer: &Definer<'_>, parts: &[&str]) -> Result<u32> {
    let is_default =
        |namespace: u32, name: &str| ((namespace, name) == (oids::PG_CATALOG, "default")).then_some(DEFAULT_PARSER);
    missing("parser", parts, definer.search(parts, is_default)?)
}

/// Returns the error for a new object whose name is taken. `prefix` is that of the columns of its system table.
fn name_taken(table: &str, prefix: &str, (namespace, name): (u32, &str)) -> pg::Error {
    let detail = format!("Key ({prefix}name, {prefix}namespace)=({name}, {namespace}) already exists.");
    duplicate_key_with_detail(&format!("{table}_{prefix}name_index"), detail)
}

pub(super) fn create_configuration(definer: &mut Definer<'_>, create: &DefineStmt) -> Result<Definition> {
    let (namespace, name) = definer.creation_name(&names(&create.defnames))?;
    let mut parser = None;
    let mut original = None;
    for (name, option) in options::all(&create.definition) {
        match name {
            "parser" => parser = Some(find_parser(definer, &options::dotted_name(option)?)?),
            "copy" => original = Some(find_configuration(definer, &options::dotted_name(option)?)?),
            _ => return Err(syntax(format!("text search configuration parameter \"{name}\" not recognized"))),
        }
    }

    let (parser, mappings) = match (parser, original) {
        (Some(_), Some(_)) => return Err(syntax("cannot specify both PARSER and COPY options")),
        (Some(parser), None) => (parser, BTreeMap::new()),
        (None, Some(original)) => (original.parser, original.mappings.clone()),
        (None, None) => return Err(invalid_object("text search parser is required")),
    };
    if !definer.is_loading() && definer.catalog().text_search_configuration_named(namespace, name).is_some() {
        return Err(name_taken("pg_ts_config", "cfg", (namespace, name)));
    }

    let mut definition = Definition::new(definer.id);
    definition.push(TextSearchConfiguration { oid: definer.id, name: name.to_owned(), namespace, parser, mappings });
    Ok(definition)
}

pub(super) fn create_dictionary(definer: &mut Definer<'_>, create: &DefineStmt) -> Result<Definition> {
    let (namespace, name) = definer.creation_name(&names(&create.defnames))?;
    let template = options::last(&create.definition, &["template"])
        .ok_or_else(|| invalid_object("text search template is required"))?;
    let template = find_template(definer, &options::dotted_name(template)?)?;
    let others = Vec::from_iter(options::all(&create.definition).filter(|(name, _)| *name != "template"));
    let options = stored_options(definer, &template, &others)?;
    if !definer.is_loading() && definer.catalog().text_search_dictionary_named(namespace, name).is_some() {
        return Err(name_taken("pg_ts_dict", "dict", (namespace, name)));
    }

    let mut definition = Definition::new(definer.id);
    definition.push(TextSearchDictionary {
        oid: definer.id,
        name: name.to_owned(),
        namespace,
        template: template.oid,
        options,
    });
    Ok(definition)
}

/// Validates the options of a dictionary, and returns them as `pg_ts_dict.dictinitoption` has them.
fn stored_options(
    definer: &Definer<'_>,
    template: &TextSearchTemplate,
    all: &[(&str, &DefElem)],
) -> Result<Option<String>> {
    if !definer.is_loading() {
        check_options(template, all)?;
    }
    let assignment = |(name, option): &(&str, &DefElem)| {
        let is_number = matches!(option.arg, Some(Node::Integer(_) | Node::Float(_)));
        options::text(option)
            .map(|text| format!("{} = {}", identifier(name), if is_number { text } else { literal(&text) }))
    };
    Ok(Some(all.iter().map(assignment).collect::<Result<Vec<_>>>()?.join(", ")).filter(|text| !text.is_empty()))
}

fn check_options(template: &TextSearchTemplate, all: &[(&str, &DefElem)]) -> Result<()> {
    // The noun in messages, and the options with their spellings. The first option may be required.
    let (noun, spellings, is_required): (_, &[&str], _) = match template.name.as_str() {
        _ if is_user_defined(template.oid) => ("Unaccent", &["Rules"], true),
        "simple" => ("simple dictionary", &["StopWords", "Accept"], false),
        "snowball" => ("Snowball", &["Language", "StopWords"], true),
        name => return Err(not_yet(&format!("a dictionary of the template {name}"))),
    };

    for (at, (name, option)) in all.iter().enumerate() {
        let spelling = spellings.iter().find(|spelling| spelling.to_ascii_lowercase() == *name);
        let spelling = spelling.ok_or_else(|| invalid_value(format!("unrecognized {noun} parameter: \"{name}\"")))?;
        if all[..at].iter().any(|(other, _)| other == name) {
            return Err(invalid_value(format!("multiple {spelling} parameters")));
        }

        let value = options::text(option)?;
        match *name {
            "accept" => drop(options::boolean(option)?),
            "stopwords" => pg::catalog::implementations::check_stop_words(&value)?,
            "language" if !pg::catalog::implementations::has_stemmer(&value) => {
                return Err(undefined(format!(
                    "no Snowball stemmer available for language \"{value}\" and encoding \"UTF8\""
                )));
            }
            "rules" if value != "unaccent" => return Err(not_yet("a file of unaccent rules")),
            _ => {}
        }
    }

    if is_required && !all.iter().any(|(name, _)| name.eq_ignore_ascii_case(spellings[0])) {
        return Err(invalid_value(format!("missing {} parameter", spellings[0])));
    }
    Ok(())
}

/// Sets the options of a dictionary, and removes those that are given without a value.
fn alter_options(definer: &Definer<'_>, row: &mut TextSearchDictionary, changes: &List) -> Result<()> {
    let stored =
        row.options.as_ref().map(|text| pg::parse(&format!("ALTER TEXT SEARCH DICTIONARY d ({text})"))).transpose()?;
    let mut all = match stored.as_ref().and_then(|stored| stored.first()).map(|parsed| parsed.node()) {
        Some(Node::AlterTSDictionaryStmt(stored)) => Vec::from_iter(options::all(&stored.options)),
        _ => Vec::new(),
    };

    for (name, option) in options::all(changes) {
        all.retain(|(other, _)| *other != name);
        if option.arg.is_some() {
            all.push((name, option));
        }
    }
    row.options = stored_options(definer, &*require_row(definer.catalog().text_search_template(row.template))?, &all)?;
    Ok(())
}

fn alter_mappings(
    definer: &mut Definer<'_>,
    row: &mut TextSearchConfiguration,
    alter: &AlterTSConfigurationStmt,
) -> Result<()> {
    let mut tokens = BTreeMap::new();
    for name in names(&alter.tokentype) {
        let token = (1..).zip(TOKEN_TYPES).find(|(_, (alias, _))| *alias == name);
        tokens.insert(token.ok_or_else(|| invalid_value(format!("token type \"{name}\" does not exist")))?.0, name);
    }

    let lists =
        nodes(&alter.dicts).filter_map(|name| if let Node::List(parts) = name { Some(names(parts)) } else { None });
    let dictionaries = lists.map(|parts| find_dictionary(definer, &parts)).collect::<Result<Vec<_>>>()?;
    if alter.replace
        && let [old, new] = &dictionaries[..]
    {
        let lists = row.mappings.iter_mut().filter(|(token, _)| tokens.is_empty() || tokens.contains_key(token));
        for oid in lists.flat_map(|(_, list)| list).filter(|oid| **oid == *old) {
            *oid = *new;
        }
        return Ok(());
    }

    for (token, name) in tokens {
        match row.mappings.remove(&token) {
            None if dictionaries.is_empty() => {
                definer.skip_if(
                    alter.missing_ok,
                    undefined(format!("mapping for token type \"{name}\" does not exist")),
                )?;
            }
            Some(_) if dictionaries.is_empty() => {}
            Some(_) if !alter.r#override => {
                let detail = format!("Key (mapcfg, maptokentype, mapseqno)=({}, {token}, 1) already exists.", row.oid);
                return Err(duplicate_key_with_detail("pg_ts_config_map_index", detail));
            }
            _ => drop(row.mappings.insert(token, dictionaries.clone())),
        }
    }
    Ok(())
}

pub(super) fn alter(definer: &mut Definer<'_>, definition: &mut Definition, node: &Node) -> Result<()> {
    let catalog = definer.catalog();
    if let Some(row) = definition.all_mut::<TextSearchDictionary>().next() {
        return match node {
            Node::AlterTSDictionaryStmt(alter) => alter_options(definer, row, &alter.options),
            _ => definer.relocate(
                node,
                (&mut row.namespace, &mut row.name),
                SqlState::DUPLICATE_OBJECT,
                |namespace, name| {
                    catalog
                        .text_search_dictionary_named(namespace, name)
                        .map(|_| format!("text search dictionary \"{name}\""))
                },
            ),
        };
    }

    let row = require_row(definition.all_mut::<TextSearchConfiguration>().next())?;
    match node {
        Node::AlterTSConfigurationStmt(alter) => alter_mappings(definer, row, alter),
        _ => definer.relocate(
            node,
            (&mut row.namespace, &mut row.name),
            SqlState::DUPLICATE_OBJECT,
            |namespace, name| {
                catalog
                    .text_search_configuration_named(namespace, name)
                    .map(|_| format!("text search configuration \"{name}\""))
            },
        ),
    }
}

/// Adds the dictionary and the template that come with an extension's function of a `regdictionary`, and have its name.
pub(super) fn add_extension_dictionary(definer: &Definer<'_>, definition: &mut Definition, function: &Function) {
    let name = function.name.clone();
    let namespace = function.namespace;
    let oid = definer.part_oid(&Part::Dictionary);
    let template = definer.part_oid(&Part::Template);
    let options = Some("rules = 'unaccent'".to_owned());
    definition.push(TextSearchDictionary { oid, name: name.clone(), namespace, template, options });
    definition.push(TextSearchTemplate { oid: template, name, namespace, init: 0, lexize: function.oid });
}

/// Records the dependencies of the dictionaries and templates in a definition.
pub(super) fn add_extension_dependencies(writer: &mut Writer<'_>, definition: &Definition) {
    for row in definition.all::<TextSearchDictionary>() {
        writer.uses(Address::new(PG_TS_DICT, row.oid), PG_NAMESPACE, [row.namespace]);
        writer.uses(Address::new(PG_TS_DICT, row.oid), PG_TS_TEMPLATE, [row.template]);
    }
    for row in definition.all::<TextSearchTemplate>() {
        writer.uses(Address::new(PG_TS_TEMPLATE, row.oid), PG_NAMESPACE, [row.namespace]);
        writer.uses(Address::new(PG_TS_TEMPLATE, row.oid), PG_PROC, [row.lexize]);
    }
}

pub(super) fn write(writer: &mut Writer<'_>, definition: &Definition) -> Result<()> {
    if let Some(row) = definition.first::<TextSearchDictionary>() {
        let name = writer.identify(ObjectKind::TextSearchDictionary, row.namespace, &row.name)?;
        let template = require_row(writer.new.text_search_template(row.template))?;
        let options = row.options.as_ref().map_or_else(String::new, |options| format!(", {options}"));
        add_extension_dependencies(writer, definition);
        let template = writer.qualified(template.namespace, &template.name)?;
        writer.push(format!("CREATE TEXT SEARCH DICTIONARY {name} (TEMPLATE = {template}{options})"));
        return Ok(());
    }

    let row = require_row(definition.first::<TextSearchConfiguration>())?;
    let name = writer.identify(ObjectKind::TextSearchConfiguration, row.namespace, &row.name)?;
    let address = Address::new(PG_TS_CONFIG, row.oid);
    writer.uses(address, PG_NAMESPACE, [row.namespace]);
    writer.push(format!("CREATE TEXT SEARCH CONFIGURATION {name} (PARSER = pg_catalog.\"default\")"));

    let mut tokens = BTreeMap::<&[u32], Vec<String>>::new();
    for (token, (alias, _)) in (1..).zip(TOKEN_TYPES) {
        if let Some(list) = row.mappings.get(&token) {
            tokens.entry(list).or_default().push(format!("\"{alias}\""));
        }
    }

    for (list, tokens) in tokens {
        writer.uses(address, PG_TS_DICT, list.iter().copied());
        let dictionary = |oid: &u32| {
            require_row(writer.new.text_search_dictionary(*oid))
                .and_then(|row| writer.qualified(row.namespace, &row.name))
        };
        let list = list.iter().map(dictionary).collect::<Result<Vec<_>>>()?.join(", ");
        writer
            .push(format!("ALTER TEXT SEARCH CONFIGURATION {name} ADD MAPPING FOR {} WITH {list}", tokens.join(", ")));
    }
    Ok(())
}
