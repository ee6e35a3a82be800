//! What kernels read beside their arguments: the fields of composite types, and text search objects.
//!
//! They take both from a `rupg_catalog::Catalog`. A thread builds a small one when a kernel first asks for it, from the
//! [registered types](super::types) and the current catalog. It resolves no name of a statement.

use std::{
    cell::{OnceCell, RefCell},
    rc::Rc,
    sync::LazyLock,
};

use rupg_catalog::{
    Catalog as KernelCatalog, Column, Function, NewRelation, SequenceData, SequenceInfo, TsConfig, TsDictionary,
    TsTemplate,
};
use rupg_common::Result;
use rupg_types::oid;

use super::types::{registered_relations, relations_version};
use crate::{
    catalog::{self, Catalog, Relation, TextSearchConfiguration, TextSearchDictionary, TextSearchTemplate, builtin},
    oids::{self, OWNER},
};

/// The generation of the current catalog, and the version of the registered relations.
type Version = (u64, u64);

thread_local! {
    static LATEST: RefCell<Option<(Version, Rc<KernelCatalog>)>> = const { RefCell::new(None) };
}

/// The versions of the kernels' catalog that one runtime has lent out. Each lives as long as the runtime.
#[derive(Default)]
pub(crate) struct KernelContext(OnceCell<Box<(Version, Rc<KernelCatalog>, KernelContext)>>);

impl KernelContext {
    /// Returns the kernels' view of `catalog`.
    pub(crate) fn get(&self, catalog: &dyn Catalog) -> &KernelCatalog {
        let version = (catalog.generation(), relations_version());
        let mut link = self;
        loop {
            let entry = link.0.get_or_init(|| Box::new((version, latest(version, catalog), KernelContext::default())));
            if entry.0 == version {
                return &entry.1;
            }
            link = &entry.2;
        }
    }
}

fn latest(version: Version, catalog: &dyn Catalog) -> Rc<KernelCatalog> {
    if let Some((_, cached)) = LATEST.with_borrow(Clone::clone).filter(|(cached, _)| *cached == version) {
        return cached;
    }

    static LANGUAGES: LazyLock<KernelCatalog> = LazyLock::new(|| {
        let mut target = KernelCatalog::new();
        let rows = builtin::text_search();
        for row in rows.all::<TextSearchTemplate>() {
            _ = add_template(&mut target, row);
        }
        for row in rows.all::<TextSearchDictionary>() {
            _ = add_dictionary(&mut target, row);
        }
        for row in rows.all::<TextSearchConfiguration>() {
            _ = add_configuration(&mut target, row);
        }
        target
    });

    // An object that cannot be added is left out, so only the kernel that needs it fails.
    let mut target = LANGUAGES.clone();
    for row in catalog.user_rows::<TextSearchDictionary>() {
        add_schema(&mut target, row.namespace, catalog);
        _ = add_dictionary(&mut target, &row);
    }
    for row in catalog.user_rows::<TextSearchConfiguration>() {
        add_schema(&mut target, row.namespace, catalog);
        _ = add_configuration(&mut target, &row);
    }
    for relation in registered_relations() {
        _ = add_fields(&mut target, &relation);
    }

    let target = Rc::new(target);
    LATEST.set(Some((version, Rc::clone(&target))));
    target
}

/// Returns true for the text search objects that the kernels have built in.
fn is_kernels_own(object: u32) -> bool {
    object < super::FIRST_OTHER_TYPE
}

fn add_schema(target: &mut KernelCatalog, namespace: u32, catalog: &dyn Catalog) {
    if let Some(schema) = catalog.schema(namespace).filter(|_| !is_kernels_own(namespace)) {
        target.set_next_oid(namespace);
        _ = target.create_schema(&schema.name, OWNER);
    }
}

/// Adds a template with its `init` function, by whose symbol the kernels recognise it.
fn add_template(target: &mut KernelCatalog, row: &TextSearchTemplate) -> Result<()> {
    if is_kernels_own(row.oid) {
        return Ok(());
    }

    let symbol = catalog::function(row.init).map_or_else(|| format!("d{}_init", row.name), |init| init.source.clone());
    let init = Function {
        oid: 0,
        name: symbol.clone(),
        namespace: row.namespace,
        owner: OWNER,
        lang: oids::C,
        cost: 1.0,
        rows: 0,
        support: 0,
        kind: b'f',
        strict: true,
        leakproof: false,
        volatile: b'v',
        parallel: b'u',
        rettype: oid::INTERNAL,
        retset: false,
        argtypes: vec![oid::INTERNAL],
        allargtypes: Vec::new(),
        argmodes: Vec::new(),
        argnames: Vec::new(),
        argdefaults: None,
        nargdefaults: 0,
        src: symbol,
        bin: String::new(),
        body: None,
        config: Vec::new(),
        secdef: false,
    };

    target.set_next_oid(row.init);
    target.create_function(init, &[])?;

    target.set_next_oid(row.oid);
    let TextSearchTemplate { namespace, init, lexize, .. } = *row;
    target.create_ts_template(TsTemplate { oid: 0, name: row.name.clone(), namespace, init, lexize }).map(drop)
}

fn add_dictionary(target: &mut KernelCatalog, row: &TextSearchDictionary) -> Result<()> {
    if is_kernels_own(row.oid) {
        return Ok(());
    }
    let TextSearchDictionary { oid, name, namespace, template, options } = row.clone();
    target.set_next_oid(oid);
    target.create_ts_dictionary(TsDictionary { oid: 0, name, namespace, owner: OWNER, template, options }).map(drop)
}

fn add_configuration(target: &mut KernelCatalog, row: &TextSearchConfiguration) -> Result<()> {
    if is_kernels_own(row.oid) {
        return Ok(());
    }

    let name = row.name.clone();
    let namespace = row.namespace;
    let parser = row.parser;
    target.set_next_oid(row.oid);
    target.create_ts_config(TsConfig { oid: 0, name, namespace, owner: OWNER, parser }, &[])?;
    for (token, dictionaries) in &row.mappings {
        target.add_ts_mapping(row.oid, &[*token], dictionaries, false);
    }
    Ok(())
}

/// Adds the fields of a composite type. They become the columns of a sequence, the one relation without a row type.
fn add_fields(target: &mut KernelCatalog, relation: &Relation) -> Result<()> {
    let columns = relation.columns.iter().map(|field| Column::new(field.name.as_str(), field.ty, field.typmod, 0));
    let name = relation.oid.to_string();
    let file = relation.oid;
    let ty = oid::INT8;
    let data = SequenceData::new(1);
    target.set_next_oid(relation.oid);
    target.create_sequence(
        NewRelation { namespace: oids::PUBLIC, name, owner: OWNER, columns: columns.collect() },
        SequenceInfo { ty, start: 1, increment: 1, max: 1, min: 1, cache: 1, cycle: false, file, data },
    )?;
    Ok(())
}
