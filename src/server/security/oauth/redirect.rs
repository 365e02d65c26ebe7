//! Follows redirects within one origin. The operator has not trusted any other to supply keys.

use reqwest::Url;
use ringlog_platform::http::HttpClient;
use ringlog_platform::input::SMALL_FILE_MIB;

const REDIRECTS_MAX: usize = 5;
const BYTES_MAX: usize = (SMALL_FILE_MIB as usize) << 20;

/// The body of a successful response.
pub(super) fn get(http: &HttpClient, url: &str) -> Result<Vec<u8>, String> {
    let mut url = Url::parse(url).map_err(|error| error.to_string())?;
    for _ in 0..=REDIRECTS_MAX {
        let response = http.send(http.get(url.as_str()), BYTES_MAX).map_err(|error| error.to_string())?;
        let location = response.headers().get("location").filter(|_| response.status().is_redirection());
        let Some(next) = location.and_then(|it| url.join(it.to_str().ok()?).ok()) else {
            return match response.status() {
                status if status.is_success() => Ok(response.into_body()),
                status => Err(format!("HTTP status {status}")),
            };
        };
        if next.origin() != url.origin() {
            return Err(format!("it redirects to another origin, {}", next.origin().ascii_serialization()));
        }
        url = next;
    }
    Err(format!("it redirects more than {REDIRECTS_MAX} times"))
}
