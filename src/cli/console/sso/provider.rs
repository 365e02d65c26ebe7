//! The requests to the identity provider. No error quotes a token, a code or the client's secret.

use std::io;

use oauth2::basic::{
    BasicErrorResponse, BasicErrorResponseType, BasicRevocationErrorResponse,
    BasicTokenIntrospectionResponse, BasicTokenType,
};
use oauth2::http::StatusCode;
use oauth2::url::Url;
use oauth2::{
    AuthType, AuthUrl, AuthorizationCode, ClientId, ClientSecret, CsrfToken, EndpointNotSet, EndpointSet,
    ExtraTokenFields, HttpRequest, HttpResponse, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl,
    RefreshToken, RequestTokenError, Scope, StandardRevocableToken, StandardTokenResponse, TokenResponse,
    TokenUrl,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::SsoArgs;
use crate::serving::headers::is_loopback;
use ringlog_client::kafka::token::unverified_claims;
use ringlog_client::secret;
use ringlog_machine::cluster::config::security::{Passwords, PemSource};
use ringlog_machine::cluster::security::Secret;
use ringlog_platform::clock::wall_ms;
use ringlog_platform::http::HttpClient;
use ringlog_server::security::oauth::signature::signed_claims;

const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// The longest text of the provider that an error quotes.
const QUOTED_CHARS_MAX: usize = 500;
/// Dex and Okta put a user's groups into a token only with this scope.
const GROUPS_SCOPE: &str = "groups";

#[derive(Debug, Deserialize, Serialize)]
struct IdTokenField {
    id_token: Option<String>,
}

impl ExtraTokenFields for IdTokenField {}

type Response = StandardTokenResponse<IdTokenField, BasicTokenType>;

/// A client that has an authorization endpoint and a token endpoint.
type Client = oauth2::Client<
    BasicErrorResponse,
    Response,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
    EndpointSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointSet,
>;

#[derive(Debug)]
pub(super) struct Provider {
    /// As the provider writes it.
    pub issuer: String,
    client: Client,
    scopes: Vec<Scope>,
    /// Whether the provider lists [`GROUPS_SCOPE`], and `scopes` lacks it.
    pub offers_groups: bool,
    audience: Option<String>,
    jwks_url: Url,
    http: HttpClient,
}

/// A response of the token endpoint.
pub(super) struct Issued {
    pub access: Secret,
    pub refresh: Option<Secret>,
    pub id: Option<Secret>,
    pub lifetime_ms: u64,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum TokenError {
    Refused(String),
    /// The same request may succeed later.
    Failed(String),
}

impl Provider {
    /// Reads the provider's discovery document. `redirect` is the console's start page.
    pub fn discover(args: &SsoArgs, issuer: &str, id: &str, redirect: &str) -> Result<Provider, String> {
        confidential_url(issuer).map_err(|why| format!("--oidc-issuer {why}"))?;
        let secret = args.oidc_client_secret_file.as_deref().map(secret::from_file).transpose()?;
        let trust = args.oidc_ca.clone().map(|path| PemSource::File {
            setting: "--oidc-ca".to_owned(),
            path,
            passwords: Passwords::default(),
        });
        let http = HttpClient::proxied(trust.as_ref())?;
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let document = get_json(&http, &url)
            .map_err(|why| format!("cannot load {url}: {why}; check --oidc-issuer and --oidc-ca"))?;
        let named = document["issuer"].as_str().unwrap_or_default();
        if named.trim_end_matches('/') != issuer.trim_end_matches('/') {
            let named = quoted(named);
            return Err(format!("{url} names the issuer {named}; --oidc-issuer must be the same URL"));
        }
        let endpoint = |name: &str| {
            confidential_url(document[name].as_str().unwrap_or_default())
                .map_err(|why| format!("{name} in {url} {why}"))
        };
        let methods = document["token_endpoint_auth_methods_supported"].as_array();
        let has_basic = methods.is_none_or(|all| all.iter().any(|it| it == "client_secret_basic"));
        let mut client: Client = oauth2::Client::new(ClientId::new(id.to_owned()))
            .set_auth_uri(AuthUrl::from_url(endpoint("authorization_endpoint")?))
            .set_token_uri(TokenUrl::from_url(endpoint("token_endpoint")?))
            .set_auth_type(if has_basic { AuthType::BasicAuth } else { AuthType::RequestBody })
            .set_redirect_uri(RedirectUrl::new(redirect.to_owned()).map_err(|why| format!("--url: {why}"))?);
        if let Some(secret) = secret {
            client = client.set_client_secret(ClientSecret::new(secret.expose().to_owned()));
        }
        let listed = args.oidc_scopes.as_deref().unwrap_or_default().split([' ', ',']);
        let scopes = ["openid"].into_iter().chain(listed.filter(|scope| !matches!(*scope, "" | "openid")));
        let scopes: Vec<Scope> = scopes.map(|scope| Scope::new(scope.to_owned())).collect();
        let mut offered = document["scopes_supported"].as_array().into_iter().flatten();
        Ok(Provider {
            issuer: named.to_owned(),
            client,
            offers_groups: offered.any(|it| it == GROUPS_SCOPE)
                && !scopes.iter().any(|it| it.as_str() == GROUPS_SCOPE),
            scopes,
            audience: args.oidc_audience.clone(),
            jwks_url: endpoint("jwks_uri")?,
            http,
        })
    }

    fn scopes(&self, adds_groups: bool) -> impl Iterator<Item = Scope> {
        self.scopes.iter().cloned().chain(adds_groups.then(|| Scope::new(GROUPS_SCOPE.to_owned())))
    }

    pub fn client_id(&self) -> &str {
        self.client.client_id()
    }

    /// The URL of the provider's login page, and the PKCE verifier of that login.
    pub fn authorize(&self, state: &str, nonce: &str, adds_groups: bool) -> (String, PkceCodeVerifier) {
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let request = self.client.authorize_url(|| CsrfToken::new(state.to_owned()));
        let mut request = request.add_scopes(self.scopes(adds_groups)).add_extra_param("nonce", nonce);
        if let Some(audience) = &self.audience {
            request = request.add_extra_param("audience", audience);
        }
        (request.set_pkce_challenge(challenge).url().0.into(), verifier)
    }

    pub fn exchange(&self, code: &str, verifier: PkceCodeVerifier) -> Result<Issued, TokenError> {
        let request = self.client.exchange_code(AuthorizationCode::new(code.to_owned()));
        self.issued(code, request.set_pkce_verifier(verifier).request(&|request| self.post(request)))
    }

    /// Repeats the scopes of the login, which Entra ID requires. A provider that has granted only some of them may refuse
    /// that, and renews those if the request names none (RFC 6749, section 6).
    pub fn renew(&self, refresh: &Secret, adds_groups: bool) -> Result<Issued, TokenError> {
        let refresh = RefreshToken::new(refresh.expose().to_owned());
        let send = |scopes: Vec<Scope>| {
            self.client
                .exchange_refresh_token(&refresh)
                .add_scopes(scopes)
                .request(&|request| self.post(request))
        };
        let result = match send(self.scopes(adds_groups).collect()) {
            Err(RequestTokenError::ServerResponse(refusal))
                if *refusal.error() == BasicErrorResponseType::InvalidScope =>
            {
                send(Vec::new())
            }
            result => result,
        };
        self.issued(refresh.secret(), result)
    }

    /// The claims of an ID token whose signature is right.
    pub fn signed_claims(&self, token: &Secret) -> Result<Value, String> {
        let url = self.jwks_url.as_str();
        let claims = signed_claims(&self.http, url, token.expose());
        claims.map_err(|why| format!("cannot load {url}: {why}"))?.ok_or_else(|| {
            format!(
                "no key of {url} has signed the ID token; let the provider sign with RSA, ECDSA or Ed25519"
            )
        })
    }

    fn post(&self, request: HttpRequest) -> io::Result<HttpResponse> {
        // A provider may close an idle connection, and a request with a code or a refresh token must not be repeated.
        let (head, body) = request.into_parts();
        let request = self.http.request(head.method, &head.uri.to_string()).headers(head.headers);
        let response = self.http.send(request.header("connection", "close").body(body), RESPONSE_BYTES_MAX);
        let (head, body) = response.map_err(|error| io::Error::other(error.to_string()))?.into_parts();
        // Such a response can have the body of a refusal.
        if head.status.is_server_error() || head.status == StatusCode::TOO_MANY_REQUESTS {
            return Err(io::Error::other(format!("HTTP status {}", head.status)));
        }
        Ok(HttpResponse::from_parts(head, with_numeric_lifetime(&body).unwrap_or(body)))
    }

    /// `sent` is the code or the refresh token, which some providers quote in a refusal.
    fn issued(
        &self,
        sent: &str,
        result: Result<Response, RequestTokenError<io::Error, BasicErrorResponse>>,
    ) -> Result<Issued, TokenError> {
        let url = self.client.token_uri().as_str();
        let response = result.map_err(|error| match error {
            RequestTokenError::ServerResponse(refusal) => TokenError::Refused(explain(&refusal, sent)),
            RequestTokenError::Request(error) => TokenError::Failed(format!("no token from {url}: {error}")),
            _ => TokenError::Failed(format!("{url} did not respond like an OAuth token endpoint")),
        })?;
        let access = response.access_token().secret();
        let expires_ms = || unverified_claims(access)?["exp"].as_i64()?.checked_mul(1_000);
        let stated_ms = response.expires_in().map(|it| it.as_secs().saturating_mul(1_000));
        let claimed_ms = || expires_ms()?.checked_sub(wall_ms())?.try_into().ok();
        Ok(Issued {
            access: Secret::new(access),
            refresh: response.refresh_token().map(|token| Secret::new(token.secret())),
            id: response.extra_fields().id_token.as_deref().map(Secret::new),
            lifetime_ms: stated_ms.or_else(claimed_ms).unwrap_or(0),
        })
    }
}

/// The body with `expires_in` as a number, if it is a string, as from Entra ID's v1 endpoint.
fn with_numeric_lifetime(body: &[u8]) -> Option<Vec<u8>> {
    let mut response: Value = serde_json::from_slice(body).ok()?;
    let lifetime = response.get_mut("expires_in")?;
    *lifetime = lifetime.as_str()?.parse::<u64>().ok().into();
    serde_json::to_vec(&response).ok()
}

fn get_json(http: &HttpClient, url: &str) -> Result<Value, String> {
    let response = http.send(http.get(url), RESPONSE_BYTES_MAX).map_err(|error| error.to_string())?;
    if !response.status().is_success() {
        return Err(format!("HTTP status {}", response.status()));
    }
    serde_json::from_slice(response.body()).map_err(|_| "it is not JSON".to_owned())
}

fn confidential_url(text: &str) -> Result<Url, &'static str> {
    let is_confidential = |url: &Url| match url.scheme() {
        "https" => !url.authority().contains('@'),
        scheme => scheme == "http" && is_loopback(url.authority()),
    };
    Url::parse(text).ok().filter(is_confidential).ok_or("must be an https or loopback URL without a user")
}

fn explain(refusal: &BasicErrorResponse, sent: &str) -> String {
    let fix = match refusal.error() {
        BasicErrorResponseType::InvalidClient | BasicErrorResponseType::UnauthorizedClient => {
            "; check --oidc-client-id and --oidc-client-secret-file"
        }
        _ => "",
    };
    let description = refusal.error_description().map(|text| text.replace(sent, "[hidden]"));
    format!("{}{fix}", describe(refusal.error().as_ref(), description.as_deref()))
}

/// An OAuth error code with its description.
pub(super) fn describe(code: &str, description: Option<&str>) -> String {
    quoted(&description.map_or_else(|| code.to_owned(), |description| format!("{code}: {description}")))
}

pub(super) fn quoted(text: &str) -> String {
    format!("`{text:.QUOTED_CHARS_MAX$}`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_https_and_loopback_urls_are_used() {
        for url in ["https://a.test/realms/b", "http://localhost:1", "http://[::1]/"] {
            assert!(confidential_url(url).is_ok(), "{url}");
        }
        for url in
            ["", "a.test", "http://a.test", "http://127.0.0.1.a.test", "https://u:p@a.test", "javascript:1"]
        {
            assert!(confidential_url(url).is_err(), "{url}");
        }
    }
}
