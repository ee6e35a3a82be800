//! A test client for the web console's HTTP API, which sends its requests with curl.

use std::process::Command;

use serde_json::{Value, json};

/// An HTTP response of the web console.
#[derive(Debug)]
pub struct Reply {
    /// The HTTP status, or 0 when no server answered.
    pub status: u16,
    /// The status line and the headers.
    pub head: String,
    /// The body, or `null` if it is not JSON.
    pub body: Value,
}

/// Sends a request with exactly these headers. It is a POST request when there is a body.
pub fn request(address: &str, path: &str, headers: &[&str], body: Option<&str>) -> Reply {
    let mut curl = Command::new("curl");
    curl.args(["-si", "--noproxy", "*", "--max-time", "60", &format!("http://{address}{path}")]);
    curl.args(headers.iter().flat_map(|header| ["-H", header]));
    curl.args(body.into_iter().flat_map(|body| ["--data-raw", body]));
    let output = String::from_utf8(curl.output().expect("curl is installed").stdout).expect("UTF-8");
    let (head, body) = output.split_once("\r\n\r\n").unwrap_or_default();
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
    Reply { status, head: head.to_owned(), body: serde_json::from_str(body).unwrap_or_default() }
}

/// A client that has logged in.
#[derive(Debug)]
pub struct Client {
    address: String,
    /// The whole `Cookie` header.
    pub cookie: String,
    /// The header line with the login's token, as it is passed to curl.
    pub token: String,
}

impl Client {
    /// Logs in to the database `postgres`, or returns the refusal.
    pub fn log_in(address: &str, user: &str, password: &str) -> Result<Client, Reply> {
        let credentials = json!({ "user": user, "password": password, "database": "postgres" }).to_string();
        let reply = request(address, "/api/login", &["X-FlareDB-Token: none"], Some(&credentials));
        let Some(token) = reply.body["token"].as_str() else { return Err(reply) };
        let cookie = reply.head.lines().find_map(|line| line.strip_prefix("set-cookie: ")).expect("a cookie");
        assert!(cookie.contains("; HttpOnly; SameSite=Strict"), "{cookie}");
        let cookie = format!("Cookie: {}", cookie.split(';').next().unwrap_or_default());
        Ok(Client { address: address.to_owned(), cookie, token: format!("X-FlareDB-Token: {token}") })
    }

    pub fn get(&self, path: &str) -> Reply {
        request(&self.address, path, &[&self.cookie, &self.token], None)
    }

    pub fn post(&self, path: &str, body: &Value) -> Reply {
        request(&self.address, path, &[&self.cookie, &self.token], Some(&body.to_string()))
    }
}
