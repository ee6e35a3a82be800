//! What the kernel knows about the peer of a TCP connection (`TCP_INFO` in tcp(7)).

use std::{
    io,
    os::fd::{AsRawFd, BorrowedFd},
    time::Duration,
};

/// The kernel's number of the state ESTABLISHED.
const ESTABLISHED: u8 = 1;

/// The state of a TCP connection.
#[derive(Clone, Copy, Debug)]
pub struct TcpInfo {
    /// False once either side has closed the connection, or it has failed.
    pub is_established: bool,
    /// The number of retransmissions or probes in a row that the peer has not answered.
    pub unanswered: u8,
    /// The time since the peer's last acknowledgement.
    pub since_ack: Duration,
    /// The time since the peer's last data.
    pub since_data: Duration,
}

impl TcpInfo {
    /// Reads the state of `socket`, without consuming its data or its pending error. Fails if it is no TCP socket.
    #[allow(unsafe_code)]
    pub fn of(socket: BorrowedFd<'_>) -> io::Result<TcpInfo> {
        // SAFETY: the struct consists of integers, for which zero is valid.
        let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
        let mut length = size_of::<libc::tcp_info>() as libc::socklen_t;
        let descriptor = socket.as_raw_fd();
        let buffer = (&raw mut info).cast();
        // SAFETY: the descriptor is open, and the kernel writes at most `length` bytes to a struct of that size.
        if unsafe { libc::getsockopt(descriptor, libc::IPPROTO_TCP, libc::TCP_INFO, buffer, &raw mut length) } != 0 {
            return Err(io::Error::last_os_error());
        }

        Ok(TcpInfo {
            is_established: info.tcpi_state == ESTABLISHED,
            unanswered: info.tcpi_retransmits.max(info.tcpi_probes),
            since_ack: Duration::from_millis(info.tcpi_last_ack_recv.into()),
            since_data: Duration::from_millis(info.tcpi_last_data_recv.into()),
        })
    }
}

/// Limits the pause between two retransmissions or window probes to `limit`, from 1 to 120 s. Fails before Linux 6.15.
#[allow(unsafe_code)]
pub fn limit_backoff(socket: BorrowedFd<'_>, limit: Duration) -> io::Result<()> {
    const TCP_RTO_MAX_MS: libc::c_int = 44;
    let milliseconds = limit.as_millis().clamp(1_000, 120_000) as libc::c_int;
    let value = (&raw const milliseconds).cast();
    let length = size_of::<libc::c_int>() as libc::socklen_t;
    // SAFETY: the descriptor is open, and the kernel reads `length` bytes from an integer of that size.
    match unsafe { libc::setsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, TCP_RTO_MAX_MS, value, length) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
