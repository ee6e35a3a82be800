//! JSON requests and responses of the console's API.

use std::{fmt::Display, str::FromStr};

use axum::{
    body::Body,
    http::{StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use catalog::error::{SqlError, SqlState};
use platform::preauth_limit;
use serde::{Serialize, de::DeserializeOwned};
use web_console::security::BODY_BYTES_MAX;

/// The result of a handler.
pub type Reply = Result<Response, ApiError>;

/// A refused or failed request. The response's body is `{"error": message}`.
#[derive(Debug)]
pub struct ApiError {
    /// The HTTP status.
    pub status: StatusCode,
    /// The human-readable error message.
    pub message: String,
}

impl ApiError {
    /// Creates an error with the given HTTP status.
    pub fn new(status: StatusCode, message: impl Display) -> ApiError {
        ApiError { status, message: message.to_string() }
    }

    /// Status 400: the request is malformed, or cannot be carried out.
    pub fn bad_request(message: impl Display) -> ApiError {
        ApiError::new(StatusCode::BAD_REQUEST, message)
    }

    /// Status 403: the client lacks a privilege.
    pub fn forbidden(message: impl Display) -> ApiError {
        ApiError::new(StatusCode::FORBIDDEN, format!("permission denied (42501): {message}"))
    }

    /// Status 503: the same request may succeed later.
    pub fn unavailable(message: impl Display) -> ApiError {
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }
}

impl From<SqlError> for ApiError {
    fn from(error: SqlError) -> ApiError {
        let code = error.sqlstate.0;
        let status = match code.get(..2) {
            // A proxy may repeat a request after 502, 503 or 504, and this one may have taken effect.
            _ if error.sqlstate == SqlState::TRANSACTION_RESOLUTION_UNKNOWN => StatusCode::INTERNAL_SERVER_ERROR,
            Some("28") => StatusCode::UNAUTHORIZED,
            Some("08" | "40" | "53" | "57" | "58") => StatusCode::SERVICE_UNAVAILABLE,
            _ if code == "42501" => StatusCode::FORBIDDEN,
            _ => StatusCode::BAD_REQUEST,
        };
        let hint = error.hint.as_ref().map(|hint| format!(". {hint}")).unwrap_or_default();
        ApiError::new(status, format!("{} ({code}){hint}", error.message))
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (self.status, json_text(serde_json::json!({ "error": self.message }).to_string())).into_response()
    }
}

/// A response whose body is JSON already.
pub fn json_text(text: impl Into<Body>) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], text.into()).into_response()
}

/// A response with `value` as JSON.
pub fn json(value: &impl Serialize) -> Reply {
    serde_json::to_vec(value).map(json_text).map_err(|error| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, error))
}

/// Reads a request's body, within the limits of size and time.
pub async fn read_body(body: Body) -> Result<bytes::Bytes, ApiError> {
    let read = tokio::time::timeout(preauth_limit::DEADLINE, axum::body::to_bytes(body, BODY_BYTES_MAX)).await;
    let read = read.map_err(|_| ApiError::new(StatusCode::REQUEST_TIMEOUT, "the body did not arrive in time"))?;
    read.map_err(|_| ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, format!("a body has {BODY_BYTES_MAX} bytes at most")))
}

/// Reads a request's body as JSON.
pub async fn read_json<T: DeserializeOwned>(body: Body) -> Result<T, ApiError> {
    serde_json::from_slice(&read_body(body).await?).map_err(ApiError::bad_request)
}

/// A parameter of the URL's query, if it is present and well-formed.
pub fn parameter<T: FromStr>(uri: &Uri, name: &str) -> Option<T> {
    url::form_urlencoded::parse(uri.query()?.as_bytes()).find(|(key, _)| key == name)?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_outcome_does_not_look_retryable() {
        let unknown = ApiError::from(SqlError::from(kv::Error::CommitUnknown("no answer".to_owned())));
        assert_eq!(unknown.status, StatusCode::INTERNAL_SERVER_ERROR);
        assert!(unknown.message.contains("(08007)"), "{unknown:?}");

        let unavailable = ApiError::from(SqlError::from(kv::Error::Unavailable("no leader".to_owned())));
        assert_eq!(unavailable.status, StatusCode::SERVICE_UNAVAILABLE);
    }
}
