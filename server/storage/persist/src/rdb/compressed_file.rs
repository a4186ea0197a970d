//! Files that Valkey 9.2 compresses as a whole, with `rdbcompression lz4` or `zstd`.
//!
//! ```text
//! file = "VCS" version=1 codec reserved=0 kind=1 frame        the frame has a whole RDB file, without its checksum
//! ```
//!
//! Source: Valkey's `compression_stream.h`. A replica gets such data only if it asks for it.

use std::io::{self, BufRead, BufReader, Read};

/// The start of such a file.
pub(super) const MAGIC: &[u8] = b"VCS";

const HEAD_LZ4: &[u8] = b"VCS\x01\x01\0\x01";
const HEAD_ZSTD: &[u8] = b"VCS\x01\x02\0\x01";

/// The plain bytes of an RDB file, and whether they are decompressed. A file with an unknown codec stays as it is.
///
/// # Errors
///
/// That of the first read.
pub fn decompressed<'a>(mut file: impl Read + 'a) -> io::Result<(Box<dyn Read + 'a>, bool)> {
    let mut head = Vec::new();
    file.by_ref().take(HEAD_LZ4.len() as u64).read_to_end(&mut head)?;
    Ok(match &head[..] {
        HEAD_LZ4 => (Frame::boxed(lz4_flex::frame::FrameDecoder::new(file)), true),
        HEAD_ZSTD => (Frame::boxed(zstd::stream::read::Decoder::new(file)?.single_frame()), true),
        _ => (Box::new(io::Cursor::new(head).chain(file)), false),
    })
}

/// Reads ahead, so that the last bytes are only returned once the checksum after them is verified.
struct Frame<R> {
    decoder: BufReader<R>,
    has_ended: bool,
}

impl<R: Read> Frame<R> {
    fn boxed<'a>(decoder: R) -> Box<dyn Read + 'a>
    where
        R: 'a,
    {
        Box::new(Frame { decoder: BufReader::new(decoder), has_ended: false })
    }
}

impl<R: Read> Read for Frame<R> {
    fn read(&mut self, room: &mut [u8]) -> io::Result<usize> {
        if self.has_ended {
            return Ok(0);
        }
        let read = self.decoder.read(room).and_then(|len| {
            self.has_ended = self.decoder.fill_buf()?.is_empty();
            Ok(len)
        });
        read.map_err(|error| io::Error::new(error.kind(), format!("its compressed data cannot be read: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lz4_flex::frame::{BlockMode, FrameEncoder, FrameInfo};
    use std::io::Write;

    /// Stops at the end of the data, as the parser does.
    fn read(file: &[u8], len: usize) -> io::Result<Vec<u8>> {
        let mut plain = vec![0; len];
        decompressed(file)?.0.read_exact(&mut plain).map(|()| plain)
    }

    #[test]
    fn both_codecs_are_read_and_their_checksums_verified() {
        let plain: Vec<u8> = (0..100_000_u32).flat_map(|number| (number / 3).to_le_bytes()).collect();
        let linked = FrameInfo::new().block_mode(BlockMode::Linked).content_checksum(true);
        let mut lz4 = FrameEncoder::with_frame_info(linked, HEAD_LZ4.to_vec());
        let mut zstd = zstd::Encoder::new(HEAD_ZSTD.to_vec(), 0).unwrap();
        zstd.include_checksum(true).unwrap();
        lz4.write_all(&plain).and_then(|()| zstd.write_all(&plain)).unwrap();
        for mut file in [lz4.finish().unwrap(), zstd.finish().unwrap()] {
            assert!(read(&[&file[..], b"more"].concat(), plain.len()).unwrap() == plain);
            assert!(read(&file[..file.len() / 2], plain.len()).is_err());
            *file.last_mut().unwrap() ^= 1;
            assert!(read(&file, plain.len()).is_err());
        }
        assert!(read(&plain, plain.len()).unwrap() == plain);
    }
}
