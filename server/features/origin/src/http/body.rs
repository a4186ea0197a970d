//! Reads the body of a response and decompresses it, in memory that is bounded by `max-size`.

use super::failure;
use crate::cache_control::list_members;
use crate::error::{FailureKind, LoadError};
use flate2::bufread::MultiGzDecoder;
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::{HeaderMap, header};
use std::io::Read;

/// A body may be compressed once as content, and once for the transfer.
const GZIP_LAYERS_MAX: usize = 2;
/// Other loads and the timeout get their turn after this many decompressed bytes.
const STEP_BYTES: usize = 64 << 10;

/// The decoded body, if it has at most `size_max` bytes.
pub(super) async fn read(body: Incoming, headers: &HeaderMap, size_max: usize) -> Result<Vec<u8>, LoadError> {
    if body.is_end_stream() {
        return Ok(Vec::new());
    }
    let layers = gzip_layers(headers)?;
    // gzip makes short and incompressible values longer.
    let limit_with = |layers: usize| size_max + layers * (size_max / 8 + 1024);
    let too_large = || LoadError::new(FailureKind::TooLarge, format_args!("{size_max} bytes"));
    let mut bytes = receive(body, limit_with(layers)).await?.ok_or_else(too_large)?;
    for layers_left in (0..layers).rev() {
        bytes = gunzip(&bytes, limit_with(layers_left)).await?.ok_or_else(too_large)?;
    }
    Ok(bytes)
}

/// Reads a body only so that its connection can be used again.
pub(super) async fn discard(body: Incoming, size_max: usize) {
    let _ = receive(body, size_max).await;
}

/// How many times the body is compressed.
fn gzip_layers(headers: &HeaderMap) -> Result<usize, LoadError> {
    let is = |coding: &str, name: &str| coding.eq_ignore_ascii_case(name);
    let mut codings = list_members(headers, header::TRANSFER_ENCODING);
    // hyper has decoded this one.
    codings.pop_if(|last| is(last.as_str(), "chunked"));
    codings.extend(list_members(headers, header::CONTENT_ENCODING));
    codings.retain(|coding| !is(coding.as_str(), "identity"));
    let is_gzip = codings.iter().all(|coding| is(coding.as_str(), "gzip") || is(coding.as_str(), "x-gzip"));
    if !is_gzip || codings.len() > GZIP_LAYERS_MAX {
        return Err(LoadError::new(FailureKind::Type, "the body's encoding is not supported; use gzip or none"));
    }
    Ok(codings.len())
}

/// `None` if there are more than `limit` bytes.
async fn receive(mut body: Incoming, limit: usize) -> Result<Option<Vec<u8>>, LoadError> {
    let mut bytes = Vec::new();
    while body.size_hint().lower().saturating_add(bytes.len() as u64) <= limit as u64 {
        let Some(frame) = body.frame().await else { return Ok(Some(bytes)) };
        if let Some(data) = frame.map_err(|error| failure(FailureKind::Disconnected, &error))?.data_ref() {
            bytes.extend_from_slice(data);
        }
    }
    Ok(None)
}

/// `None` if the result has more than `limit` bytes.
async fn gunzip(compressed: &[u8], limit: usize) -> Result<Option<Vec<u8>>, LoadError> {
    let mut decoder = MultiGzDecoder::new(compressed);
    let mut bytes = Vec::new();
    while bytes.len() <= limit {
        let wanted = STEP_BYTES.min(limit + 1 - bytes.len());
        let step = Read::take(&mut decoder, wanted as u64).read_to_end(&mut bytes);
        let len =
            step.map_err(|error| LoadError::new(FailureKind::Type, "the body is not valid gzip").caused_by(error))?;
        if len < wanted {
            return Ok(Some(bytes));
        }
        tokio::task::yield_now().await;
    }
    Ok(None)
}
