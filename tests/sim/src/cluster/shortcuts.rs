//! Switches the nodes' shortcuts off and on during a run.

use std::{sync::Arc, time::Duration};

use kv::{Shortcut, ShortcutSet, Shortcuts};
use rand::RngExt;

use crate::runtime::{Owner, World};

/// The share of the seeds that switch. The others run as production does.
const SWITCHING_SEEDS: f64 = 1.0 / 3.0;
/// The longest time between two draws of a node. Short times hit statements and commits under way.
const MAX_PAUSE_MS: u64 = 3000;

/// If the seed says so, lets one incarnation of a node draw its disabled shortcuts again and again. The nodes draw by
/// themselves, because a setting does not reach them at one instant.
pub(super) fn switch_at_random(world: &World, owner: Owner, shortcuts: Arc<Shortcuts>) {
    if !world.rng("shortcuts").random_bool(SWITCHING_SEEDS) {
        return;
    }

    let mut rng = world.rng(&format!("shortcuts of {owner:?}"));
    let world = world.clone();
    world.clone().spawn(owner, async move {
        loop {
            // Some shortcuts apply only while another is on, so small sets matter as much as large ones.
            let chance = [0.1, 0.5, 1.0][rng.random_range(0..3)];
            let all = Shortcut::ALL.into_iter().map(|(shortcut, _)| shortcut);
            shortcuts.set_disabled(ShortcutSet::from_iter(all.filter(|_| rng.random_bool(chance))));
            world.count("shortcuts switched", 1);

            world.sleep(owner, Duration::from_millis(rng.random_range(1..=MAX_PAUSE_MS))).await;
        }
    });
}
