//! The HTTP client of `object_store`. Its own has other rules for certificates, cannot send `Content-MD5`, and hides the
//! status and code of errors.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions, HeaderValue};

use super::azure::Signer;
use super::errors::Refusal;
use super::listing;
use super::paced::PacedBody;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A request extension with the value of `Content-MD5`.
#[derive(Clone)]
pub(super) struct ContentMd5(pub(super) HeaderValue);

/// A request extension that replaces the body after its checksum was computed, to test that the server notices.
#[derive(Clone)]
pub(super) struct OtherBody(pub(super) Bytes);

#[derive(Debug)]
pub(super) struct Connector {
    pub(super) tls: rustls::ClientConfig,
    pub(super) signer: Option<Signer>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let allows_http =
            options.get_config_value(&ClientConfigKey::AllowHttp).is_some_and(|it| it == "true");
        let builder =
            reqwest::Client::builder().user_agent("ringlog").http1_only().connect_timeout(CONNECT_TIMEOUT);
        let client = builder.https_only(!allows_http).tls_backend_preconfigured(self.tls.clone()).build();
        let client =
            client.map_err(|error| object_store::Error::Generic { store: "bucket", source: error.into() })?;
        Ok(HttpClient::new(Service { client, signer: self.signer.clone() }))
    }
}

#[derive(Debug)]
struct Service {
    client: reqwest::Client,
    signer: Option<Signer>,
}

#[async_trait]
impl HttpService for Service {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if let Some(ContentMd5(value)) = request.extensions_mut().remove() {
            request.headers_mut().insert("content-md5", value);
            if let Some(signer) = &self.signer {
                let signed = signer.sign_again(&mut request).await;
                signed.map_err(|error| HttpError::new(HttpErrorKind::InvalidRequest, error))?;
            }
        }
        if let Some(OtherBody(body)) = request.extensions_mut().remove() {
            *request.body_mut() = body.into();
        }
        let format = request.uri().query().and_then(listing::Format::of);
        let response = match request.extensions_mut().remove::<PacedBody>() {
            Some(body) => body.send(&self.client, request).await?,
            None => HttpService::call(&self.client, request).await?,
        };
        if response.status().is_success() && format.is_none() {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let region = head.headers.get("x-amz-bucket-region").and_then(|value| value.to_str().ok());
        let body = body.bytes().await?;
        if head.status.is_success()
            && let Some(format) = format
        {
            let checked = listing::checked(format, &String::from_utf8_lossy(&body));
            let body = checked
                .map_err(|cause| HttpError::new(HttpErrorKind::Decode, std::io::Error::other(cause)))?;
            return Ok(HttpResponse::from_parts(head, body.into()));
        }
        let refusal = Refusal::parse(head.status.as_u16(), region, &String::from_utf8_lossy(&body));
        Err(HttpError::new(HttpErrorKind::Unknown, refusal))
    }
}
