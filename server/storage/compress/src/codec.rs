//! Zstandard: frames without magic number, checksum and dictionary id, and the training of dictionaries.

use std::cell::RefCell;
use zstd::zstd_safe::{self, CCtx, CDict, DCtx, DDict, DParameter, FrameFormat, zstd_sys};

/// Level 6 saves another 5 % of JSON, and takes three times as long.
const LEVEL: i32 = 3;

/// The length of the magic number at the start of a frame or a dictionary. A dictionary's id follows, and is as long.
const MAGIC_LEN: usize = 4;

/// The size of a dictionary. Twice as much saves another 5 % of JSON.
const DICTIONARY_BYTES_MAX: usize = 32 * 1024;

thread_local! {
    /// Created by the first compressed value that the thread reads.
    static DECOMPRESSION: RefCell<DCtx<'static>> = RefCell::new({
        let mut context = DCtx::create();
        context.set_parameter(DParameter::Format(FrameFormat::Magicless)).expect("a new context takes any format");
        context
    });
}

/// Restores the values of one dictionary. The default is for those that were compressed without one.
#[derive(Default)]
pub struct Decoder(Option<DDict<'static>>);

impl Decoder {
    /// Fills `plain`, which must have the exact length of the value. Returns `false` if the frame does not fit that.
    pub fn decompress(&self, frame: &[u8], plain: &mut [u8]) -> bool {
        let len = plain.len();
        DECOMPRESSION.with_borrow_mut(|context| match &self.0 {
            Some(dictionary) => context.decompress_using_ddict(plain, frame, dictionary) == Ok(len),
            None => context.decompress(plain, frame) == Ok(len),
        })
    }

    /// The memory of the dictionary, in bytes.
    pub fn memory(&self) -> usize {
        self.0.as_ref().map_or(0, DDict::sizeof)
    }
}

/// A dictionary with the search tables that compression needs. They are ten times as large as the dictionary.
pub(crate) struct EncoderTables(CDict<'static>);

impl EncoderTables {
    pub fn memory(&self) -> usize {
        self.0.sizeof()
    }
}

/// The working memory of compression.
#[derive(Default)]
pub(crate) struct Encoder {
    /// Created by the first value.
    context: Option<CCtx<'static>>,
    frame: Vec<u8>,
}

impl Encoder {
    /// Returns the frame of a value, or `None` if memory is lacking.
    pub fn compress(&mut self, value: &[u8], tables: Option<&EncoderTables>) -> Option<&[u8]> {
        let context = self.context.get_or_insert_with(CCtx::create);
        self.frame.clear();
        self.frame.reserve(zstd_safe::compress_bound(value.len()));
        let written = match tables {
            Some(tables) => context.compress_using_cdict(&mut self.frame, value, &tables.0),
            None => context.compress(&mut self.frame, value, LEVEL),
        };
        self.frame.get(MAGIC_LEN..written.ok()?)
    }
}

/// Trains a dictionary in some milliseconds. `samples` has values of these `lens`, one after another.
///
/// Returns `None` if there are too few samples.
pub(crate) fn train(samples: &[u8], lens: &[usize]) -> Option<(EncoderTables, Decoder)> {
    assert_eq!(lens.iter().try_fold(0usize, |sum, &len| sum.checked_add(len)), Some(samples.len()));
    let count = u32::try_from(lens.len()).ok()?;
    // The safe wrapper has no parameters. It searches for them with 10 MiB of tables, which the C library may keep and
    // which would then count against a small memory limit. These take 400 KiB and a sixth of the time, for the same ratio.
    let parameters = zstd_sys::ZDICT_fastCover_params_t {
        // The dictionary consists of segments of `k` bytes, chosen by counting strings of `d` bytes in 2^`f` counters.
        k: 1000,
        d: 8,
        f: 16,
        steps: 0,
        nbThreads: 0,
        splitPoint: 1.0,
        accel: 1,
        shrinkDict: 0,
        shrinkDictMaxRegression: 0,
        zParams: zstd_sys::ZDICT_params_t { compressionLevel: LEVEL, notificationLevel: 0, dictID: 0 },
    };
    let mut bytes = vec![0u8; DICTIONARY_BYTES_MAX.min(samples.len() / 4)];
    // SAFETY: the call writes at most `bytes.len()` bytes. It reads `count` lengths, and as many bytes of the samples as
    // their sum, which is checked above. It keeps no pointer.
    let len = unsafe {
        zstd_sys::ZDICT_trainFromBuffer_fastCover(
            bytes.as_mut_ptr().cast(),
            bytes.len(),
            samples.as_ptr().cast(),
            lens.as_ptr(),
            count,
            parameters,
        )
    };
    // Error codes are close to `usize::MAX`.
    let dictionary = bytes.get_mut(..len)?;
    // Frames leave out the id 0.
    dictionary.get_mut(MAGIC_LEN..2 * MAGIC_LEN)?.fill(0);
    Some((EncoderTables(CDict::try_create(dictionary, LEVEL)?), Decoder(Some(DDict::try_create(dictionary)?))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_right_length_and_a_whole_frame_decompress() {
        let mut encoder = Encoder::default();
        for len in [1, 95, 4_000, 256 * 1024] {
            let value: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
            let frame = encoder.compress(&value, None).unwrap();
            let mut plain = vec![0; len + 1];
            assert!(Decoder::default().decompress(frame, &mut plain[..len]) && plain[..len] == value[..]);
            assert!(!Decoder::default().decompress(frame, &mut plain));
            assert!(!Decoder::default().decompress(frame, &mut plain[..len - 1]));
            assert!(!Decoder::default().decompress(&frame[..frame.len() - 1], &mut plain[..len]));
        }
    }

    #[test]
    fn too_few_samples_give_no_dictionary() {
        assert!(train(&[], &[]).is_none());
        assert!(train(&[7; 9000], &[9000]).is_none());
        assert!(train(&[7; 10], &[1; 10]).is_none());
    }
}
