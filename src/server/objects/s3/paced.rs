//! Sends an upload in paced steps. The library's own client takes only complete bodies.

use std::convert::Infallible;
use std::sync::OnceLock;
use std::time::Duration;

use futures_lite::{StreamExt, stream};
use http_body_util::BodyExt;
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody};
use reqwest::{Body, Certificate, Client, Request};
use ringlog_machine::objects::Payload;

use crate::objects::{Pace, STEP_BYTES};

/// The same as the library's.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A request extension with the request's body and its pace.
#[derive(Clone)]
pub(super) struct PacedBody(pub(super) Payload, pub(super) Pace);

#[derive(Clone, Debug, Default)]
pub(super) struct PacedClient {
    /// Whether the endpoint has no TLS.
    pub(super) is_plaintext: bool,
    /// Certificates to trust besides the system's.
    pub(super) ca_pem: String,
    /// Built on first use, because that loads the system's certificates.
    client: OnceLock<Client>,
}

impl PacedClient {
    pub(super) async fn send(
        &self,
        request: HttpRequest,
        body: PacedBody,
    ) -> Result<HttpResponse, HttpError> {
        let failure = |error: reqwest::Error| HttpError::new(HttpErrorKind::Unknown, error.without_url());
        let request = Request::try_from(request.map(|_| body.into_steps())).map_err(failure)?;
        let response = self.client().map_err(failure)?.execute(request).await.map_err(failure)?;
        Ok(hyper::Response::<Body>::from(response).map(|body| HttpResponseBody::new(body.map_err(failure))))
    }

    fn client(&self) -> reqwest::Result<&Client> {
        if let Some(client) = self.client.get() {
            return Ok(client);
        }
        let builder = Client::builder().user_agent("ringlog").http1_only().connect_timeout(CONNECT_TIMEOUT);
        let builder = if self.is_plaintext {
            builder.tls_certs_only([])
        } else {
            builder.https_only(true).tls_certs_merge(Certificate::from_pem_bundle(self.ca_pem.as_bytes())?)
        };
        let client = builder.build()?;
        Ok(self.client.get_or_init(|| client))
    }
}

impl PacedBody {
    fn into_steps(self) -> Body {
        let PacedBody(payload, pace) = self;
        let steps = payload.0.iter().flat_map(|piece| piece.chunks(STEP_BYTES).map(|it| piece.slice_ref(it)));
        Body::wrap_stream(stream::iter(steps.collect::<Vec<_>>()).then(move |step| {
            let wait = pace(step.len());
            async move {
                // Even an empty sleep lasts until the timer's next tick.
                if !wait.is_zero() {
                    tokio::time::sleep(wait).await;
                }
                Ok::<_, Infallible>(step)
            }
        }))
    }
}
