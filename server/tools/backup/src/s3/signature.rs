//! AWS Signature Version 4 in the `Authorization` header. The libraries for it bring a URL parser with Unicode tables
//! and a calendar along, which would slow every build down.

use super::S3Request;
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";

pub struct Credentials {
    pub id: String,
    pub secret: String,
    pub region: String,
}

impl Credentials {
    /// Signs a request whose headers are sorted. `time` is its `x-amz-date`.
    pub(super) fn authorization(&self, request: &S3Request<'_>, path: &str, time: &str, body_hash: &str) -> String {
        let names = request.headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
        let lines = request.headers.iter().map(|(name, value)| [name, ":", value, "\n"].concat()).collect::<String>();
        let canonical = [request.method, path, request.query, &lines, &names, body_hash].join("\n");
        let scope = [&time[..8], &self.region, "s3", "aws4_request"];
        let key = scope.iter().fold(format!("AWS4{}", self.secret).into_bytes(), |key, part| mac(&key, part));
        let scope = scope.join("/");
        let signature = hex(&mac(&key, &[ALGORITHM, time, &scope, &sha256_hex(canonical.as_bytes())].join("\n")));
        format!("{ALGORITHM} Credential={}/{scope}, SignedHeaders={names}, Signature={signature}", self.id)
    }
}

fn mac(key: &[u8], text: &str) -> Vec<u8> {
    let mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    mac.chain_update(text).finalize().into_bytes().to_vec()
}

pub fn sha256_hex(bytes: &[u8]) -> String {
    hex(&Sha256::digest(bytes))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Percent-encodes all but the unreserved characters of RFC 3986.
pub fn encode(text: &str) -> String {
    let encoded = |byte: u8| match byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(encoded).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_signature_equals_that_of_botocore() {
        let credentials = Credentials { id: "id".into(), secret: "se/cr+et".into(), region: "eu-west-1".into() };
        let (time, hash) = ("20270102T030405Z", sha256_hex(b"part"));
        let headers = [("host", "s3.example:9000"), ("x-amz-content-sha256", &hash), ("x-amz-date", time)];
        let request =
            S3Request { method: "PUT", query: "partNumber=2&uploadId=a%2Bb", headers: &headers, body: b"part" };
        assert_eq!(
            credentials.authorization(&request, "/bucket/a%20b.rdb", time, &hash),
            "AWS4-HMAC-SHA256 Credential=id/20270102/eu-west-1/s3/aws4_request, \
             SignedHeaders=host;x-amz-content-sha256;x-amz-date, \
             Signature=cbda0f35dbe13e61cb59e715cb9f158ecb7405600c6f77112190b98d87eec1c9"
        );
    }
}
