//! Human-readable explanations of TLS errors, which identify the certificate at fault and suggest a
//! remedy.

use std::collections::BTreeSet;
use std::io;
use std::time::SystemTime;

use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError, Error};
use x509_parser::time::ASN1Time;

use super::super::DialError;
use super::Loaded;
use super::files::{CertificateRole, Validity};
use crate::error::tls_text::in_plain_words;
use crate::sys::clock::since_1970;

/// The local side of a TLS connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TlsSide {
    Client,
    Server,
}

pub(super) const OTHER_PROTOCOL: &str =
    "the other side speaks TLS, but not this protocol: is the address right?";

impl TlsSide {
    const fn other(self) -> &'static str {
        match self {
            Self::Client => "server",
            Self::Server => "client",
        }
    }
}

/// Returns `true` if a handshake failed only because the peer disconnected.
pub(super) fn is_disconnect(error: &io::Error) -> bool {
    use AlertDescription::{CloseNotify, UserCanceled};
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};

    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(Error::AlertReceived(CloseNotify | UserCanceled)) => true,
        Some(_) => false,
        None => matches!(
            error.kind(),
            BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof
        ),
    }
}

/// Converts a handshake failure into a [`DialError`].
pub(super) fn of_handshake(error: io::Error, side: TlsSide, loaded: &Loaded) -> DialError {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    if let Some(inner) = inner {
        return DialError::Tls(explain(inner, side, loaded));
    }
    match (error.kind(), side) {
        (io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset, TlsSide::Client) => {
            let text = "the server closed the connection during the TLS handshake: perhaps it does not speak TLS (it has no --tls-cert), or is being started";
            DialError::System(io::Error::new(error.kind(), text))
        }
        _ => DialError::System(error),
    }
}

/// Explains a TLS error.
pub(super) fn explain(error: &Error, side: TlsSide, loaded: &Loaded) -> String {
    let other = side.other();
    match error {
        Error::InvalidCertificate(why) => theirs(why, side, loaded),
        Error::NoCertificatesPresented => {
            "the client has no certificate: it must specify --tls-cert and --tls-key".into()
        }
        Error::InvalidMessage(_) if side == TlsSide::Client => {
            "the server does not speak TLS: is the port right, and does the server have a \
             certificate (--tls-cert)?"
                .into()
        }
        Error::InvalidMessage(_) => "the client sent data that is not TLS".into(),
        Error::AlertReceived(alert) => ours(*alert, side, loaded),
        Error::NoApplicationProtocol => OTHER_PROTOCOL.into(),
        Error::PeerIncompatible(why) => {
            let why = in_plain_words(&format!("{why:?}"));
            format!("the {other} does not support a compatible TLS 1.3 configuration: {why}")
        }
        why => in_plain_words(&format!("the {other} violated the TLS protocol: {why}")),
    }
}

/// Explains why this side rejected the peer's certificate.
fn theirs(why: &CertificateError, side: TlsSide, loaded: &Loaded) -> String {
    let whose = format!("the {}'s certificate", side.other());
    match why {
        CertificateError::ExpiredContext { not_after, .. } => {
            let at = utc(not_after.as_secs());
            format!("{whose} expired on {at}: renew it, if the clock of this machine is right")
        }
        CertificateError::Expired => format!("{whose} has expired: renew it"),
        CertificateError::NotValidYetContext { not_before, .. } => {
            let at = utc(not_before.as_secs());
            format!("{whose} is not valid until {at}: compare the clocks of both machines")
        }
        CertificateError::UnknownIssuer => {
            let (file, flag) = match side {
                TlsSide::Client => (&loaded.files.ca, "--tls-ca"),
                TlsSide::Server => (&loaded.files.client_ca, "--tls-client-ca"),
            };
            let file = file
                .as_ref()
                .map_or_else(String::new, |file| file.given().display().to_string());
            format!(
                "{whose} is not signed by any CA in {file}: specify the CA that signed it \
                 with {flag}"
            )
        }
        CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => {
            format!(
                "{whose} has no subject alternative name: issue it with the server's host name \
                 or IP address as one"
            )
        }
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } => {
            let expected = match expected {
                ServerName::IpAddress(ip) => std::net::IpAddr::from(*ip).to_string(),
                name => name.to_str().into_owned(),
            };
            format!(
                "{whose} is not for {expected} but for {}: connect using one of those names, \
                 or specify one with --tls-server-name",
                in_plain_words(&presented.join(", "))
            )
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            format!(
                "{whose} is not meant for a {}: issue it with that extended key usage",
                side.other()
            )
        }
        CertificateError::Revoked => format!("{whose} is revoked: issue a new one"),
        why => in_plain_words(&format!("{whose} cannot be used: {why}")),
    }
}

/// Explains why the peer rejected this side's certificate or connection.
fn ours(alert: AlertDescription, side: TlsSide, loaded: &Loaded) -> String {
    let other = side.other();
    let mut certificates = loaded.certificates.iter();
    let own = certificates.find(|one| one.role == CertificateRole::Own);
    let mine = match own {
        Some(own) => format!("the certificate in {}", own.file.display()),
        None => "the certificate".into(),
    };

    match alert {
        AlertDescription::CertificateRequired | AlertDescription::NoCertificate => {
            format!("the {other} requires a certificate: specify one with --tls-cert and --tls-key")
        }
        AlertDescription::UnknownCA => {
            let flag = match side {
                TlsSide::Client => "--tls-client-ca",
                TlsSide::Server => "--tls-ca",
            };
            format!(
                "the {other} does not trust the CA that signed {mine}: add that CA to the \
                 {other}'s {flag}, or use a certificate signed by a CA that it trusts"
            )
        }
        AlertDescription::CertificateExpired => {
            let until =
                own.and_then(|own| own.not_after.duration_since(SystemTime::UNIX_EPOCH).ok());
            let until = until.map_or_else(String::new, |until| {
                format!(" (valid until {})", utc(until.as_secs()))
            });
            format!(
                "the {other} reports that {mine}{until} has expired or is not valid yet: \
                 renew it, and compare the clocks"
            )
        }
        AlertDescription::CertificateRevoked => {
            format!("the {other} reports that {mine} is revoked: obtain a new one")
        }
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::AccessDenied
        | AlertDescription::DecryptError => {
            format!("the {other} does not accept {mine}: see its log for the reason")
        }
        AlertDescription::ProtocolVersion => {
            format!("the {other} does not support TLS 1.3, which is the only supported version")
        }
        AlertDescription::NoApplicationProtocol => OTHER_PROTOCOL.into(),
        alert => in_plain_words(&format!("the {other} ended the TLS connection: {alert:?}")),
    }
}

/// Returns a warning if one of this process's own certificates is expired or not yet valid at
/// `now`.
pub(super) fn out_of_date(span: &Validity, now: SystemTime) -> Option<String> {
    let at = |moment| utc(since_1970(moment).as_secs());
    let (subject, file) = (&span.subject, span.file.display());
    let whose = format!("the certificate {subject} in {file}");
    let trouble = "peers reject this process";

    if now > span.not_after {
        let at = at(span.not_after);
        return Some(format!(
            "{whose} expired on {at}, and {trouble}: renew it, or set the clock if that is wrong; the file is read again when it changes"
        ));
    }
    (now < span.not_before).then(|| {
        let at = at(span.not_before);
        format!(
            "{whose} is not valid until {at}, and until then {trouble}: set the clock if \
             that is wrong"
        )
    })
}

/// Describes each loaded certificate that expires before `limit`.
pub(super) fn expiring_before(loaded: &Loaded, limit: SystemTime) -> Vec<String> {
    let chain = (loaded.chain.iter()).map(|it| (it.not_after, &it.subject, &it.file));
    let others = (loaded.certificates.iter()).map(|it| (it.not_after, &it.subject, &it.file));
    let all: BTreeSet<_> = chain.chain(others).collect();
    let expiring = all.into_iter().filter(|(not_after, ..)| *not_after < limit);
    let texts = expiring.map(|(not_after, subject, file)| {
        let verb = match not_after < SystemTime::now() {
            true => "expired",
            false => "expires",
        };
        let at = utc(since_1970(not_after).as_secs());
        format!("{subject} in {} {verb} on {at}", file.display())
    });
    texts.collect()
}

/// Formats a Unix timestamp as a UTC date and time.
fn utc(seconds: u64) -> String {
    let moment = i64::try_from(seconds).ok();
    let Some(moment) = moment.and_then(|moment| ASN1Time::from_timestamp(moment).ok()) else {
        return format!("Unix time {seconds}");
    };
    let moment = moment.to_datetime();
    let (date, hour, minute) = (moment.date(), moment.hour(), moment.minute());
    format!("{date} {hour:02}:{minute:02} UTC")
}
