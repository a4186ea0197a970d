//! Bloom filters: sets without false negatives and with a known rate of false positives (Bloom 1970).
//!
//! A filter grows by layers with ever lower error rates, so the total rate stays below the requested one (Almeida et
//! al. 2007).
//!
//! Hashes, sizes and rates match RedisBloom, so each can read the other's filters. A layer for `n` items with the error
//! rate `p` has `n log2(1/p) / ln 2` bits, rounded up to words, and `log2(1/p)` hashes, rounded up. The first layer has
//! half of the requested rate, each further one half of the previous rate. Three things differ from RedisBloom: a layer
//! may be smaller than the expansion demands, blocks without set bits take no memory, and there is
//! [`HashScheme::Independent`].

use super::relocation::Relocation;
use super::shared_vec::SharedVec;
use larder_base::murmur::{mix64, murmur64};

/// Bytes of a block. Changing a bit copies the block if a snapshot shares it.
const BLOCK: usize = 16 << 10;

/// The most bytes for the bits of one layer. With this limit, copying the list of its blocks takes some 100
/// microseconds.
pub const LAYER_BYTES_MAX: u64 = 256 << 20;

/// The most bytes for the bits of all layers.
pub const BYTES_MAX: u64 = 4 << 30;

/// The most layers of a filter. Looking up a missing item checks all of them.
pub const LAYERS_MAX: usize = 64;

/// The largest factor between the capacities of two successive layers.
pub const EXPANSION_MAX: u32 = 32_768;

/// The defaults of RedisBloom.
pub const CAPACITY_DEFAULT: u64 = 100;
pub const ERROR_RATE_DEFAULT: f64 = 0.01;
pub const EXPANSION_DEFAULT: u32 = 2;

/// Why a filter cannot be created or cannot take another item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BloomError {
    /// An invalid capacity or error rate, or a layer whose parameters contradict each other.
    #[error("there is no filter of this capacity and error rate")]
    Invalid,
    /// The bits would take more than [`LAYER_BYTES_MAX`] or [`BYTES_MAX`].
    #[error("a filter of this capacity and error rate would take more than {} MiB", LAYER_BYTES_MAX >> 20)]
    TooLarge,
    /// The filter is full and was created without expansion.
    #[error("non scaling filter is full")]
    Full,
    /// The filter has [`LAYERS_MAX`] layers, or as many bytes as it may.
    #[error("Maximum expansions reached")]
    MaxExpansions,
}

/// How the bits of an item are derived from its hashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HashScheme {
    /// Bits at equal distances, as in RedisBloom (double hashing, Kirsch and Mitzenmacher 2006).
    ///
    /// For one in as many items as there are bits, the distance leads to the same bit again and again. So small filters
    /// exceed their error rate: with some hundred bits it is about one in 2000, whatever was requested.
    DoubleHashing,
    /// A separate hash for each bit. Any error rate holds in the smallest filter.
    Independent,
}

/// The two hashes of an item, which determine all its bits. They are the same on every machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ItemHashes {
    first: u64,
    step: u64,
}

impl ItemHashes {
    pub fn of(item: &[u8]) -> ItemHashes {
        let first = murmur64(item, 0xc6a4_a793_5bd1_e995);
        ItemHashes { first, step: murmur64(item, first) }
    }

    /// The item's bits in a layer with these parameters.
    #[inline]
    fn bits(self, params: &LayerParams, scheme: HashScheme) -> impl Iterator<Item = u64> + use<> {
        let ItemHashes { first, step } = self;
        let bits = params.bits;
        (0..u64::from(params.hashes)).map(move |number| {
            let hash = first.wrapping_add(number.wrapping_mul(step));
            match scheme {
                HashScheme::DoubleHashing => hash % bits,
                HashScheme::Independent => mix64(hash) % bits,
            }
        })
    }
}

/// The parameters of a layer.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LayerParams {
    /// The number of items at which the error rate is reached.
    pub capacity: u64,
    /// The rate of false positives.
    pub error_rate: f64,
    /// A multiple of 64.
    pub bits: u64,
    pub hashes: u32,
    /// The exact quotient, before the number of bits is rounded up.
    pub bits_per_item: f64,
}

impl LayerParams {
    /// The parameters for a capacity and an error rate.
    ///
    /// # Errors
    ///
    /// [`BloomError::Invalid`] and [`BloomError::TooLarge`]
    pub fn of(capacity: u64, error_rate: f64) -> Result<LayerParams, BloomError> {
        if capacity == 0 || !(error_rate > 0.0 && error_rate < 1.0) {
            return Err(BloomError::Invalid);
        }
        let bits_per_item = LayerParams::bits_per_item(error_rate);
        let bits = (capacity as f64 * bits_per_item) as u64;
        if bits > LAYER_BYTES_MAX * 8 {
            return Err(BloomError::TooLarge);
        }
        let bits = bits.max(1).next_multiple_of(64);
        Ok(LayerParams { capacity, error_rate, bits, hashes: hashes(bits_per_item), bits_per_item })
    }

    fn bits_per_item(error_rate: f64) -> f64 {
        // As many digits as in RedisBloom. With more, a layer might differ from RedisBloom's by a word.
        const LN2_SQUARED: f64 = 0.480_453_013_918_201;
        -(error_rate.ln() / LN2_SQUARED)
    }

    /// The parameters for a capacity, or for the largest one that a layer can have.
    fn up_to(capacity: u64, error_rate: f64) -> Result<LayerParams, BloomError> {
        if error_rate <= 0.0 {
            return Err(BloomError::Invalid);
        }
        let most = (LAYER_BYTES_MAX * 8) as f64 / LayerParams::bits_per_item(error_rate);
        LayerParams::of(capacity.min(most as u64), error_rate)
    }

    /// Checks parameters that were read from outside.
    fn check(&self) -> Result<(), BloomError> {
        let LayerParams { capacity, error_rate, bits, hashes: count, bits_per_item } = *self;
        let is_sound = capacity > 0
            && error_rate > 0.0
            && error_rate < 1.0
            && bits > 0
            && bits.is_multiple_of(64)
            && bits_per_item > 0.0
            && bits_per_item < 2000.0
            && count == hashes(bits_per_item);
        match is_sound {
            true if bits <= LAYER_BYTES_MAX * 8 => Ok(()),
            true => Err(BloomError::TooLarge),
            false => Err(BloomError::Invalid),
        }
    }

    /// Bytes of the bits.
    pub fn bytes(&self) -> u64 {
        self.bits / 8
    }
}

fn hashes(bits_per_item: f64) -> u32 {
    #[expect(
        clippy::approx_constant,
        reason = "RedisBloom has as many digits, and refuses a layer with another number of hashes"
    )]
    const LN2: f64 = 0.693_147_180_559_945;
    (LN2 * bits_per_item).ceil() as u32
}

/// A layer: a filter with a fixed capacity.
#[derive(Clone)]
pub struct Layer {
    pub params: LayerParams,
    pub items: u64,
    /// A block is empty until one of its bits is set.
    blocks: SharedVec<SharedVec<u8>>,
}

/// The content of a block without set bits.
static ZERO_BLOCK: [u8; BLOCK] = [0; BLOCK];

impl Layer {
    fn new(params: LayerParams) -> Layer {
        let count = (params.bytes() as usize).div_ceil(BLOCK);
        let mut blocks = SharedVec::with_capacity(count);
        (0..count).for_each(|_| blocks.push(SharedVec::new()));
        Layer { params, items: 0, blocks }
    }

    #[inline]
    fn contains(&self, item: ItemHashes, scheme: HashScheme) -> bool {
        item.bits(&self.params, scheme).all(|bit| {
            let byte = (bit / 8) as usize;
            self.blocks[byte / BLOCK].get(byte % BLOCK).is_some_and(|byte| byte >> (bit % 8) & 1 == 1)
        })
    }

    fn add(&mut self, item: ItemHashes, scheme: HashScheme) {
        for bit in item.bits(&self.params, scheme) {
            let byte = (bit / 8) as usize;
            self.block(byte / BLOCK)[byte % BLOCK] |= 1 << (bit % 8);
        }
        self.items += 1;
    }

    /// The length of a block.
    fn block_len(&self, number: usize) -> usize {
        BLOCK.min(self.params.bytes() as usize - number * BLOCK)
    }

    /// A block with all its bytes allocated.
    fn block(&mut self, number: usize) -> &mut [u8] {
        let len = self.block_len(number);
        let block = &mut self.blocks[number];
        if block.is_empty() {
            *block = SharedVec::from(&ZERO_BLOCK[..len]);
        }
        block
    }

    /// The bytes of the bits, starting at an offset, block by block.
    pub fn bytes_from(&self, at: usize) -> impl Iterator<Item = &[u8]> {
        let first = at / BLOCK;
        (first..self.blocks.len()).map(move |number| {
            let block = &*self.blocks[number];
            let block = if block.is_empty() { &ZERO_BLOCK[..self.block_len(number)] } else { block };
            &block[if number == first { at % BLOCK } else { 0 }..]
        })
    }

    /// Overwrites bytes of the bits, starting at an offset. They must be within the layer.
    fn write(&mut self, mut at: usize, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let number = at / BLOCK;
            let len = bytes.len().min(BLOCK - at % BLOCK);
            let (part, rest) = bytes.split_at(len);
            // Blocks without set bits stay unallocated.
            if !self.blocks[number].is_empty() || part.iter().any(|byte| *byte != 0) {
                self.block(number)[at % BLOCK..][..len].copy_from_slice(part);
            }
            (at, bytes) = (at + len, rest);
        }
    }

    /// Heap bytes.
    fn heap_bytes(&self) -> usize {
        self.blocks.bytes() + self.blocks.iter().map(SharedVec::bytes).sum::<usize>()
    }
}

/// A Bloom filter. Clones share their blocks until one of them changes.
#[derive(Clone)]
pub struct Bloom {
    layers: SharedVec<Layer>,
    /// The factor between the capacities of two successive layers, or 0 for a filter that must not grow.
    expansion: u32,
    hash_scheme: HashScheme,
}

impl Bloom {
    /// A filter with the default parameters.
    pub fn new() -> Bloom {
        Bloom::reserve(CAPACITY_DEFAULT, ERROR_RATE_DEFAULT, Some(EXPANSION_DEFAULT)).expect("the defaults are valid")
    }

    /// A filter for `capacity` items with at most this error rate. With an expansion it can grow beyond the capacity.
    ///
    /// # Errors
    ///
    /// [`BloomError::Invalid`] and [`BloomError::TooLarge`]
    pub fn reserve(capacity: u64, error_rate: f64, expansion: Option<u32>) -> Result<Bloom, BloomError> {
        // The rates of all layers must add up to the requested one: a half, a quarter, an eighth, ...
        let first = if expansion.is_some() { error_rate / 2.0 } else { error_rate };
        if error_rate >= 1.0 {
            return Err(BloomError::Invalid);
        }
        let mut bloom = Bloom::without_layers(expansion);
        bloom.push(Layer::new(LayerParams::of(capacity, first)?));
        Ok(bloom)
    }

    /// A filter without layers, to be filled with [`Bloom::push_layer`].
    pub fn without_layers(expansion: Option<u32>) -> Bloom {
        let expansion = expansion.map_or(0, |expansion| expansion.max(1));
        Bloom { layers: SharedVec::new(), expansion, hash_scheme: HashScheme::DoubleHashing }
    }

    /// Changes the hash scheme. The filter must not contain items yet.
    #[must_use]
    pub fn with_hash_scheme(self, scheme: HashScheme) -> Bloom {
        Bloom { hash_scheme: scheme, ..self }
    }

    fn push(&mut self, layer: Layer) {
        self.layers.reserve_exact(1);
        self.layers.push(layer);
    }

    /// Adds a layer without set bits, from parameters that were read from outside.
    ///
    /// # Errors
    ///
    /// If the parameters are invalid or exceed a limit.
    pub fn push_layer(&mut self, params: LayerParams, items: u64) -> Result<(), BloomError> {
        params.check()?;
        if self.layers.len() >= LAYERS_MAX || self.bit_bytes() + params.bytes() > BYTES_MAX {
            return Err(BloomError::MaxExpansions);
        }
        // Sums of items must fit 64 bits.
        if items > u64::MAX / LAYERS_MAX as u64 {
            return Err(BloomError::Invalid);
        }
        self.push(Layer { items, ..Layer::new(params) });
        Ok(())
    }

    /// Overwrites bytes of the bits. The offset counts through all layers.
    ///
    /// # Errors
    ///
    /// [`BloomError::Invalid`] if the bytes are not within a single layer.
    pub fn write(&mut self, mut at: u64, bytes: &[u8]) -> Result<(), BloomError> {
        for number in 0..self.layers.len() {
            let all = self.layers[number].params.bytes();
            if at < all {
                if bytes.len() as u64 > all - at {
                    return Err(BloomError::Invalid);
                }
                self.layers[number].write(at as usize, bytes);
                return Ok(());
            }
            at -= all;
        }
        Err(BloomError::Invalid)
    }

    /// The layer that contains a byte, and the byte's offset in it. `at` counts through all layers.
    pub fn layer_at(&self, mut at: u64) -> Option<(&Layer, usize)> {
        for layer in &self.layers {
            match at.checked_sub(layer.params.bytes()) {
                None => return Some((layer, at as usize)),
                Some(rest) => at = rest,
            }
        }
        None
    }

    /// Whether the filter contains an item. False positives are possible, false negatives are not.
    #[inline]
    pub fn contains(&self, item: ItemHashes) -> bool {
        // Most items are in the newest layer, which is the largest.
        self.layers.iter().rev().any(|layer| layer.contains(item, self.hash_scheme))
    }

    /// Adds an item for which [`Bloom::contains`] has returned false.
    ///
    /// # Errors
    ///
    /// [`BloomError::Full`] and [`BloomError::MaxExpansions`]
    pub fn add(&mut self, item: ItemHashes) -> Result<(), BloomError> {
        if self.layers.last().is_none_or(|last| last.items >= last.params.capacity) {
            self.grow()?;
        }
        let last = self.layers.len() - 1;
        self.layers[last].add(item, self.hash_scheme);
        Ok(())
    }

    /// Whether the filter can take another item.
    pub fn has_room(&self) -> bool {
        self.layers.last().is_some_and(|last| last.items < last.params.capacity) || self.next_params().is_ok()
    }

    fn grow(&mut self) -> Result<(), BloomError> {
        let params = self.next_params()?;
        self.push(Layer::new(params));
        Ok(())
    }

    /// The parameters of the next layer.
    fn next_params(&self) -> Result<LayerParams, BloomError> {
        let last = self.layers.last().filter(|_| self.expansion > 0).ok_or(BloomError::Full)?;
        let capacity = last.params.capacity.saturating_mul(self.expansion.into());
        let params =
            LayerParams::up_to(capacity, last.params.error_rate / 2.0).map_err(|_| BloomError::MaxExpansions)?;
        if self.layers.len() >= LAYERS_MAX || self.bit_bytes() + params.bytes() > BYTES_MAX {
            return Err(BloomError::MaxExpansions);
        }
        Ok(params)
    }

    /// The layers, oldest first.
    pub fn layers(&self) -> &[Layer] {
        &self.layers
    }

    /// The factor between the capacities of two successive layers. `None` if the filter does not grow.
    pub fn expansion(&self) -> Option<u32> {
        (self.expansion > 0).then_some(self.expansion)
    }

    /// How the bits of an item are derived from its hashes.
    pub fn hash_scheme(&self) -> HashScheme {
        self.hash_scheme
    }

    /// The number of added items. Items that were false positives are not counted.
    pub fn len(&self) -> u64 {
        self.layers.iter().map(|layer| layer.items).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The capacity of all layers.
    pub fn capacity(&self) -> u64 {
        self.layers.iter().fold(0, |sum, layer| sum.saturating_add(layer.params.capacity))
    }

    /// The requested error rate.
    pub fn error_rate(&self) -> f64 {
        let first = self.layers.first().map_or(ERROR_RATE_DEFAULT, |layer| layer.params.error_rate);
        if self.expansion > 0 { first * 2.0 } else { first }
    }

    /// Bytes of all bits, including blocks that are not allocated.
    pub fn bit_bytes(&self) -> u64 {
        self.layers.iter().map(|layer| layer.params.bytes()).sum()
    }

    /// Heap memory in bytes, as requested from the allocator.
    pub fn bytes(&self) -> usize {
        self.layers.bytes() + self.layers.iter().map(Layer::heap_bytes).sum::<usize>()
    }

    /// The address to prefetch before a command reads the filter.
    #[inline]
    pub fn prefetch_ptr(&self) -> *const u8 {
        self.layers.as_ptr().cast()
    }

    /// Relocates one part and returns the next; see [`crate::relocation`].
    pub(crate) fn relocate(&mut self, part: usize, relocation: &mut Relocation) -> Option<usize> {
        let mut number = part;
        for layer in self.layers.relocate(relocation) {
            if number < layer.blocks.len() {
                if let Some(block) = layer.blocks.relocate(relocation).get_mut(number) {
                    block.relocate(relocation);
                }
                return Some(part + 1);
            }
            number -= layer.blocks.len();
        }
        None
    }
}

impl Default for Bloom {
    fn default() -> Bloom {
        Bloom::new()
    }
}

#[cfg(test)]
mod tests;
