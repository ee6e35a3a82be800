//! Measures, copies and compares large objects, which replication does not carry.
//!
//! An object may have holes, which read as zeros and take no space. Zeros are neither written nor hashed, so the copy
//! has holes too. Only `pg_largeobject` shows where a hole ends, so a role that may not read it reads the zeros.

use indicatif::HumanBytes;
use sha2::{Digest, Sha256};
use tokio_postgres::Client;

use super::servers::{SourceDatabase, TargetDatabase, query_texts};

/// The bytes of a large object that are read at a time.
const CHUNK_BYTES: i32 = 1 << 20;
/// The size of the shortest hole that is kept. It bounds the number of writes for a chunk.
const BLOCK_BYTES: usize = 32 << 10;

/// Selects the next large objects after the oid `$1`, each with the statements that create it.
const LARGE_OBJECTS: &str = "
    SELECT m.oid, concat_ws('; ',
        format('SELECT lo_create(%s); ALTER LARGE OBJECT %1$s OWNER TO %s', m.oid, lomowner::regrole),
        format('COMMENT ON LARGE OBJECT %s IS ', m.oid) || quote_literal(obj_description(m.oid, 'pg_largeobject')),
        CASE WHEN lomacl IS NOT NULL THEN format('REVOKE ALL ON LARGE OBJECT %s FROM %s', m.oid, lomowner::regrole) END,
        (SELECT string_agg(format('GRANT %s ON LARGE OBJECT %s TO %s%s', privilege_type, m.oid,
                                  CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
                                  CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END), '; ')
         FROM aclexplode(lomacl)))
    FROM pg_largeobject_metadata m WHERE m.oid > $1 ORDER BY m.oid LIMIT 1000";

/// Selects the number of the large objects, and the sum of their lengths. 262144 is the mode `INV_READ`.
const SIZE: &str = "
    SELECT count(*), coalesce(sum(lo_lseek64(descriptor, 0, 2) + lo_close(descriptor)), 0)::int8
    FROM (SELECT lo_open(oid, 262144) AS descriptor FROM pg_largeobject_metadata OFFSET 0) AS opened";

/// Selects the offset of the first stored page of the object `$1` from the offset `$2` on.
const NEXT_PAGE: &str = "
    SELECT min(pageno)::int8 * (current_setting('block_size')::int / 4) FROM pg_largeobject
    WHERE loid = $1 AND pageno >= ($2::int8 / (current_setting('block_size')::int / 4))";

/// Says how much is copied at the cut-over. The source's role must be able to read all large objects.
pub(super) async fn remark(source: &SourceDatabase) -> anyhow::Result<Option<String>> {
    let row = source.client.query_one(SIZE, &[]).await?;
    let count: i64 = row.try_get(0)?;
    let length = HumanBytes(row.try_get::<_, i64>(1)?.unsigned_abs());
    Ok((count > 0).then(|| {
        format!(
            "Large objects ({count}) of {length}, holes included, are copied at the cut-over, while the source is \
             read-only."
        )
    }))
}

/// Returns the parts of a chunk between its blocks of zeros, each with its offset in the chunk.
fn filled_parts(chunk: &[u8]) -> Vec<(usize, &[u8])> {
    static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

    let mut ranges: Vec<std::ops::Range<usize>> = Vec::new();
    for (number, block) in chunk.chunks(BLOCK_BYTES).enumerate().filter(|(_, block)| !ZEROS.starts_with(block)) {
        let start = number * BLOCK_BYTES;
        match ranges.last_mut() {
            Some(last) if last.end == start => last.end += block.len(),
            _ => ranges.push(start..start + block.len()),
        }
    }
    Vec::from_iter(ranges.into_iter().map(|range| (range.start, &chunk[range])))
}

/// The large objects of one database.
pub(super) struct LargeObjects<'a> {
    client: &'a Client,
    /// Whether `pg_largeobject` is readable and has an index. FlareDB reads it as a whole.
    shows_holes: bool,
}

impl<'a> LargeObjects<'a> {
    pub async fn of_source(source: &'a SourceDatabase) -> anyhow::Result<Self> {
        let is_readable = "SELECT '' WHERE has_table_privilege('pg_largeobject', 'SELECT')";
        let shows_holes = !source.is_flaredb && !query_texts(&source.client, is_readable).await?.is_empty();
        Ok(LargeObjects { client: &source.client, shows_holes })
    }

    pub fn of_target(target: &'a TargetDatabase) -> Self {
        LargeObjects { client: &target.client, shows_holes: false }
    }

    /// Returns a hash of the oids and contents. Also creates the objects in `copy_to`, if given.
    pub async fn hash(&self, copy_to: Option<&Client>) -> anyhow::Result<Vec<u8>> {
        let read = self.client.prepare("SELECT lo_get($1, $2, $3)").await?;
        let output = match copy_to {
            Some(target) => Some((target, target.prepare("SELECT lo_put($1, $2, $3)").await?)),
            None => None,
        };

        let mut oid = 0_u32;
        let mut hash = Sha256::new();
        loop {
            let rows = self.client.query(LARGE_OBJECTS, &[&oid]).await?;
            if rows.is_empty() {
                return Ok(hash.finalize()[..].to_vec());
            }

            for row in rows {
                oid = row.try_get(0)?;
                if let Some(target) = copy_to {
                    target.batch_execute(row.try_get(1)?).await?;
                }
                self.hash_object(oid, &read, output.as_ref(), &mut hash).await?;
            }
        }
    }

    /// Adds one object to `hash`. `read` calls `lo_get`, and the statement of `output` calls `lo_put`.
    async fn hash_object(
        &self,
        oid: u32,
        read: &tokio_postgres::Statement,
        output: Option<&(&Client, tokio_postgres::Statement)>,
        hash: &mut Sha256,
    ) -> anyhow::Result<()> {
        let mut offset = 0_i64;
        let mut filled_until = 0;
        let length = loop {
            let chunk: Vec<u8> = self.client.query_one(read, &[&oid, &offset, &CHUNK_BYTES]).await?.try_get(0)?;
            for (start, part) in filled_parts(&chunk) {
                let position = offset + i64::try_from(start)?;
                hash.update(format!("{oid} {position} {} ", part.len()));
                hash.update(part);
                if let Some((target, write)) = output {
                    target.execute(write, &[&oid, &position, &part]).await?;
                }
                filled_until = position + i64::try_from(part.len())?;
            }

            let is_hole = filled_until <= offset;
            offset += i64::try_from(chunk.len())?;
            if chunk.len() < CHUNK_BYTES as usize {
                break offset;
            }
            if is_hole && self.shows_holes {
                let page: Option<i64> = self.client.query_one(NEXT_PAGE, &[&oid, &offset]).await?.try_get(0)?;
                offset = page.map_or(offset, |page| page - page % i64::from(CHUNK_BYTES));
            }
        };

        // An object that ends in zeros gets its length by its last byte.
        hash.update(format!("{oid} {length};"));
        if let Some((target, write)) = output.filter(|_| filled_until < length) {
            target.execute(write, &[&oid, &(length - 1), &[0_u8].as_slice()]).await?;
        }
        Ok(())
    }
}
