//! The web console: its security rules over HTTP, its pages in Chromium, and the demo's console.

mod browser;
pub(crate) mod client;
mod demo;
mod rules;
