//! Compares a table of the source with its copy, in constant memory.
//!
//! Both servers send their rows as text. Text shows differences that `=` hides, such as 1.0 and 1.00, and it works for
//! types without an order. The rows' hashes are added up, so the order of the rows does not matter.

use std::pin::pin;

use anyhow::Context;
use futures::TryStreamExt;
use sha2::{Digest, Sha256};
use tokio_postgres::Client;

use super::{
    older_source,
    servers::{SourceDatabase, TargetDatabase},
    tables::Table,
};

/// The number of rows, and the sum of the first 128 bits of each row's SHA-256.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Checksum {
    pub rows: u64,
    sum: u128,
}

/// Computes a [`Checksum`] from the output of COPY in the text format, in which a newline ends a row.
#[derive(Default)]
pub(super) struct ChecksumBuilder {
    checksum: Checksum,
    /// The hash of the unfinished row.
    row_hasher: Sha256,
}

impl ChecksumBuilder {
    /// Adds the next bytes, which may begin and end within a row.
    pub fn update(&mut self, data: &[u8]) {
        for piece in data.split_inclusive(|byte| *byte == b'\n') {
            self.row_hasher.update(piece);
            if piece.ends_with(b"\n") {
                let hash = self.row_hasher.finalize_reset();
                let hash = hash[..].first_chunk().copied().map_or(0, u128::from_le_bytes);
                self.checksum = Checksum { rows: self.checksum.rows + 1, sum: self.checksum.sum.wrapping_add(hash) };
            }
        }
    }

    pub fn finish(self) -> Checksum {
        self.checksum
    }
}

/// Returns the checksum of some `columns` of a table's own rows.
pub(super) async fn checksum(client: &Client, table: &Table, columns: &str) -> anyhow::Result<Checksum> {
    let copy = format!("COPY (SELECT {columns} FROM {}) TO STDOUT", table.reference());
    let mut output = pin!(client.copy_out(&copy).await?);
    let mut checksum = ChecksumBuilder::default();
    while let Some(data) = output.try_next().await? {
        checksum.update(&data);
    }
    Ok(checksum.finish())
}

/// Returns the checksums of a table at the source and in the target. The generated columns are left out if only they
/// differ, and the source [computes otherwise](older_source::computes_otherwise).
pub(super) async fn checksums(
    source: &SourceDatabase,
    target: &TargetDatabase,
    table: &Table,
) -> anyhow::Result<(Checksum, Checksum)> {
    let of_columns = async |columns: &str| {
        let [source_sum, target_sum] = [&source.client, &target.client].map(|client| checksum(client, table, columns));
        futures::future::try_join(source_sum, target_sum).await.with_context(|| format!("comparing {}", table.name))
    };

    let all = of_columns(&table.columns).await?;
    if all.0 == all.1 || table.columns == table.written_columns || !older_source::computes_otherwise(source) {
        return Ok(all);
    }

    let written = of_columns(&table.written_columns).await?;
    if written.0 == written.1 {
        println!("The generated columns of {} have other values in the cluster, as in PostgreSQL 18.", table.name);
    }
    Ok(written)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(pieces: &[&str]) -> Checksum {
        let mut checksum = ChecksumBuilder::default();
        for piece in pieces {
            checksum.update(piece.as_bytes());
        }
        checksum.finish()
    }

    #[test]
    fn only_the_multiset_of_rows_counts() {
        assert_eq!(of(&["1\ta\n2\tb\n"]), of(&["2\t", "b\n1", "\ta", "\n"]));
        assert_ne!(of(&["a\na\nb\n"]), of(&["c\nc\nb\n"]));
        assert_ne!(of(&["1.0\n"]), of(&["1.00\n"]));
        assert_eq!(of(&["\n\n"]).rows, 2);
    }
}
