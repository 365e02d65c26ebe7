//! Sends an upload in paced steps. The library's own client takes only complete bodies.

use std::convert::Infallible;

use futures_lite::{StreamExt, stream};
use http_body_util::BodyExt;
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody};
use reqwest::{Body, Client, Request};
use ringlog_machine::tiered::objects::Payload;

use crate::objects::{Pace, STEP_BYTES};

/// A request extension with the request's body and its pace.
#[derive(Clone)]
pub(super) struct PacedBody(pub(super) Payload, pub(super) Pace);

impl PacedBody {
    pub(super) async fn send(self, client: &Client, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let failure = |error: reqwest::Error| HttpError::new(HttpErrorKind::Unknown, error.without_url());
        let request = Request::try_from(request.map(|_| self.into_steps())).map_err(failure)?;
        let response = client.execute(request).await.map_err(failure)?;
        Ok(hyper::Response::<Body>::from(response).map(|body| HttpResponseBody::new(body.map_err(failure))))
    }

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
