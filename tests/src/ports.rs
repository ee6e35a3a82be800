//! Reserves loopback ports, exclusively among all tests on this machine.

use std::{
    fs::{self, File},
    net::TcpListener,
    path::PathBuf,
};

use rustix::fs::{FlockOperation, flock};

/// The ports lie below Linux's ephemeral range (32768 and up), so that no client socket takes the port of a node that
/// is briefly down.
const FIRST: u16 = 14_000;
const LAST: u16 = 31_000;

/// A port that stays reserved until this value is dropped, whether or not a process listens on it.
pub struct Port {
    number: u16,
    // The lock on this file is the reservation. The kernel releases it even if the process is killed.
    _lock: File,
}

impl Port {
    /// Reserves a free port.
    pub fn reserve() -> Port {
        let dir = lock_dir();
        let start = FIRST + (std::process::id() % u32::from(LAST - FIRST)) as u16;
        let candidates = (start..LAST).chain(FIRST..start);
        for number in candidates {
            let lock = File::create(dir.join(number.to_string())).expect("lock file of a port");
            let reserved = flock(&lock, FlockOperation::NonBlockingLockExclusive).is_ok();
            if reserved && TcpListener::bind(("127.0.0.1", number)).is_ok() {
                return Port { number, _lock: lock };
            }
        }
        panic!("no free port between {FIRST} and {LAST}");
    }

    /// Returns the port number.
    pub fn number(&self) -> u16 {
        self.number
    }

    /// Returns the address, `127.0.0.1:port`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.number)
    }
}

fn lock_dir() -> PathBuf {
    let dir = std::env::temp_dir().join("flaredb-test-ports");
    fs::create_dir_all(&dir).expect("folder of port locks");
    dir
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_differ_while_held() {
        let a = Port::reserve();
        let b = Port::reserve();
        assert_ne!(a.number(), b.number());
        assert_eq!(a.address(), format!("127.0.0.1:{}", a.number()));
    }
}
