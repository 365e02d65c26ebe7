//! Wraps the library's HTTP client, which cannot send `Content-MD5` and hides the status and code of errors.

use async_trait::async_trait;
use bytes::Bytes;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::{ClientOptions, HeaderValue};

use super::errors::Refusal;
use super::paced::PacedClient;

/// A request extension with the value of `Content-MD5`.
#[derive(Clone)]
pub(super) struct ContentMd5(pub(super) HeaderValue);

/// A request extension that replaces the body after its checksum was computed, to test that the server notices.
#[derive(Clone)]
pub(super) struct OtherBody(pub(super) Bytes);

#[derive(Debug)]
pub(super) struct Connector(pub(super) PacedClient);

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Service {
            client: ReqwestConnector::default().connect(options)?,
            paced: self.0.clone(),
        }))
    }
}

#[derive(Debug)]
struct Service {
    client: HttpClient,
    paced: PacedClient,
}

#[async_trait]
impl HttpService for Service {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if let Some(ContentMd5(value)) = request.extensions_mut().remove() {
            request.headers_mut().insert("content-md5", value);
        }
        if let Some(OtherBody(body)) = request.extensions_mut().remove() {
            *request.body_mut() = body.into();
        }
        let response = match request.extensions_mut().remove() {
            Some(body) => self.paced.send(request, body).await?,
            None => self.client.execute(request).await?,
        };
        if response.status().is_success() {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let region = head.headers.get("x-amz-bucket-region").and_then(|value| value.to_str().ok());
        let body = body.bytes().await?;
        let refusal = Refusal::parse(head.status.as_u16(), region, &String::from_utf8_lossy(&body));
        Err(HttpError::new(HttpErrorKind::Unknown, refusal))
    }
}
