//! The Rust types of settings: how values are converted, and how a running node holds them.

use super::choices::NamedVariants;
use super::kind::{SettingKind, SettingUnit};
use super::memory::Bytes;
use super::row::Setting;
use super::site_peers::SitePeer;
use super::value::{
    BindAddress, ClientMemoryLimit, CommandRename, FileMode, KeyspaceEvents, OutputLimit, OutputLimits, RuleLine,
    SavePoint, SettingValue, UserLine,
};
use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{PoisonError, RwLock};
use std::time::Duration;

/// A Rust type that represents a setting. The row of the setting determines the unit.
pub trait Typed: Sized {
    /// The cell that holds the value in a running node.
    type Cell: LiveCell<Self>;

    /// Converts a value to this type. `None` if the value is of another kind.
    fn from_value(value: &SettingValue, row: &Setting) -> Option<Self>;
    /// Converts back to a value.
    fn to_value(&self, row: &Setting) -> SettingValue;
}

/// Holds a value that all threads read. They may see a change slightly late.
pub trait LiveCell<T>: Default + fmt::Debug {
    fn value(&self) -> T;
    fn set_value(&self, value: &T);
}

/// Texts and lists are copied under a lock.
impl<T: Clone + Default + fmt::Debug> LiveCell<T> for RwLock<T> {
    fn value(&self) -> T {
        self.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set_value(&self, value: &T) {
        // Writers replace the value as a whole, so a poisoned lock does no harm.
        *self.write().unwrap_or_else(PoisonError::into_inner) = value.clone();
    }
}

/// Numbers and choices are read with one relaxed load.
impl<T: AtomicBits> LiveCell<T> for AtomicU64 {
    #[inline]
    fn value(&self) -> T {
        T::from_bits(self.load(Relaxed))
    }

    fn set_value(&self, value: &T) {
        self.store(value.to_bits(), Relaxed);
    }
}

/// The limits of each class of clients. During a change, the result may mix old and new numbers.
impl LiveCell<OutputLimits> for [[AtomicU64; 3]; 3] {
    #[inline]
    fn value(&self) -> OutputLimits {
        let limit = |class: &[AtomicU64; 3]| {
            let [hard, soft, seconds] = class.each_ref().map(|number| number.load(Relaxed));
            OutputLimit { hard, soft, soft_seconds: u32::try_from(seconds).unwrap_or(u32::MAX) }
        };
        let [normal, replica, pubsub] = self;
        OutputLimits { normal: limit(normal), replica: limit(replica), pubsub: limit(pubsub) }
    }

    fn set_value(&self, limits: &OutputLimits) {
        for (class, (_, limit)) in self.iter().zip(limits.classes()) {
            for (number, new) in class.iter().zip([limit.hard, limit.soft, limit.soft_seconds.into()]) {
                number.store(new, Relaxed);
            }
        }
    }
}

macro_rules! typed_whole {
    ($($number:ty),*) => {$(
        impl Typed for $number {
            type Cell = AtomicU64;

            fn from_value(value: &SettingValue, _: &Setting) -> Option<Self> {
                match value {
                    SettingValue::Whole(number) => <$number>::try_from(*number).ok(),
                    _ => None,
                }
            }

            fn to_value(&self, _: &Setting) -> SettingValue {
                SettingValue::Whole(i64::try_from(*self).unwrap_or(i64::MAX))
            }
        }
    )*};
}

typed_whole!(u16, u32, u64, i64);

/// Types that a variant of [`SettingValue`] contains unchanged, with their cells.
macro_rules! typed_as {
    ($($held:ty: $variant:ident in $cell:ty),*) => {$(
        impl Typed for $held {
            type Cell = $cell;

            fn from_value(value: &SettingValue, _: &Setting) -> Option<Self> {
                match value {
                    SettingValue::$variant(held) => Some(held.clone()),
                    _ => None,
                }
            }

            fn to_value(&self, _: &Setting) -> SettingValue {
                SettingValue::$variant(self.clone())
            }
        }
    )*};
}

typed_as! {
    bool: Switch in AtomicU64,
    KeyspaceEvents: Events in AtomicU64,
    FileMode: FileMode in AtomicU64,
    OutputLimits: OutputLimits in [[AtomicU64; 3]; 3],
    String: Text in RwLock<String>,
    Vec<BindAddress>: Addresses in RwLock<Vec<BindAddress>>,
    Vec<f64>: Percentiles in RwLock<Vec<f64>>,
    Vec<SavePoint>: SavePoints in RwLock<Vec<SavePoint>>,
    Vec<RuleLine>: Rules in RwLock<Vec<RuleLine>>,
    Vec<CommandRename>: Renames in RwLock<Vec<CommandRename>>,
    Vec<UserLine>: Users in RwLock<Vec<UserLine>>,
    Vec<SitePeer>: SitePeers in RwLock<Vec<SitePeer>>,
    Vec<&'static str>: Choices in RwLock<Vec<&'static str>>
}

impl<T: NamedVariants> Typed for T {
    type Cell = AtomicU64;

    fn from_value(value: &SettingValue, _: &Setting) -> Option<T> {
        let SettingValue::Choice(name) = value else { return None };
        let place = T::NAMES.iter().position(|known| known == name)?;
        T::ALL.get(place).copied()
    }

    fn to_value(&self, _: &Setting) -> SettingValue {
        SettingValue::Choice(self.name())
    }
}

impl Typed for Bytes {
    type Cell = AtomicU64;

    fn from_value(value: &SettingValue, _: &Setting) -> Option<Bytes> {
        match value {
            SettingValue::Memory(bytes) => Some(Bytes(*bytes)),
            _ => None,
        }
    }

    fn to_value(&self, _: &Setting) -> SettingValue {
        SettingValue::Memory(self.0)
    }
}

impl Typed for ClientMemoryLimit {
    type Cell = AtomicU64;

    fn from_value(value: &SettingValue, _: &Setting) -> Option<ClientMemoryLimit> {
        match value {
            SettingValue::Memory(bytes) => Some(ClientMemoryLimit::Bytes(Bytes(*bytes))),
            SettingValue::Percent(percent) => Some(ClientMemoryLimit::PercentOfMaxmemory(*percent)),
            _ => None,
        }
    }

    fn to_value(&self, _: &Setting) -> SettingValue {
        match *self {
            ClientMemoryLimit::Bytes(Bytes(bytes)) => SettingValue::Memory(bytes),
            ClientMemoryLimit::PercentOfMaxmemory(percent) => SettingValue::Percent(percent),
        }
    }
}

impl Typed for PathBuf {
    type Cell = RwLock<PathBuf>;

    fn from_value(value: &SettingValue, _: &Setting) -> Option<PathBuf> {
        match value {
            SettingValue::Text(text) => Some(PathBuf::from(text)),
            _ => None,
        }
    }

    fn to_value(&self, _: &Setting) -> SettingValue {
        SettingValue::Text(self.to_string_lossy().into_owned())
    }
}

/// An empty text means no path.
impl Typed for Option<PathBuf> {
    type Cell = RwLock<Option<PathBuf>>;

    fn from_value(value: &SettingValue, row: &Setting) -> Option<Option<PathBuf>> {
        PathBuf::from_value(value, row).map(|path| Some(path).filter(|path| !path.as_os_str().is_empty()))
    }

    fn to_value(&self, row: &Setting) -> SettingValue {
        self.clone().unwrap_or_default().to_value(row)
    }
}

impl Typed for Duration {
    type Cell = AtomicU64;

    fn from_value(value: &SettingValue, row: &Setting) -> Option<Duration> {
        let number = u64::from_value(value, row)?;
        match unit(row)? {
            SettingUnit::Minutes => Some(Duration::from_secs(number.saturating_mul(60))),
            SettingUnit::Seconds => Some(Duration::from_secs(number)),
            SettingUnit::Millis => Some(Duration::from_millis(number)),
            SettingUnit::Micros => Some(Duration::from_micros(number)),
            SettingUnit::Count | SettingUnit::Percent => None,
        }
    }

    fn to_value(&self, row: &Setting) -> SettingValue {
        let number = match unit(row) {
            Some(SettingUnit::Minutes) => u128::from(self.as_secs() / 60),
            Some(SettingUnit::Millis) => self.as_millis(),
            Some(SettingUnit::Micros) => self.as_micros(),
            _ => u128::from(self.as_secs()),
        };
        SettingValue::Whole(i64::try_from(number).unwrap_or(i64::MAX))
    }
}

fn unit(row: &Setting) -> Option<SettingUnit> {
    match row.kind {
        SettingKind::Whole { unit, .. } => Some(unit),
        _ => None,
    }
}

/// The number that means "never": -1 if the setting allows it, else 0.
fn never(row: &Setting) -> i64 {
    match row.kind {
        SettingKind::Whole { min, .. } if min < 0 => -1,
        _ => 0,
    }
}

/// `None` means "never".
impl Typed for Option<Duration> {
    type Cell = AtomicU64;

    fn from_value(value: &SettingValue, row: &Setting) -> Option<Option<Duration>> {
        match value {
            SettingValue::Whole(number) if *number == never(row) => Some(None),
            value => Duration::from_value(value, row).map(Some),
        }
    }

    fn to_value(&self, row: &Setting) -> SettingValue {
        self.as_ref().map_or(SettingValue::Whole(never(row)), |duration| duration.to_value(row))
    }
}

/// A setting that fits into an atomic integer.
pub trait AtomicBits: Copy {
    fn to_bits(&self) -> u64;
    fn from_bits(bits: u64) -> Self;
}

impl AtomicBits for bool {
    fn to_bits(&self) -> u64 {
        u64::from(*self)
    }

    fn from_bits(bits: u64) -> bool {
        bits != 0
    }
}

macro_rules! atomic_numbers {
    ($($number:ty),*) => {$(
        impl AtomicBits for $number {
            fn to_bits(&self) -> u64 {
                *self as u64
            }

            fn from_bits(bits: u64) -> $number {
                bits as $number
            }
        }
    )*};
}

atomic_numbers!(u16, u32, u64, i64);

impl AtomicBits for Bytes {
    fn to_bits(&self) -> u64 {
        self.0
    }

    fn from_bits(bits: u64) -> Bytes {
        Bytes(bits)
    }
}

impl AtomicBits for KeyspaceEvents {
    fn to_bits(&self) -> u64 {
        self.bits().into()
    }

    fn from_bits(bits: u64) -> KeyspaceEvents {
        KeyspaceEvents::from_bits(bits as u32)
    }
}

impl AtomicBits for FileMode {
    fn to_bits(&self) -> u64 {
        self.0.into()
    }

    fn from_bits(bits: u64) -> FileMode {
        FileMode(bits as u32)
    }
}

/// Microseconds, less than [`u64::MAX`].
impl AtomicBits for Duration {
    fn to_bits(&self) -> u64 {
        u64::try_from(self.as_micros()).unwrap_or(u64::MAX).min(u64::MAX - 1)
    }

    fn from_bits(bits: u64) -> Duration {
        Duration::from_micros(bits)
    }
}

/// [`u64::MAX`] means "never".
impl AtomicBits for Option<Duration> {
    fn to_bits(&self) -> u64 {
        self.map_or(u64::MAX, |time| time.to_bits())
    }

    fn from_bits(bits: u64) -> Option<Duration> {
        (bits != u64::MAX).then(|| Duration::from_micros(bits))
    }
}

/// The top bit marks a percentage. No machine has that many bytes.
impl AtomicBits for ClientMemoryLimit {
    fn to_bits(&self) -> u64 {
        match *self {
            ClientMemoryLimit::Bytes(Bytes(bytes)) => bytes.min(i64::MAX as u64),
            ClientMemoryLimit::PercentOfMaxmemory(percent) => 1 << 63 | u64::from(percent),
        }
    }

    fn from_bits(bits: u64) -> ClientMemoryLimit {
        match bits >> 63 {
            0 => ClientMemoryLimit::Bytes(Bytes(bits)),
            _ => ClientMemoryLimit::PercentOfMaxmemory(bits as u8),
        }
    }
}

impl<T: NamedVariants> AtomicBits for T {
    fn to_bits(&self) -> u64 {
        self.place() as u64
    }

    fn from_bits(bits: u64) -> T {
        T::ALL[bits as usize % T::ALL.len()]
    }
}
