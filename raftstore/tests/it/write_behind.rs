//! The write-behind buffer between real threads.

use std::sync::Arc;

use raftstore::{
    Planted,
    engine::{Cf, Engine, WriteBatch, WriteOp, memory::MemoryEngine, write_behind::WriteBehindEngine},
};

#[test]
fn a_snapshot_beside_writes_and_flushes_has_whole_batches_in_order() {
    let engine = WriteBehindEngine::with_capacity(Arc::new(MemoryEngine::new()), 8, Planted::Nothing);
    let put = |cf, count: u32| WriteOp::Put(cf, "k".into(), count.to_be_bytes().to_vec().into());
    let write = |ops| engine.write(WriteBatch { ops }).unwrap();

    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for count in 0..10_000 {
                // Every seventh batch is too large for the buffer.
                write(vec![put(Cf::Data, count); if count % 7 == 0 { 5 } else { 1 }]);
                write(vec![put(Cf::Lock, count), put(Cf::Meta, count)]);
            }
        });

        while !writer.is_finished() {
            let snapshot = engine.snapshot();
            let [data, lock, meta] = [Cf::Data, Cf::Lock, Cf::Meta].map(|cf| snapshot.get(cf, b"k").unwrap());
            assert!(lock == meta && data >= lock, "{data:?} {lock:?} {meta:?}");
        }
    });
}
