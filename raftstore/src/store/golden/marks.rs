//! Golden-script commands for marks: log entries at which replicas are hashed and compared.

use std::{error::Error, fmt::Write};

use goldenscript::ArgumentConsumer;
use proto::{Batch, Cf, RegionId};

use super::{Outcome, Script, replica};
use crate::{
    Event,
    effect::ProposeRequest,
    engine::{Engine, WriteBatch, WriteOp},
    verify::differences,
};

impl Script {
    /// `mark s1 r1 id=7` proposes a log entry at which all replicas hash their data.
    pub(super) fn mark(&mut self, args: &mut ArgumentConsumer<'_>) -> Outcome {
        let (id, region) = replica(args)?;
        let mut target = self.target(region)?;
        target.epoch.version = args.take_key("version").map(str::parse).transpose()?.unwrap_or(target.epoch.version);
        let mut batch = Batch::default();
        batch.mark(args.take_key("id").ok_or("id=")?.parse()?);
        let ticket = self.ticket();
        self.turn(
            id,
            vec![Event::Propose(ProposeRequest {
                ticket,
                target,
                ops: batch.ops,
                bytes: 10,
                fullest_disk: batch.fullest_disk,
            })],
        )
    }

    /// Runs the pending hashing tasks of store `id`, for replica comparison.
    pub(super) fn hash_marked(&mut self, id: u64) {
        let Some(running) = self.nodes.get(&id).and_then(|n| n.life.as_ref()) else { return };
        for marked in running.applier.take_marked() {
            running.handle.keep_verified(marked.hash());
        }
    }

    /// `marks r1 id=7` prints every store's hash for that replica comparison, and the ranges in which two differ.
    pub(super) fn marks(&mut self, args: &mut ArgumentConsumer<'_>) -> Outcome {
        let region = args.next_pos().and_then(|r| r.strip_prefix('r')).ok_or("a region is r1, r2, …")?.parse()?;
        let mark = args.take_key("id").ok_or("id=")?.parse()?;

        let mut trees = Vec::new();
        for (id, node) in &self.nodes {
            let verification =
                node.life.as_ref().and_then(|incarnation| incarnation.handle.verified(RegionId(region), mark));
            let Some(verification) = verification else {
                writeln!(self.output, "s{id} has nothing to say")?;
                continue;
            };

            let index = verification.index.0;
            let tree = verification.tree?;
            let root = hex::encode(&tree.root[..4]);
            writeln!(self.output, "s{id} at {index}: {} records, {root}", tree.records)?;
            trees.push((*id, tree));
        }

        for pair in trees.windows(2) {
            for range in differences(&pair[0].1, &pair[1].1) {
                let key = |key: &[u8]| String::from_utf8_lossy(key).into_owned();
                let start = key(&range.start);
                let end = key(&range.end);
                writeln!(self.output, "s{} and s{} differ in [{start}..{end})", pair[0].0, pair[1].0)?;
            }
        }
        Ok(())
    }

    /// `spoil s2 b` corrupts a key on one store, bypassing the log.
    pub(super) fn spoil(&mut self, args: &mut ArgumentConsumer<'_>) -> Result<(), Box<dyn Error>> {
        let id = super::store(args.next_pos().ok_or("a store")?)?;
        let key = args.next_pos().ok_or("a key")?.to_string();
        let node = self.nodes.get(&id).ok_or("no such store")?;
        node.engine.write(WriteBatch { ops: vec![WriteOp::Put(Cf::Data, key.into(), "rot".into())] })?;
        Ok(())
    }
}
