//! The values that share a dictionary, and the decision when to train a new one.

use crate::codec::{Decoder, Encoder, EncoderTables};
use crate::samples::Samples;

/// The ratio is judged after this many bytes of values.
const WINDOW_BYTES: usize = 1 << 20;

/// A window whose ratio is below this part of the best one so far starts a training.
const DROPPED_RATIO: f64 = 0.8;

/// So does this number of windows, since data may also change into something that could shrink more.
const WINDOWS_MAX: u32 = 64;

/// A new dictionary must be this many times as good as the present one, or as none.
const GAIN_MIN: f64 = 1.1;

/// The dictionary that a group compresses with.
pub(crate) struct ActiveDictionary<D> {
    pub tables: EncoderTables,
    /// What the caller has made of the decoder.
    pub handle: D,
    /// Whether it has compressed a value.
    pub is_used: bool,
}

pub(crate) struct Group<D> {
    pub db: usize,
    pub dictionary: Option<ActiveDictionary<D>>,
    /// `None` between two trainings.
    pub samples: Option<Samples>,
    /// Bytes of values since the last check for rare groups.
    pub recent_bytes: usize,
    /// Bytes of values in the present window, and of their frames.
    plain_bytes: usize,
    frame_bytes: usize,
    /// The number of windows since the last training, and their best ratio.
    windows: u32,
    best_ratio: f64,
}

impl<D> Group<D> {
    /// A group that collects samples.
    pub fn new(db: usize, recent_bytes: usize) -> Group<D> {
        Group {
            db,
            dictionary: None,
            samples: Some(Samples::default()),
            recent_bytes,
            plain_bytes: 0,
            frame_bytes: 0,
            windows: 0,
            best_ratio: 0.0,
        }
    }

    pub fn sample_bytes(&self) -> usize {
        self.samples.as_ref().map_or(0, Samples::bytes)
    }

    /// Counts a compressed value, and starts to collect samples if the dictionary may be out of date.
    pub fn count(&mut self, plain_len: usize, frame_len: usize) {
        if self.samples.is_some() {
            return;
        }
        self.plain_bytes += plain_len;
        self.frame_bytes += frame_len;
        if self.plain_bytes < WINDOW_BYTES {
            return;
        }
        let ratio = std::mem::take(&mut self.plain_bytes) as f64 / std::mem::take(&mut self.frame_bytes) as f64;
        self.best_ratio = self.best_ratio.max(ratio);
        self.windows += 1;
        if ratio < self.best_ratio * DROPPED_RATIO || self.windows >= WINDOWS_MAX {
            self.samples = Some(Samples::default());
        }
    }

    /// Ends the collection of samples, and returns them.
    pub fn take_samples(&mut self) -> Samples {
        self.windows = 0;
        self.best_ratio = 0.0;
        self.samples.take().unwrap_or_default()
    }

    /// Trains a dictionary, and returns whether it is good enough to replace the present one.
    pub fn train(&mut self, encoder: &mut Encoder, register: impl FnOnce(Decoder) -> D) -> bool {
        let samples = self.take_samples();
        let Some((tables, decoder)) = samples.train() else { return false };
        let present = samples.trial_ratio(encoder, self.dictionary.as_ref().map(|it| &it.tables));
        let ratio = samples.trial_ratio(encoder, Some(&tables));
        let is_better = ratio >= present * GAIN_MIN;
        if is_better {
            self.best_ratio = ratio;
            self.dictionary = Some(ActiveDictionary { tables, handle: register(decoder), is_used: false });
        }
        is_better
    }
}
