//! One object in S3, or in a service with the same API: its address, and signed requests for it.
//!
//! Everything comes from `AWS_*` variables. Requests go to the endpoint alone: there are no redirects, no proxies, and
//! no other sources of credentials.

mod signature;
mod transfer;

use crate::timestamp;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use signature::{Credentials, encode, sha256_hex};
use std::fmt;
use std::time::Duration;
pub use transfer::{Download, Upload};
use ureq::Agent;
use ureq::http::{Request, Response, Uri};
use ureq::tls::{Certificate, RootCerts, TlsConfig};

const CONNECT_MAX: Duration = Duration::from_secs(10);
const SILENCE_MAX: Duration = Duration::from_secs(30);
const REQUEST_MAX: Duration = Duration::from_secs(900);

/// The pauses before a request is repeated.
const RETRY_PAUSES_MS: [u64; 4] = [100, 300, 1000, 3000];

const RESPONSE_BYTES_MAX: u64 = 2 * transfer::PART_BYTES as u64;

#[derive(Debug)]
pub enum S3Error {
    /// What follows `s3://`.
    InvalidName(String),
    MissingVariable(&'static str),
    InvalidVariable {
        name: &'static str,
        expected: &'static str,
    },
    NoAuthorities,
    Connection {
        endpoint: String,
        error: Box<ureq::Error>,
    },
    /// An error response, with its code and message.
    Refused {
        url: String,
        status: u16,
        reason: String,
    },
    /// A response lacks this.
    Missing(&'static str),
}

impl fmt::Display for S3Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InvalidName(name) => write!(f, "s3://{name} names no object; write s3://BUCKET/KEY"),
            Self::MissingVariable(name) => write!(f, "S3 needs the environment variable {name}"),
            Self::InvalidVariable { name, expected } => write!(f, "{name} must be {expected}"),
            Self::NoAuthorities => {
                f.write_str("this system has no trusted CA certificates; set AWS_CA_BUNDLE to a PEM file")
            }
            Self::Connection { endpoint, error } => {
                write!(f, "a request to {endpoint} failed: {error}. Check AWS_ENDPOINT_URL and AWS_CA_BUNDLE")
            }
            Self::Refused { url, status, reason } => {
                let advice = match status {
                    301 | 307 => "Set AWS_REGION to the region of the bucket",
                    401 | 403 => "Check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and their permissions",
                    404 => "Check the names of the bucket and the object",
                    412 => "The object was replaced while it was read",
                    416 => "The object is empty",
                    _ => return write!(f, "{url}: status {status}, {reason}"),
                };
                write!(f, "{url}: status {status}, {reason}. {advice}")
            }
            Self::Missing(what) => write!(f, "a response lacks {what}. Check that AWS_ENDPOINT_URL is an S3 service"),
        }
    }
}

impl std::error::Error for S3Error {}

impl S3Error {
    fn is_temporary(&self) -> bool {
        // The completion of an upload reports internal errors after the status 200.
        matches!(self, Self::Connection { .. } | Self::Refused { status: 200 | 408 | 429 | 500.., .. })
    }
}

struct ObjectUrl {
    scheme: String,
    host: String,
    /// Percent-encoded.
    path: String,
}

impl ObjectUrl {
    fn new(name: &str, endpoint: Option<String>, region: &str) -> Result<ObjectUrl, S3Error> {
        let is_valid = |(bucket, key): &(&str, &str)| is_plain(bucket) && !key.is_empty() && !key.ends_with('/');
        let (bucket, key) = name.split_once('/').filter(is_valid).ok_or_else(|| S3Error::InvalidName(name.into()))?;
        let key = key.split('/').map(encode).collect::<Vec<_>>().join("/");
        if !is_plain(region) {
            return Err(S3Error::InvalidVariable { name: "AWS_REGION", expected: "a name such as eu-west-1" });
        }
        let Some(endpoint) = endpoint else {
            // The certificates of AWS do not cover the host names of buckets with dots.
            let (host, path) = match bucket.contains('.') {
                true => (format!("s3.{region}.amazonaws.com"), format!("/{bucket}/{key}")),
                false => (format!("{bucket}.s3.{region}.amazonaws.com"), format!("/{key}")),
            };
            return Ok(ObjectUrl { scheme: "https".to_owned(), host, path });
        };
        let url = endpoint.parse::<Uri>().ok().and_then(|uri| {
            let scheme = uri.scheme_str().filter(|scheme| ["http", "https"].contains(scheme))?.to_owned();
            let host = uri.authority().map(ToString::to_string).filter(|host| !host.contains('@'))?;
            Some(ObjectUrl { scheme, host, path: format!("{}/{bucket}/{key}", uri.path().trim_end_matches('/')) })
        });
        url.ok_or(S3Error::InvalidVariable {
            name: "AWS_ENDPOINT_URL",
            expected: "a URL such as https://s3.example:9000",
        })
    }
}

impl fmt::Display for ObjectUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}{}", self.scheme, self.host, self.path)
    }
}

/// Whether a name can be part of a host name.
fn is_plain(name: &str) -> bool {
    !name.is_empty() && encode(name) == name
}

#[derive(Default)]
struct S3Request<'a> {
    method: &'a str,
    /// Percent-encoded, and sorted by name.
    query: &'a str,
    /// With names in lower case.
    headers: &'a [(&'a str, &'a str)],
    body: &'a [u8],
}

pub struct S3Object {
    url: ObjectUrl,
    credentials: Credentials,
    session_token: Option<String>,
    agent: Agent,
}

impl S3Object {
    /// The object `BUCKET/KEY`. Nothing is requested yet.
    pub(crate) fn new(name: &str, variable: &dyn Fn(&str) -> Option<String>) -> Result<S3Object, S3Error> {
        let optional = |name: &str| variable(name).map(|value| value.trim().to_owned()).filter(|it| !it.is_empty());
        let required = |name: &'static str| optional(name).ok_or(S3Error::MissingVariable(name));
        let region = optional("AWS_REGION").or_else(|| optional("AWS_DEFAULT_REGION"));
        let region = region.unwrap_or_else(|| "us-east-1".to_owned());
        let endpoint = optional("AWS_ENDPOINT_URL_S3").or_else(|| optional("AWS_ENDPOINT_URL"));
        let url = ObjectUrl::new(name, endpoint, &region)?;
        let (id, secret) = (required("AWS_ACCESS_KEY_ID")?, required("AWS_SECRET_ACCESS_KEY")?);
        let mut config = Agent::config_builder()
            .http_status_as_error(false)
            .proxy(None)
            .max_redirects(0)
            .timeout_connect(Some(CONNECT_MAX))
            .timeout_per_read(Some(SILENCE_MAX))
            .timeout_per_write(Some(SILENCE_MAX))
            .timeout_global(Some(REQUEST_MAX));
        if url.scheme == "https" {
            config = config.tls_config(tls_config(optional("AWS_CA_BUNDLE"))?);
        }
        let (credentials, session_token) = (Credentials { id, secret, region }, optional("AWS_SESSION_TOKEN"));
        Ok(S3Object { url, credentials, session_token, agent: config.build().new_agent() })
    }

    /// Sends a request, and repeats it after temporary errors.
    fn send(&self, request: &S3Request<'_>) -> Result<Response<Vec<u8>>, S3Error> {
        for pause_ms in RETRY_PAUSES_MS {
            match self.send_once(request) {
                Err(error) if error.is_temporary() => std::thread::sleep(Duration::from_millis(pause_ms)),
                result => return result,
            }
        }
        self.send_once(request)
    }

    fn send_once(&self, request: &S3Request<'_>) -> Result<Response<Vec<u8>>, S3Error> {
        let failed = |error| S3Error::Connection { endpoint: self.url.host.clone(), error: Box::new(error) };
        let response = self.exchange(request).map_err(failed)?;
        let element = |name| xml_text(response.body(), name);
        if response.status().is_success() && (request.method == "GET" || element("Code").is_none()) {
            return Ok(response);
        }
        let reason = match (element("Code"), element("Message")) {
            (Some(code), Some(message)) => format!("{code}: {:.300}", message.trim_end_matches('.')),
            _ => response.status().canonical_reason().unwrap_or("unknown").to_owned(),
        };
        Err(S3Error::Refused { url: self.url.to_string(), status: response.status().as_u16(), reason })
    }

    fn exchange(&self, request: &S3Request<'_>) -> Result<Response<Vec<u8>>, ureq::Error> {
        let (time, body_hash) = (timestamp::format(timestamp::now_ms() / 1000), sha256_hex(request.body));
        let mut headers = request.headers.to_vec();
        headers.extend([("host", &self.url.host[..]), ("x-amz-content-sha256", &body_hash), ("x-amz-date", &time)]);
        headers.extend(self.session_token.as_deref().map(|token| ("x-amz-security-token", token)));
        headers.sort_unstable();
        let signed = S3Request { headers: &headers, ..*request };
        let authorization = self.credentials.authorization(&signed, &self.url.path, &time, &body_hash);
        let separator = if request.query.is_empty() { "" } else { "?" };
        let http = Request::builder().method(request.method).uri(format!("{}{separator}{}", self.url, request.query));
        let http = headers.iter().fold(http, |http, (name, value)| http.header(*name, *value));
        let http = http.header("authorization", authorization);
        let response = match request.method {
            "PUT" | "POST" => self.agent.run(http.body(request.body)?)?,
            _ => self.agent.run(http.body(())?)?,
        };
        let (head, mut body) = response.into_parts();
        Ok(Response::from_parts(head, body.with_config().limit(RESPONSE_BYTES_MAX).read_to_vec()?))
    }
}

/// Trusts the authorities in a file, or else those of the system.
fn tls_config(bundle: Option<String>) -> Result<TlsConfig, S3Error> {
    let authorities = match bundle {
        Some(file) => CertificateDer::pem_file_iter(file)
            .and_then(Iterator::collect::<Result<Vec<_>, _>>)
            .ok()
            .filter(|found| !found.is_empty())
            .ok_or(S3Error::InvalidVariable {
                name: "AWS_CA_BUNDLE",
                expected: "a readable PEM file of certificates",
            })?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    if authorities.is_empty() {
        return Err(S3Error::NoAuthorities);
    }
    let roots: Vec<_> = authorities.iter().map(|der| Certificate::from_der(der).to_owned()).collect();
    #[expect(deprecated, reason = "the default provider of rustls needs more than a C compiler to build")]
    let provider = rustls::crypto::ring::default_provider();
    let config = TlsConfig::builder().root_certs(RootCerts::new_with_certs(&roots));
    Ok(config.unversioned_rustls_crypto_provider(provider.into()).build())
}

/// The text of the first element with a name. The few elements that are read have neither attributes nor children.
fn xml_text<'a>(document: &'a [u8], name: &str) -> Option<&'a str> {
    let (_, rest) = str::from_utf8(document).ok()?.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_follow_from_name_endpoint_and_region() {
        for (name, endpoint, expected) in [
            ("b/a b/ü+.rdb", None, "https://b.s3.eu-west-1.amazonaws.com/a%20b/%C3%BC%2B.rdb"),
            ("b.c/k", None, "https://s3.eu-west-1.amazonaws.com/b.c/k"),
            ("b/k", Some("http://[::1]:9000/base/"), "http://[::1]:9000/base/b/k"),
            ("b/k", Some("localhost:9000"), "AWS_ENDPOINT_URL must be a URL such as https://s3.example:9000"),
            ("b", None, "s3://b names no object; write s3://BUCKET/KEY"),
            ("b/folder/", None, "s3://b/folder/ names no object; write s3://BUCKET/KEY"),
            ("b#/k", None, "s3://b#/k names no object; write s3://BUCKET/KEY"),
        ] {
            let url = ObjectUrl::new(name, endpoint.map(str::to_owned), "eu-west-1");
            assert_eq!(url.map_or_else(|error| error.to_string(), |url| url.to_string()), expected);
        }
    }
}
