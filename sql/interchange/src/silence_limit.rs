//! Limits how long a bucket may be silent, where `object_store` limits the time of a whole request. That would fail each
//! large file on a slow link.
//!
//! The library's `timeout` (30 s, or the variable `AWS_TIMEOUT` and its kin) applies to each part of an answer. Nobody
//! sees the progress of an upload, so that gets the time which it needs at [`SLOWEST_UPLOAD_BYTES_PER_SECOND`] too.

use std::{io, time::Duration};

use async_trait::async_trait;
use futures::stream;
use http_body_util::{BodyExt, StreamBody};
use object_store::{
    ClientConfigKey, ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
        ReqwestConnector,
    },
};
use tokio::time::timeout;

const SLOWEST_UPLOAD_BYTES_PER_SECOND: f64 = 32_768.0;

/// Makes the HTTP clients of a bucket.
#[derive(Debug)]
pub(crate) struct SilenceLimit;

impl HttpConnector for SilenceLimit {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let limit = options.get_config_value(&ClientConfigKey::Timeout).map(|text| humantime::parse_duration(&text));
        let limit = limit.transpose().map_err(|error| object_store::Error::Generic {
            store: "HTTP client",
            source: format!("the timeout is no duration: {error}").into(),
        })?;

        let client = ReqwestConnector::default().connect(&options.clone().with_timeout_disabled())?;
        Ok(match limit {
            Some(limit) => HttpClient::new(LimitedClient { client, limit }),
            None => client,
        })
    }
}

#[derive(Debug)]
struct LimitedClient {
    client: HttpClient,
    limit: Duration,
}

fn silence_error(waited: Duration) -> HttpError {
    let message = format!("timeout: the bucket has sent nothing for {:.0} s", waited.as_secs_f64());
    HttpError::new(HttpErrorKind::Timeout, io::Error::new(io::ErrorKind::TimedOut, message))
}

#[async_trait]
impl HttpService for LimitedClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let limit = self.limit;
        let upload_time = request.body().content_length() as f64 / SLOWEST_UPLOAD_BYTES_PER_SECOND;
        let head_limit = limit.saturating_add(Duration::from_secs_f64(upload_time));
        let response =
            timeout(head_limit, self.client.execute(request)).await.map_err(|_| silence_error(head_limit))??;

        let next_frame = move |mut body: HttpResponseBody| async move {
            let frame = timeout(limit, body.frame()).await.map_err(|_| silence_error(limit))?;
            Ok::<_, HttpError>(frame.transpose()?.map(|frame| (frame, body)))
        };
        Ok(response.map(|body| HttpResponseBody::new(StreamBody::new(stream::try_unfold(body, next_frame)))))
    }
}
