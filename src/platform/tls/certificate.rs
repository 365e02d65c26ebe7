//! The properties of one X.509 certificate.

use rustls::pki_types::ServerName;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::X509Version;

/// The fix for a certificate with the wrong version, extensions or signature algorithm. It keeps the subject and the key.
pub(super) const REISSUE: &str = "reissue it with `openssl x509 -x509toreq -in OLD.pem -key KEY.pem | openssl x509 -req \
    -CA CA.pem -CAkey CA.key -days 365 -extfile FILE -out NEW.pem`, where FILE has its extendedKeyUsage, such as \
    `extendedKeyUsage=clientAuth`, and any subjectAltName";
/// The shortest RSA modulus that rustls accepts.
const RSA_BYTES_MIN: usize = 2048 / 8;

pub(super) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    parse_x509_certificate(der).ok().map(|(_, certificate)| certificate)
}

/// Whether a certificate may sign others.
pub(super) fn is_ca(certificate: &X509Certificate<'_>) -> bool {
    // Version 1 has no extensions. Old roots use it, but so do client certificates from `openssl x509 -req`.
    if certificate.version() == X509Version::V1 {
        return certificate.subject().as_raw() == certificate.issuer().as_raw();
    }
    certificate.is_ca()
        && certificate.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()))
}

/// Whether `certificate` names `issuer` as its issuer, in any string encoding. The signature is not checked.
pub(super) fn is_issuer(issuer: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    issuer.subject().to_string().eq_ignore_ascii_case(&certificate.issuer().to_string())
}

/// Explains why rustls cannot use a certificate in a handshake.
pub(super) fn check_supported(leaf: &X509Certificate<'_>) -> Result<(), String> {
    if leaf.version() != X509Version::V3 {
        let version = leaf.version().0.saturating_add(1);
        return Err(format!(
            "the certificate is X.509 version {version}, and only version 3 is supported; {REISSUE}"
        ));
    }
    if matches!(leaf.public_key().parsed(), Ok(PublicKey::RSA(key)) if key.modulus.len() < RSA_BYTES_MIN) {
        return Err("the certificate's RSA key has fewer than 2,048 bits; request a new certificate with \
                    `openssl req -newkey rsa:2048`"
            .to_owned());
    }
    Ok(())
}

pub(super) fn check_validity(leaf: &X509Certificate<'_>, now_s: i64) -> Result<(), String> {
    let validity = leaf.validity();
    if validity.not_after.timestamp() < now_s {
        return Err(format!("the certificate expired on {}; renew it", validity.not_after));
    }
    if validity.not_before.timestamp() > now_s {
        return Err(format!("the certificate is not valid before {}; check the clock", validity.not_before));
    }
    Ok(())
}

/// Whether the common name is this host name. As in Java and OpenSSL, it counts only in a certificate without DNS names.
pub fn common_name_matches(der: &[u8], host: &ServerName<'_>) -> bool {
    let (Some(leaf), ServerName::DnsName(host)) = (parse(der), host) else { return false };
    let Ok(names) = leaf.subject_alternative_name() else { return false };
    if names
        .iter()
        .flat_map(|names| &names.value.general_names)
        .any(|name| matches!(name, GeneralName::DNSName(_)))
    {
        return false;
    }
    let Some(Ok(name)) = leaf.subject().iter_common_name().last().map(|name| name.as_str()) else {
        return false;
    };
    match (name.strip_prefix("*."), host.as_ref().split_once('.')) {
        (Some(domain), Some((_, parent))) => domain.contains('.') && domain.eq_ignore_ascii_case(parent),
        _ => name.eq_ignore_ascii_case(host.as_ref()),
    }
}
