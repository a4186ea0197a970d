//! One object in S3, or in a service with the same API: its address, and signed requests for it.
//!
//! Everything comes from `AWS_*` variables. Requests go to the endpoint alone: there are no redirects, no proxies, and
//! no other sources of credentials.

mod transfer;

use larder_base::quote::is_unprintable;
use larder_tls::authorities::Authorities;
use larder_tls::https;
use larder_tls::pem::PemFile;
use rusty_s3::{Bucket, Credentials, Method, UrlStyle, signing};
use std::fmt;
use std::time::Duration;
pub use transfer::{Download, Upload};
use ureq::Agent;
use ureq::http::{Request, Response};
use url::{Host, Position, Url};

const CONNECT_MAX: Duration = Duration::from_secs(10);
const SILENCE_MAX: Duration = Duration::from_secs(30);
const REQUEST_MAX: Duration = Duration::from_secs(900);

/// The pauses before a request is repeated, two minutes in all.
const RETRY_PAUSES_MS: [u64; 11] = [100, 300, 1000, 3000, 5000, 10_000, 20_000, 20_000, 20_000, 20_000, 20_000];

/// How many of them are used unless the service asks for fewer requests, which it may do for a while.
const QUICK_RETRIES: usize = 4;

/// The codes of errors that ask for fewer requests, and of other temporary ones. Some come with the status 400.
const THROTTLING_CODES: [&str; 4] = ["SlowDown", "Throttling", "RequestThrottled", "RequestLimitExceeded"];
const TEMPORARY_CODES: [&str; 3] = ["RequestTimeout", "PriorRequestNotComplete", "BadDigest"];

/// The domains of AWS's partitions, by the start of the names of their regions. All others are in `amazonaws.com`.
const AWS_DOMAINS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("us-isof-", "csp.hci.ic.gov"),
    ("eu-isoe-", "cloud.adc-e.uk"),
];

/// Says where the bucket is in a URL. It has the values of `addressing_style` in the configuration of the AWS CLI.
const STYLE_VARIABLE: &str = "AWS_S3_ADDRESSING_STYLE";

const RESPONSE_BYTES_MAX: u64 = 2 * transfer::PART_BYTES as u64;

#[derive(Debug)]
pub enum S3Error {
    /// What follows `s3://`.
    InvalidName(String),
    /// What follows `s3://`, with a segment that a URL cannot have.
    DotSegment(String),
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
        /// Empty if the response has none.
        code: String,
        reason: String,
        /// Whether the bucket was in the path, where the host name was possible too.
        may_need_host_style: bool,
    },
    /// A successful response ended before its result.
    Truncated {
        url: String,
    },
    /// A response lacks this.
    Missing(&'static str),
}

impl fmt::Display for S3Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InvalidName(name) => write!(f, "s3://{name} names no object; write s3://BUCKET/KEY"),
            Self::DotSegment(name) => write!(f, "s3://{name} has the segment . or .., which a URL cannot express"),
            Self::MissingVariable(name) => write!(f, "S3 needs the environment variable {name}"),
            Self::InvalidVariable { name, expected } => write!(f, "{name} must be {expected}"),
            Self::NoAuthorities => {
                f.write_str("this system has no trusted CA certificates; set AWS_CA_BUNDLE to a PEM file")
            }
            Self::Connection { endpoint, error } => {
                write!(f, "a request to {endpoint} failed: {error}. Check AWS_ENDPOINT_URL and AWS_CA_BUNDLE")
            }
            Self::Refused { url, status, code, reason, may_need_host_style } => {
                write!(f, "{url}: status {status}, {reason}")?;
                let host_style = format!("the bucket in the host name, set {STYLE_VARIABLE}=virtual");
                if *may_need_host_style && demands_host_style(code, reason) {
                    return write!(f, ". To put {host_style}");
                }
                let advice = match status {
                    _ if code == "NoSuchUpload" => {
                        "The upload was aborted, for example by a lifecycle rule. Run the backup again"
                    }
                    _ if self.is_throttling() => "The service is overloaded. Try again later",
                    301 | 307 => "Set AWS_REGION to the region of the bucket",
                    401 | 403 => "Check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and their permissions",
                    404 => "Check the names of the bucket and the object",
                    412 => "The object was replaced while it was read",
                    416 => "The object is empty",
                    _ => "",
                };
                if !advice.is_empty() {
                    write!(f, ". {advice}")?;
                }
                // With these codes, the service has understood the URL.
                let is_understood = ["SignatureDoesNotMatch", "InvalidAccessKeyId", "NoSuchKey", "NoSuchUpload"];
                if *may_need_host_style
                    && matches!(status, 301 | 400 | 403..=405)
                    && !is_understood.contains(&code.as_str())
                {
                    write!(f, ". If the service needs {host_style}")?;
                }
                Ok(())
            }
            Self::Truncated { url } => write!(f, "{url}: the response ended before its result. Try again later"),
            Self::Missing(what) => write!(f, "a response lacks {what}. Check that AWS_ENDPOINT_URL is an S3 service"),
        }
    }
}

impl std::error::Error for S3Error {}

impl S3Error {
    fn has_code(&self, codes: &[&str]) -> bool {
        matches!(self, Self::Refused { code, .. } if codes.iter().any(|start| code.starts_with(*start)))
    }

    fn is_throttling(&self) -> bool {
        matches!(self, Self::Refused { status: 429 | 503, .. }) || self.has_code(&THROTTLING_CODES)
    }

    fn is_temporary(&self) -> bool {
        // The completion of an upload reports internal errors after the status 200.
        matches!(
            self,
            Self::Connection { .. } | Self::Truncated { .. } | Self::Refused { status: 200 | 408 | 500.., .. }
        ) || self.is_throttling()
            || self.has_code(&TEMPORARY_CODES)
    }

    /// The pause before a request is repeated that was repeated `retries` times already. `None` if it has failed for good.
    fn retry_pause(&self, retries: usize) -> Option<Duration> {
        let may_retry = self.is_throttling() || self.is_temporary() && retries < QUICK_RETRIES;
        RETRY_PAUSES_MS.get(retries).filter(|_| may_retry).map(|ms| Duration::from_millis(*ms))
    }
}

/// Whether an error says that the bucket must be in the host name. Services have no common code for that.
fn demands_host_style(code: &str, reason: &str) -> bool {
    let reason = reason.to_ascii_lowercase().replace(['-', ' '], "");
    code.ends_with("DomainForbidden")
        || ["virtualhost", "hoststyle", "pathstyle"].into_iter().any(|words| reason.contains(words))
}

/// Where the bucket is in a URL.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AddressingStyle {
    /// In the host name for AWS, and in the path for other endpoints, as with the AWS CLI.
    Auto,
    Path,
    Virtual,
}

impl AddressingStyle {
    fn parse(text: Option<&str>) -> Result<AddressingStyle, S3Error> {
        match text.map(str::to_ascii_lowercase).as_deref() {
            None | Some("auto") => Ok(Self::Auto),
            Some("path") => Ok(Self::Path),
            Some("virtual") => Ok(Self::Virtual),
            Some(_) => Err(S3Error::InvalidVariable { name: STYLE_VARIABLE, expected: "auto, path or virtual" }),
        }
    }
}

struct ObjectUrl {
    url: Url,
    /// Whether the bucket is in the path, although the endpoint may want it in the host name.
    may_need_host_style: bool,
}

impl ObjectUrl {
    fn new(name: &str, endpoint: Option<String>, region: &str, style: AddressingStyle) -> Result<ObjectUrl, S3Error> {
        let is_valid = |(bucket, key): &(&str, &str)| is_plain(bucket) && !key.is_empty() && !key.ends_with('/');
        let (bucket, key) = name.split_once('/').filter(is_valid).ok_or_else(|| S3Error::InvalidName(name.into()))?;
        if key.split('/').any(|segment| segment == "." || segment == "..") {
            return Err(S3Error::DotSegment(name.into()));
        }
        if !is_plain(region) {
            return Err(S3Error::InvalidVariable { name: "AWS_REGION", expected: "a name such as eu-west-1" });
        }
        let is_aws = endpoint.is_none();
        let endpoint = endpoint.unwrap_or_else(|| {
            let partition = AWS_DOMAINS.iter().find(|(start, _)| region.starts_with(*start));
            format!("https://s3.{region}.{}", partition.map_or("amazonaws.com", |(_, domain)| *domain))
        });
        let invalid =
            || S3Error::InvalidVariable { name: "AWS_ENDPOINT_URL", expected: "a URL such as https://s3.example:9000" };
        let endpoint = Url::parse(&endpoint).ok().filter(|url| url.username().is_empty()).ok_or_else(invalid)?;
        // The certificates of AWS do not cover the host names of buckets with dots.
        let is_virtual =
            style == AddressingStyle::Virtual || style == AddressingStyle::Auto && is_aws && !bucket.contains('.');
        if is_virtual && matches!(endpoint.host(), Some(Host::Ipv4(_) | Host::Ipv6(_))) {
            return Err(S3Error::InvalidVariable {
                name: "AWS_ENDPOINT_URL",
                expected: "a URL with a host name, not an IP address, while AWS_S3_ADDRESSING_STYLE is virtual",
            });
        }
        let style = if is_virtual { UrlStyle::VirtualHost } else { UrlStyle::Path };
        let bucket = Bucket::new(endpoint, style, bucket.to_owned(), region.to_owned()).map_err(|_| invalid())?;
        Ok(ObjectUrl { url: bucket.object_url(key), may_need_host_style: !is_aws && !is_virtual })
    }

    /// The host and the port.
    fn authority(&self) -> &str {
        &self.url[Position::BeforeHost..Position::AfterPort]
    }
}

impl fmt::Display for ObjectUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.url.fmt(f)
    }
}

/// Whether a name can be part of a host name.
fn is_plain(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
}

struct S3Request<'a> {
    method: Method,
    /// Sorted by name.
    query: &'a [(&'a str, &'a str)],
    /// Sorted by name, in lower case.
    headers: &'a [(&'a str, &'a str)],
    body: &'a [u8],
}

impl S3Request<'_> {
    fn new(method: Method) -> Self {
        S3Request { method, query: &[], headers: &[], body: &[] }
    }
}

pub struct S3Object {
    url: ObjectUrl,
    credentials: Credentials,
    region: String,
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
        let style = AddressingStyle::parse(optional(STYLE_VARIABLE).as_deref())?;
        let url = ObjectUrl::new(name, endpoint, &region, style)?;
        let (id, secret) = (required("AWS_ACCESS_KEY_ID")?, required("AWS_SECRET_ACCESS_KEY")?);
        let config = Agent::config_builder()
            .http_status_as_error(false)
            .proxy(None)
            .max_redirects(0)
            .timeout_connect(Some(CONNECT_MAX))
            .timeout_per_read(Some(SILENCE_MAX))
            .timeout_per_write(Some(SILENCE_MAX))
            .timeout_global(Some(REQUEST_MAX));
        let agent = if url.url.scheme() == "https" {
            https::agent(config.build(), trusted(optional("AWS_CA_BUNDLE"))?)
        } else {
            config.build().new_agent()
        };
        let credentials = Credentials::new_with_token(id, secret, optional("AWS_SESSION_TOKEN").unwrap_or_default());
        Ok(S3Object { url, credentials, region, agent })
    }

    /// Sends a request, and repeats it after temporary errors.
    fn send(&self, request: &S3Request<'_>) -> Result<Response<Vec<u8>>, S3Error> {
        let mut retries = 0;
        loop {
            let result = self.send_once(request);
            let Some(pause) = result.as_ref().err().and_then(|error| error.retry_pause(retries)) else { return result };
            std::thread::sleep(pause);
            retries += 1;
        }
    }

    fn send_once(&self, request: &S3Request<'_>) -> Result<Response<Vec<u8>>, S3Error> {
        let failed = |error| S3Error::Connection { endpoint: self.url.authority().to_owned(), error: Box::new(error) };
        let response = self.exchange(request).map_err(failed)?;
        let element = |name| xml_text(response.body(), name);
        if response.status().is_success() && (request.method == Method::Get || element("Code").is_none()) {
            // While S3 completes an upload, it sends the status 200 and white space. The result may never follow.
            if request.method == Method::Post && !response.body().windows(2).any(|pair| pair == b"</") {
                return Err(S3Error::Truncated { url: self.url.to_string() });
            }
            return Ok(response);
        }
        let reason = match (element("Code"), element("Message")) {
            (Some(code), Some(message)) => {
                let message = format!("{code}: {}", message.trim_end_matches('.'));
                format!("{:.350}", fit_to_show(&message, self.credentials.token()))
            }
            _ => response.status().canonical_reason().unwrap_or("unknown").to_owned(),
        };
        Err(S3Error::Refused {
            url: self.url.to_string(),
            status: response.status().as_u16(),
            code: element("Code").unwrap_or_default().to_owned(),
            reason,
            may_need_host_style: self.url.may_need_host_style,
        })
    }

    fn exchange(&self, request: &S3Request<'_>) -> Result<Response<Vec<u8>>, ureq::Error> {
        let mut url = signing::sign(
            &jiff::Timestamp::now(),
            request.method,
            self.url.url.clone(),
            self.credentials.key(),
            self.credentials.secret(),
            self.credentials.token(),
            &self.region,
            REQUEST_MAX.as_secs(),
            request.query.iter().copied(),
            request.headers.iter().copied(),
        );
        // Names below `localhost` are the loopback address (RFC 6761), which many resolvers do not know. TLS needs the full name.
        if url.scheme() == "http" && url.domain().is_some_and(|domain| domain.ends_with(".localhost")) {
            url.set_host(Some("localhost")).expect("it is a valid host");
        }
        let mut http = Request::builder().method(request.method.to_str()).uri(url.as_str());
        for (name, value) in [("host", self.url.authority())].iter().chain(request.headers) {
            http = http.header(*name, *value);
        }
        let response = match request.method {
            Method::Put | Method::Post => self.agent.run(http.body(request.body)?)?,
            _ => self.agent.run(http.body(())?)?,
        };
        let (head, mut body) = response.into_parts();
        Ok(Response::from_parts(head, body.with_config().limit(RESPONSE_BYTES_MAX).read_to_vec()?))
    }
}

/// A service's message without the session token, control characters and the URL of a request, which has its signature.
fn fit_to_show(message: &str, token: Option<&str>) -> String {
    let mut message = message.replace(is_unprintable, " ");
    if let Some(token) = token.filter(|token| !token.is_empty()) {
        message = message.replace(token, "(token)");
    }
    let is_signed = |word: &str| word.to_ascii_lowercase().contains("x-amz-") && word.contains(['=', '%']);
    message.split_whitespace().map(|word| if is_signed(word) { "(URL)" } else { word }).collect::<Vec<_>>().join(" ")
}

/// The authorities in a file, or else those of the system.
fn trusted(bundle: Option<String>) -> Result<Authorities, S3Error> {
    let authorities = match bundle {
        Some(file) => PemFile::read(file.as_ref()).and_then(|file| Authorities::of_file(&file)).map_err(|_| {
            S3Error::InvalidVariable { name: "AWS_CA_BUNDLE", expected: "a readable PEM file of certificates" }
        })?,
        None => Authorities::for_servers(rustls_native_certs::load_native_certs().certs),
    };
    if authorities.is_empty() {
        return Err(S3Error::NoAuthorities);
    }
    Ok(authorities)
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
            ("b/a/../k", None, "s3://b/a/../k has the segment . or .., which a URL cannot express"),
            ("b#/k", None, "s3://b#/k names no object; write s3://BUCKET/KEY"),
        ] {
            let url = ObjectUrl::new(name, endpoint.map(str::to_owned), "eu-west-1", AddressingStyle::Auto);
            assert_eq!(url.map_or_else(|error| error.to_string(), |url| url.to_string()), expected);
        }
    }

    #[test]
    fn urls_follow_from_partition_and_addressing_style() {
        for (endpoint, region, style, expected) in [
            (None, "cn-north-1", "auto", "https://b.s3.cn-north-1.amazonaws.com.cn/k"),
            (None, "eusc-de-east-1", "auto", "https://b.s3.eusc-de-east-1.amazonaws.eu/k"),
            (None, "us-gov-west-1", "path", "https://s3.us-gov-west-1.amazonaws.com/b/k"),
            (Some("https://s3.example:9000"), "r", "auto", "https://s3.example:9000/b/k"),
            (Some("https://s3.example:9000"), "r", "Virtual", "https://b.s3.example:9000/k"),
            (Some("http://127.0.0.1:9000"), "r", "virtual", "AWS_ENDPOINT_URL must be a URL with a host name"),
            (None, "r", "host", "AWS_S3_ADDRESSING_STYLE must be auto, path or virtual"),
        ] {
            let style = AddressingStyle::parse(Some(style));
            let url = style.and_then(|style| ObjectUrl::new("b/k", endpoint.map(str::to_owned), region, style));
            let text = url.map_or_else(|error| error.to_string(), |url| url.to_string());
            assert!(text.starts_with(expected), "{text}");
        }
    }

    #[test]
    fn errors_show_no_signature_and_no_token() {
        let message = "X-Amz-Credential is wrong in /b/k?X-Amz-Security-Token=hush&amp;X-Amz-Signature=1f here";
        assert_eq!(fit_to_show(message, None), "X-Amz-Credential is wrong in (URL) here");
        assert_eq!(fit_to_show("\x1b[2J'hush' has expired", Some("hush")), "[2J'(token)' has expired");
    }

    #[test]
    fn throttling_is_waited_out_for_longer_than_other_errors() {
        for (status, code, seconds) in
            [(503, "SlowDown", 119), (400, "Throttling", 119), (400, "RequestTimeout", 4), (400, "InvalidPart", 0)]
        {
            let error = S3Error::Refused {
                url: String::new(),
                status,
                code: code.to_owned(),
                reason: String::new(),
                may_need_host_style: false,
            };
            let pauses: Duration = (0..100).map_while(|retries| error.retry_pause(retries)).sum();
            assert_eq!(pauses.as_secs(), seconds, "{code}");
        }
    }
}
