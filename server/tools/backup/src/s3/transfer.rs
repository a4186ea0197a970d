//! Uploads and downloads in parts, so that memory is bounded and a failed request repeats only one part.

use super::{S3Error, S3Object, S3Request, xml_text};
use crate::BackupError;
use crate::location::{BackupSink, BackupSource};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};
use rusty_s3::Method;
use std::ops::Range;
use ureq::http::Response;

pub const PART_BYTES: usize = 8 << 20;

/// An upload has at most 10,000 parts. Their size doubles after this many, which allows for 484 GiB.
const PARTS_PER_SIZE: usize = 2000;

/// The last bytes of a backup identify it, since they have the checksum of all others.
const TAIL_BYTES: usize = 64;

/// A multipart upload. The object appears when it is complete.
pub struct Upload {
    object: S3Object,
    id: String,
    part: Vec<u8>,
    etags: Vec<String>,
    /// The length and the last bytes of what was sent.
    size: u64,
    tail: Vec<u8>,
    is_complete: bool,
}

impl Upload {
    pub fn start(object: S3Object) -> Result<Upload, S3Error> {
        let response = object.send(&S3Request { query: &[("uploads", "")], ..S3Request::new(Method::Post) })?;
        let id = xml_text(response.body(), "UploadId").ok_or(S3Error::Missing("the UploadId"))?;
        Ok(Upload {
            object,
            id: id.to_owned(),
            part: Vec::with_capacity(PART_BYTES),
            etags: Vec::new(),
            size: 0,
            tail: Vec::new(),
            is_complete: false,
        })
    }

    fn send_part(&mut self) -> Result<(), S3Error> {
        let number = (self.etags.len() + 1).to_string();
        let query = &[("partNumber", &number[..]), ("uploadId", &self.id)];
        // Buckets with Object Lock demand a checksum. Unlike `x-amz-checksum-*`, every service knows this one.
        let digest = STANDARD.encode(Md5::digest(&self.part));
        let headers = &[("content-md5", &digest[..])];
        let response = self.object.send(&S3Request { method: Method::Put, query, headers, body: &self.part })?;
        self.etags.push(header(&response, "ETag")?.to_owned());
        self.size += self.part.len() as u64;
        self.tail.extend_from_slice(&self.part[self.part.len().saturating_sub(TAIL_BYTES)..]);
        self.tail.drain(..self.tail.len().saturating_sub(TAIL_BYTES));
        self.part.clear();
        Ok(())
    }

    /// Whether the object is what was sent, and not an earlier or another backup.
    fn has_arrived(&self) -> Result<bool, S3Error> {
        let (etag, size) = version(&self.object)?;
        Ok(size == self.size && read_range(&self.object, &etag, size - self.tail.len() as u64..size)? == self.tail)
    }
}

impl BackupSink for Upload {
    fn write(&mut self, mut bytes: &[u8]) -> Result<(), BackupError> {
        loop {
            let room = (PART_BYTES << (self.etags.len() / PARTS_PER_SIZE)) - self.part.len();
            let (now, later) = bytes.split_at(room.min(bytes.len()));
            self.part.extend_from_slice(now);
            if later.is_empty() {
                return Ok(());
            }
            self.send_part()?;
            bytes = later;
        }
    }

    fn commit(&mut self) -> Result<(), BackupError> {
        self.send_part()?;
        let part = |(etag, number)| format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
        let parts: String = self.etags.iter().zip(1..).map(part).collect();
        let body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let headers = &[("content-type", "application/xml")];
        let request =
            S3Request { method: Method::Post, query: &[("uploadId", &self.id)], headers, body: body.as_bytes() };
        match self.object.send(&request) {
            Ok(response) => _ = xml_text(response.body(), "ETag").ok_or(S3Error::Missing("the ETag of the object"))?,
            Err(error) => {
                // An attempt whose response was lost may have completed the upload. Later ones no longer find it.
                let is_uncertain = error.is_temporary() || error.has_code(&["NoSuchUpload"]);
                if !(is_uncertain && self.has_arrived().unwrap_or(false)) {
                    return Err(error.into());
                }
            }
        }
        self.is_complete = true;
        Ok(())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if !self.is_complete {
            // The service would keep the parts. The error that has led here matters more than this one.
            let _ = self
                .object
                .send_once(&S3Request { query: &[("uploadId", &self.id)], ..S3Request::new(Method::Delete) });
        }
    }
}

/// One version of an object.
pub struct Download {
    object: S3Object,
    etag: String,
    size: u64,
}

impl Download {
    pub fn start(object: S3Object) -> Result<Download, S3Error> {
        let (etag, size) = version(&object)?;
        Ok(Download { object, etag, size })
    }
}

impl BackupSource for Download {
    fn size(&self) -> u64 {
        self.size
    }

    fn read_at(&mut self, offset: u64) -> Result<Vec<u8>, BackupError> {
        if offset >= self.size {
            return Ok(Vec::new());
        }
        Ok(read_range(&self.object, &self.etag, offset..self.size.min(offset + PART_BYTES as u64))?)
    }
}

/// The ETag and the size of an object.
fn version(object: &S3Object) -> Result<(String, u64), S3Error> {
    // The response to HEAD would not have the reason for an error.
    let headers = &[("range", "bytes=0-0")];
    let response = object.send(&S3Request { headers, ..S3Request::new(Method::Get) })?;
    let size = header(&response, "Content-Range")?.rsplit('/').next().and_then(|size| size.parse().ok());
    let size = size.ok_or(S3Error::Missing("the size of the object"))?;
    Ok((header(&response, "ETag")?.to_owned(), size))
}

/// Reads a range that is not empty from the version with this ETag.
fn read_range(object: &S3Object, etag: &str, range: Range<u64>) -> Result<Vec<u8>, S3Error> {
    let range = format!("bytes={}-{}", range.start, range.end - 1);
    let headers = &[("if-match", etag), ("range", &range)];
    Ok(object.send(&S3Request { headers, ..S3Request::new(Method::Get) })?.into_body())
}

fn header<'a>(response: &'a Response<Vec<u8>>, name: &'static str) -> Result<&'a str, S3Error> {
    response.headers().get(name).and_then(|value| value.to_str().ok()).ok_or(S3Error::Missing(name))
}
