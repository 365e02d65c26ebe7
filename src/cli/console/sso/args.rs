//! The flags of single sign-on. Each has a variable, because `ringlog start --console` passes only its environment.

use std::path::PathBuf;

use clap::Args;

const HEADING: &str = "Single sign-on options";

#[derive(Args, Debug)]
pub(in crate::console) struct SsoArgs {
    /// Let users log in at this OpenID Connect provider; needs --login
    #[arg(long, env = "RINGLOG_OIDC_ISSUER", help_heading = HEADING, value_name = "URL")]
    pub oidc_issuer: Option<String>,
    /// The console's client id at the provider
    #[arg(long, env = "RINGLOG_OIDC_CLIENT_ID", help_heading = HEADING, value_name = "ID")]
    pub oidc_client_id: Option<String>,
    /// File with the client's secret [default: a public client]
    #[arg(long, env = "RINGLOG_OIDC_CLIENT_SECRET_FILE", help_heading = HEADING, value_name = "FILE")]
    pub oidc_client_secret_file: Option<PathBuf>,
    /// Scopes to request beside openid and, if the provider lists it, groups; separated by spaces or commas
    #[arg(long, env = "RINGLOG_OIDC_SCOPES", help_heading = HEADING, value_name = "LIST")]
    pub oidc_scopes: Option<String>,
    /// The audience to request for access tokens, which Auth0 needs
    #[arg(long, env = "RINGLOG_OIDC_AUDIENCE", help_heading = HEADING, value_name = "NAME")]
    pub oidc_audience: Option<String>,
    /// The access token's claim with the user name, as in sasl.oauthbearer.sub.claim.name [default: sub]
    #[arg(long, env = "RINGLOG_OIDC_SUB_CLAIM", help_heading = HEADING, value_name = "NAME")]
    pub oidc_sub_claim: Option<String>,
    /// CAs to trust for the provider [default: the system's]
    #[arg(long, env = "RINGLOG_OIDC_CA", help_heading = HEADING, value_name = "FILE")]
    pub oidc_ca: Option<PathBuf>,
}

impl SsoArgs {
    pub fn check(&self, has_login: bool) -> Result<(), &'static str> {
        let has_others = self.oidc_client_id.is_some()
            || self.oidc_client_secret_file.is_some()
            || self.oidc_scopes.is_some()
            || self.oidc_audience.is_some()
            || self.oidc_sub_claim.is_some()
            || self.oidc_ca.is_some();
        match (&self.oidc_issuer, &self.oidc_client_id) {
            (None, _) if has_others => Err("single sign-on needs the provider's URL; add --oidc-issuer"),
            (Some(_), None) => Err("single sign-on needs the console's client id; add --oidc-client-id"),
            (Some(_), _) if !has_login => {
                Err("single sign-on needs --login, and a listener with OAUTHBEARER")
            }
            _ => Ok(()),
        }
    }
}
