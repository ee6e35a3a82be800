//! Lets a test make a standing task of a real process panic. Exists only with the feature `planted-bugs`.
//!
//! `FLAREDB_PLANTED_PANICS` names a folder. A file in it orders one panic of the task with that name, which deletes the
//! file. An asynchronous task panics where it waits. A thread cannot be interrupted, so it panics at its start.

use std::{collections::BTreeMap, path::PathBuf, sync::LazyLock, task::Waker, time::Duration};

use parking_lot::Mutex;

/// How often the folder is searched for orders to tasks that sleep.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The waker of each task's last poll.
static WAKERS: Mutex<BTreeMap<&'static str, Waker>> = Mutex::new(BTreeMap::new());

static FOLDER: LazyLock<Option<PathBuf>> = LazyLock::new(|| {
    let folder = PathBuf::from(std::env::var_os("FLAREDB_PLANTED_PANICS")?);
    let watched_folder = folder.clone();
    std::thread::spawn(move || {
        loop {
            std::thread::park_timeout(POLL_INTERVAL);
            let wakers = WAKERS.lock().clone();
            for (name, waker) in wakers {
                if watched_folder.join(name).exists() {
                    waker.wake();
                }
            }
        }
    });
    Some(folder)
});

pub(super) fn panic_if_planted(name: &'static str, waker: Option<&Waker>) {
    let Some(folder) = &*FOLDER else { return };
    if let Some(waker) = waker {
        WAKERS.lock().insert(name, waker.clone());
    }
    if std::fs::remove_file(folder.join(name)).is_ok() {
        panic!("a planted panic");
    }
}
