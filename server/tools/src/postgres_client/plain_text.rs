//! Tells the user when `sslmode=prefer`, the default, ends in a connection without TLS.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use parking_lot::Mutex;
use tokio_postgres::{
    Socket,
    tls::{MakeTlsConnect, TlsConnect},
};
use tokio_postgres_rustls::MakeRustlsConnect;

/// The end of each warning.
const ADVICE: &str = "say sslmode=require to refuse that, or sslmode=disable to accept it";

/// Returns whether the message of a node's notice is a [`plain_text_warning`].
pub fn is_plain_text_warning(message: &str) -> bool {
    message.ends_with(ADVICE)
}

/// Returns the warning about a connection to `host` that preferred TLS and lacks it. `tls_failure` is the error of the
/// attempt with TLS; without one, the server has offered none. That is worth no warning if the server is on this machine.
pub fn plain_text_warning(host: &str, tls_failure: Option<&str>) -> Option<String> {
    let is_local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    let reason = match tls_failure {
        Some(error) => format!("the attempt with TLS has failed: {error}"),
        None if is_local => return None,
        None => "the server offers no TLS".to_owned(),
    };
    Some(format!("the connection to \"{host}\" is not encrypted, because {reason}; {ADVICE}"))
}

/// Prints a warning, unless an earlier connection of this command has had the same.
pub(super) fn print_once(warning: String) {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if PRINTED.lock().insert(warning.clone()) {
        eprintln!("flaredb: warning: {warning}");
    }
}

/// Makes the handshakes of `tokio-postgres`, which does not tell whether a connection has had one.
#[derive(Clone)]
pub(super) struct WatchedTls<T> {
    inner: T,
    /// The host that was tried last, unless a handshake with it has begun or it is a Unix socket.
    plain_host: Arc<Mutex<Option<String>>>,
}

impl<T> WatchedTls<T> {
    pub fn new(inner: T) -> Self {
        WatchedTls { inner, plain_host: Arc::default() }
    }

    /// Returns the host of the connection that was made last, if that is over TCP without TLS.
    pub fn plain_host(&self) -> Option<String> {
        self.plain_host.lock().clone()
    }
}

impl MakeTlsConnect<Socket> for WatchedTls<MakeRustlsConnect> {
    type Stream = <MakeRustlsConnect as MakeTlsConnect<Socket>>::Stream;
    type TlsConnect = WatchedTls<<MakeRustlsConnect as MakeTlsConnect<Socket>>::TlsConnect>;
    type Error = <MakeRustlsConnect as MakeTlsConnect<Socket>>::Error;

    fn make_tls_connect(&mut self, host: &str) -> Result<Self::TlsConnect, Self::Error> {
        *self.plain_host.lock() = (!host.is_empty()).then(|| host.to_owned());
        let inner = MakeTlsConnect::<Socket>::make_tls_connect(&mut self.inner, host)?;
        Ok(WatchedTls { inner, plain_host: Arc::clone(&self.plain_host) })
    }
}

impl<T: TlsConnect<Socket>> TlsConnect<Socket> for WatchedTls<T> {
    type Stream = T::Stream;
    type Error = T::Error;
    type Future = T::Future;

    fn connect(self, socket: Socket) -> Self::Future {
        *self.plain_host.lock() = None;
        self.inner.connect(socket)
    }
}
