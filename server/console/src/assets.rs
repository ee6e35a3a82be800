//! The static files of the console. They hold no data of the cluster, so they are served without a login.

/// A static file of the web console (HTML, CSS, SVG or JavaScript), compiled into the binary.
#[derive(Clone, Copy, Debug)]
pub struct Asset {
    /// The value of the `Content-Type` header.
    pub content_type: &'static str,
    /// The file's content.
    pub text: &'static str,
}

macro_rules! files {
    ($($name:literal),* $(,)?) => { &[$(($name, include_str!(concat!("../assets/", $name)))),*] };
}

const FILES: &[(&str, &str)] = files![
    "index.html",
    "console.css",
    "icon.svg",
    "api.js",
    "app.js",
    "backups.js",
    "charts.js",
    "dom.js",
    "heat_map.js",
    "jobs.js",
    "overview.js",
    "polling.js",
    "region_map.js",
    "regions.js",
    "replication.js",
    "sessions.js",
    "sizes.js",
    "causes.js",
    "findings.js",
    "insights.js",
    "statements.js",
    "stores.js",
    "tables.js",
    "usage.js",
];

/// Returns the static file that is served at the URL path `path`, if there is one.
pub fn find(path: &str) -> Option<Asset> {
    let file_name = if path == "/" { "index.html" } else { path.strip_prefix("/assets/")? };
    let (name, text) = FILES.iter().find(|(name, _)| *name == file_name)?;
    let content_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    Some(Asset { content_type, text })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_files_are_served() {
        assert!(find("/").is_some_and(|asset| asset.content_type.starts_with("text/html")));
        assert!(find("/assets/app.js").is_some());
        assert!(find("/assets/../Cargo.toml").is_none() && find("/app.js").is_none());
    }

    #[test]
    fn scripts_never_parse_text_as_html() {
        for (name, text) in FILES {
            for sink in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval("] {
                assert!(!text.contains(sink), "{name} uses {sink}");
            }
        }
    }
}
