//! Polls tasks in the order of their creation.
//!
//! The order of their waking would not do: `tokio::sync::watch` wakes its receivers in a random order.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Wake, Waker},
};

use futures::future::BoxFuture;

struct ReadyFlag(AtomicBool);

impl Wake for ReadyFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[derive(Default)]
pub struct Executor {
    tasks: Vec<(BoxFuture<'static, ()>, Arc<ReadyFlag>)>,
}

impl Executor {
    pub fn spawn(&mut self, task: BoxFuture<'static, ()>) {
        self.tasks.push((task, Arc::new(ReadyFlag(true.into()))));
    }

    /// Polls the oldest ready task, until none is ready.
    pub fn run_until_idle(&mut self) {
        while let Some(index) = self.tasks.iter().position(|(_, ready)| ready.0.swap(false, Ordering::Relaxed)) {
            let (task, ready) = &mut self.tasks[index];
            let waker = Waker::from(ready.clone());
            if task.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
                drop(self.tasks.remove(index));
            }
        }
    }
}
