//! The values from which a dictionary is trained, and those on which it is tried.

use crate::codec::{self, Decoder, Encoder, EncoderTables};

/// Four times as many bytes save another 3 % of JSON.
const SAMPLES_BYTES: usize = 288 * 1024;

/// Only the start of a value is sampled. Further on, a value profits more from its own content.
const SAMPLE_LEN_MAX: usize = 8 * 1024;

/// This part of the samples, as 1/n, is left out of the training, and shows what the dictionary is worth.
const TRIAL_PART: usize = 9;

#[derive(Default)]
pub(crate) struct Samples {
    bytes: Vec<u8>,
    lens: Vec<usize>,
}

impl Samples {
    /// Adds a value, unless there are enough.
    pub fn add(&mut self, value: &[u8]) {
        let len = value.len().min(SAMPLE_LEN_MAX).min(SAMPLES_BYTES - self.bytes.len());
        if len > 0 {
            self.bytes.extend_from_slice(&value[..len]);
            self.lens.push(len);
        }
    }

    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    pub fn is_full(&self) -> bool {
        self.bytes.len() == SAMPLES_BYTES
    }

    /// The number of samples for the training, and their bytes.
    fn training_part(&self) -> (usize, usize) {
        let count = self.lens.len() - self.lens.len().div_ceil(TRIAL_PART);
        (count, self.lens[..count].iter().sum())
    }

    pub fn train(&self) -> Option<(EncoderTables, Decoder)> {
        let (count, bytes) = self.training_part();
        codec::train(&self.bytes[..bytes], &self.lens[..count])
    }

    /// How many times the samples shrink that the training has not seen.
    pub fn trial_ratio(&self, encoder: &mut Encoder, tables: Option<&EncoderTables>) -> f64 {
        let (count, start) = self.training_part();
        let mut rest = &self.bytes[start..];
        let mut frame_bytes = 0;
        for &len in &self.lens[count..] {
            let (value, after) = rest.split_at(len);
            frame_bytes += encoder.compress(value, tables).map_or(len, <[u8]>::len);
            rest = after;
        }
        (self.bytes.len() - start) as f64 / frame_bytes.max(1) as f64
    }
}
