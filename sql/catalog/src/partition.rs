//! The typed keys and bounds of partitioned tables, and the constraints that follow from them. Pure logic, without I/O.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, LazyLock, Weak},
};

use analyzer::{
    Analyzer,
    ddl::Position,
    deparse::{Deparser, Rows},
    table::{ConstraintBuilder, bound_text, read_bound},
};
use parking_lot::Mutex;
use pg::{
    Runtime, SessionSnapshot,
    binding::{BOUND_PREFIX, parse_partition_bound, parse_partition_key},
    partition::{PartitionBound, PartitionBounds, PartitionKey},
};

use crate::{
    CatalogSnapshot, Table, TableDescriptor,
    aging_cache::AgingCache,
    binding::locate,
    error::{SqlError, SqlResult},
};

/// The most partitioned tables whose typed form is cached.
const MAX_CACHED: usize = 1024;

/// The typed form of each partitioned table, by the address of its descriptor. The descriptor changes whenever the table
/// gains or loses a partition. The weak reference keeps its address from being reused.
type Cache = AgingCache<usize, (Weak<TableDescriptor>, Arc<Partitioning>)>;
static CACHE: LazyLock<Mutex<Cache>> = LazyLock::new(|| Mutex::new(AgingCache::new(MAX_CACHED)));

/// The key of a partitioned table, and the bounds of its partitions.
struct Partitioning {
    /// The id of the table.
    table: u32,
    key: PartitionKey,
    order: Arc<PartitionBounds>,
    /// The bound of each of `order.partitions`.
    bounds: Vec<PartitionBound>,
    /// The stored text of each of those bounds.
    texts: Vec<String>,
}

impl Partitioning {
    /// Returns whether the text of a bound means the same under `key`. The values of a user's type may have changed.
    fn reads_bounds_like(&self, key: &PartitionKey) -> bool {
        let types = |key: &PartitionKey| Vec::from_iter(key.parts.iter().map(|part| (part.expr.ty, part.expr.typmod)));
        self.key.strategy == key.strategy
            && types(&self.key) == types(key)
            && !key.parts.iter().any(|part| pg::oids::is_user_defined(part.expr.ty))
    }

    fn bound_of(&self, partition: u32) -> pg::Result<&PartitionBound> {
        let at = self.order.partitions.iter().position(|oid| *oid == partition);
        at.map(|at| &self.bounds[at]).ok_or_else(|| pg::Error::internal("a table is no partition of its parent"))
    }
}

fn under_path(schemas: &[String]) -> SessionSnapshot {
    SessionSnapshot { schemas: schemas.to_vec(), ..SessionSnapshot::default() }
}

impl CatalogSnapshot {
    /// Analyses the partition key of a table, which need not be in the catalog; `None` if it is not partitioned.
    pub fn partition_key(&self, table: &TableDescriptor) -> SqlResult<Option<PartitionKey>> {
        Ok(table.family.partitioned_by.as_deref().map(|text| self.analyze_key(table, text)).transpose()?)
    }

    fn analyze_key(&self, table: &TableDescriptor, text: &str) -> pg::Result<PartitionKey> {
        let (catalog, relation) = self.with_table(table)?;
        let session = SessionSnapshot::without_path().with_markers(text);
        let mut analyzer = Analyzer::new(&catalog, &session).with_bound_text(true);
        analyzer.partition_key(&relation, &*parse_partition_key(text)?, false)
    }

    /// Reads the key and the bounds of a partitioned table, without those of the partition `omitted`.
    fn read_partitioning(&self, table: &TableDescriptor, omitted: Option<u32>) -> pg::Result<Partitioning> {
        let key = self.analyze_key(table, table.family.partitioned_by.as_deref().unwrap_or_default())?;
        let (catalog, relation) = self.with_table(table)?;
        let session = SessionSnapshot::default();
        let runtime = Runtime::for_analysis(&session, &catalog);
        let mut analyzer = Analyzer::new(&catalog, &session);

        // An earlier version of the table has read all bounds but those of the new partitions.
        let is_earlier = |cached: &Partitioning| cached.table == table.id && cached.reads_bounds_like(&key);
        let earlier = CACHE.lock().find(|(_, cached)| is_earlier(cached)).map(|(_, cached)| Arc::clone(cached));
        let mut known_bounds = BTreeMap::new();
        if let Some(earlier) = &earlier {
            known_bounds = earlier.order.partitions.iter().zip(earlier.texts.iter().zip(&earlier.bounds)).collect();
        }

        let mut bounds = Vec::new();
        let mut texts = Vec::new();
        for child in table.family.children.iter().filter(|id| Some(**id) != omitted).filter_map(|id| self.by_id(*id)) {
            let Some(partition) = &child.family.partition else { continue };
            let bound = match known_bounds.get(&child.id) {
                Some((text, bound)) if **text == partition.bound => PartitionBound::clone(bound),
                _ => read_bound(&runtime, &key, &partition.bound)?,
            };
            bounds.push((child.id, bound));
            texts.push(partition.bound.clone());
        }

        let keys = key.parts.iter().map(|part| analyzer.finish_expression(part.expr.clone()));
        let keys = keys.collect::<pg::Result<_>>()?;
        let label = analyzer.partition_key_labels(&key, &relation, true)?.join(", ");
        let order = Arc::new(PartitionBounds::new(&*catalog, &key, (keys, label), &bounds)?);

        let with_texts = bounds.into_iter().zip(texts).map(|((oid, bound), text)| (oid, (bound, text)));
        let mut by_oid = BTreeMap::from_iter(with_texts);
        let (bounds, texts) = order.partitions.iter().filter_map(|oid| by_oid.remove(oid)).unzip();
        Ok(Partitioning { table: table.id, key, order, bounds, texts })
    }

    fn partitioning(&self, table: &Table) -> pg::Result<Arc<Partitioning>> {
        let address = Arc::as_ptr(table).addr();
        if let Some((_, cached)) = CACHE.lock().get(&address) {
            return Ok(Arc::clone(cached));
        }
        let partitioning = Arc::new(self.read_partitioning(table, None)?);
        let mut cache = CACHE.lock();
        cache.evict_where(|_, (descriptor, _)| descriptor.strong_count() == 0);
        cache.push(address, (Arc::downgrade(table), Arc::clone(&partitioning)));
        Ok(partitioning)
    }

    /// Returns the key of the table with this oid, and the bounds of the partitions that statements reach; `None` if the
    /// table is not partitioned.
    pub fn bounds_of(&self, oid: u32) -> pg::Result<Option<Arc<PartitionBounds>>> {
        let table = self.by_id(oid).filter(|table| table.family.partitioned_by.is_some());
        let Some(table) = table else { return Ok(None) };
        Ok(Some(match table.family.detach_pending.filter(|id| self.omits_partition(*id)) {
            Some(omitted) => self.read_partitioning(table, Some(omitted))?.order,
            None => Arc::clone(&self.partitioning(table)?.order),
        }))
    }

    /// Returns the oids of the tables in which a statement finds the rows of the table with this oid: its leaf partitions,
    /// or the table and its descendants, level by level. The temporary tables of other sessions are left out.
    pub fn family_of(&self, oid: u32) -> Vec<u32> {
        let Some(root) = self.by_id(oid) else { return vec![oid] };

        let mut queue = VecDeque::from([root]);
        let mut seen = std::collections::BTreeSet::new();
        let mut oids = Vec::new();
        while let Some(table) = queue.pop_front() {
            if table.family.partitioned_by.is_none() {
                oids.push(table.id);
            }
            let children = table.family.children.iter().filter(|id| seen.insert(**id) && !self.omits_partition(**id));
            queue.extend(children.filter_map(|id| self.by_id(*id)).filter(|child| !self.is_other_temporary(child)));
        }
        oids
    }

    /// Checks the bound of the new partition `name` of `parent`, and returns its stored form. `at` is its position in the
    /// statement. Fails with 42P16 for a bound that does not fit the key, and with 42P17 for one that overlaps another.
    pub fn bind_bound(
        &self,
        parent: &Table,
        name: &str,
        (text, at): (&str, Position),
        session: &SessionSnapshot,
    ) -> SqlResult<String> {
        let level = self.partitioning(parent)?;
        let (catalog, relation) = self.with_table(parent)?;
        let bound = Analyzer::new(&catalog, session)
            .partition_bound((&relation, &level.key, &level.order), name, &*parse_partition_bound(text)?)
            .map_err(|error| locate(error, BOUND_PREFIX, text, at))?;
        Ok(bound_text(&Runtime::for_analysis(&SessionSnapshot::default(), &catalog), &level.key, &bound)?)
    }

    /// Writes the bound of a partition with the names and labels of the catalog `names`, in the formats of `session`.
    pub(crate) fn write_bound(
        &self,
        table: u32,
        names: &CatalogSnapshot,
        session: &SessionSnapshot,
    ) -> SqlResult<Option<String>> {
        let Some(parent) = self.partitioned(table) else { return Ok(None) };
        let level = self.partitioning(parent)?;
        Ok(Some(bound_text(&Runtime::for_analysis(session, &names.shared()), &level.key, level.bound_of(table)?)?))
    }

    /// Returns the partition key of a table as `pg_get_partkeydef` shows it under the search path `schemas`.
    pub fn shown_partition_key(
        &self,
        table: &TableDescriptor,
        schemas: &[String],
        pretty: bool,
    ) -> SqlResult<Option<String>> {
        let Some(key) = self.partition_key(table)? else { return Ok(None) };
        let catalog = self.shared();
        let session = under_path(schemas);
        let deparser = Deparser::display(&catalog, &session, pretty);
        Ok(Some(Analyzer::new(&catalog, &session).partition_key_text(&key, table.id, &deparser)?))
    }

    /// Returns the constraint of a partition as `pg_get_partition_constraintdef` shows it under the search path
    /// `schemas`; `None` if the table accepts every row.
    pub fn shown_partition_constraint(&self, table: &TableDescriptor, schemas: &[String]) -> SqlResult<Option<String>> {
        self.write_constraint(table.id, &Deparser::display(&self.shared(), &under_path(schemas), false), false)
    }

    /// Returns the constraint to store for the partition with this id.
    pub fn partition_constraint_text(&self, table: u32) -> SqlResult<String> {
        Ok(self.write_constraint(table, &Deparser::stored(&self.shared()), true)?.unwrap_or_else(|| "true".to_owned()))
    }

    fn write_constraint(&self, table: u32, deparser: &Deparser<'_>, is_stored: bool) -> SqlResult<Option<String>> {
        let catalog = self.shared();
        let session = SessionSnapshot::default();
        let mut texts = Vec::new();
        let mut child = table;
        let _current = Runtime::for_analysis(&session, &catalog);

        while let Some(parent) = self.partitioned(child) {
            let level = self.partitioning(parent)?;
            let table = parent.id;
            let builder =
                ConstraintBuilder { catalog: &*catalog, table, key: &level.key, order: &level.order, is_stored };
            for condition in builder.conditions(level.bound_of(child)?, &level.bounds)?.iter().rev() {
                texts.push(deparser.expression(condition, Rows::Table(table)).map_err(SqlError::from)?);
            }
            child = parent.id;
        }

        texts.reverse();
        Ok(if texts.len() > 1 { Some(format!("({})", texts.join(" AND "))) } else { texts.pop() })
    }
}
