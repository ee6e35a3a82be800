//! Applies the rules of [`web_console::security`] to every request, and serves the static files.

use std::sync::Arc;

use axum::{
    Extension,
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, StatusCode, Uri, header},
    middleware::Next,
    response::{IntoResponse, Response},
};
use web_console::{
    assets,
    security::{self, RESPONSE_HEADERS, RequestHead, TOKEN_HEADER},
};

use super::{
    Peer,
    reply::{ApiError, Reply},
};

/// The settings of the console's HTTP port that the security checks need.
#[derive(Clone, Debug)]
pub struct Site {
    /// The node's advertised `host:port`. This host name is accepted in a request's `Host` header.
    pub advertised: Arc<str>,
    /// Whether plain HTTP is refused.
    pub requires_tls: bool,
}

/// Extracts the request headers that the security checks need. A header that is not ASCII counts as empty.
pub(super) fn request_head<'a>(headers: &'a HeaderMap, peer: &Peer) -> RequestHead<'a> {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    RequestHead {
        tls: peer.tls,
        host: text("host").unwrap_or_default(),
        origin: text("origin"),
        fetch_site: text("sec-fetch-site"),
        cookies: text("cookie").unwrap_or_default(),
        token: text(TOKEN_HEADER),
    }
}

fn check_request(site: &Site, peer: &Peer, request: &Request) -> Result<(), &'static str> {
    if site.requires_tls && !peer.tls {
        return Err("this node serves the console over HTTPS only");
    }
    let head = request_head(request.headers(), peer);
    security::check_host(&head, &site.advertised)?;
    if request.uri().path().starts_with("/api/") { security::check_api_request(&head) } else { Ok(()) }
}

/// Middleware that refuses a request with status 403 if it fails the security checks, for example because it comes from
/// another site. It also adds the security headers to every response.
pub async fn protect(
    State(site): State<Site>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Response {
    let mut response = match check_request(&site, &peer, &request) {
        Ok(()) => next.run(request).await,
        Err(reason) => ApiError::forbidden(reason).into_response(),
    };

    for (name, value) in RESPONSE_HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Answers with a static file, or with status 404.
pub async fn asset(uri: Uri) -> Reply {
    let asset = assets::find(uri.path()).ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, "no such page"))?;
    Ok(([(header::CONTENT_TYPE, asset.content_type)], asset.text).into_response())
}
