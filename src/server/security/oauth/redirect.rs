//! Follows redirects within one origin. The operator has not trusted any other to supply keys.

use reqwest::Url;
use ureq::http::Response;
use ureq::{Agent, Body};

const REDIRECTS_MAX: usize = 5;

pub(super) fn get(agent: &Agent, url: &str) -> Result<Response<Body>, String> {
    let mut url = Url::parse(url).map_err(|error| error.to_string())?;
    for _ in 0..=REDIRECTS_MAX {
        let response = agent.get(url.as_str()).call().map_err(|error| error.to_string())?;
        let location = response.headers().get("location").filter(|_| response.status().is_redirection());
        let Some(next) = location.and_then(|it| url.join(it.to_str().ok()?).ok()) else {
            return Ok(response);
        };
        if next.origin() != url.origin() {
            return Err(format!("it redirects to another origin, {}", next.origin().ascii_serialization()));
        }
        url = next;
    }
    Err(format!("it redirects more than {REDIRECTS_MAX} times"))
}
