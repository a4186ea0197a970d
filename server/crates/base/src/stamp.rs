//! Stamps, which order the writes of a key across sites.

/// A reading of a hybrid logical clock: Unix time in milliseconds (43 bits), a counter (14) and the site (5).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stamp(u64);

const SITE_BITS: u32 = 5;
const TIME_SHIFT: u32 = SITE_BITS + 14;

impl Stamp {
    /// The bits that a stamp takes.
    pub const BITS: u32 = 62;
    /// Lower than all stamps.
    pub const NONE: Stamp = Stamp(0);
    /// The number that no site has. All others are lower.
    pub const NO_SITE: u8 = (1 << SITE_BITS) - 1;

    /// `None` if the number has more than [`Stamp::BITS`].
    #[inline]
    pub fn from_bits(bits: u64) -> Option<Stamp> {
        (bits >> Stamp::BITS == 0).then_some(Stamp(bits))
    }

    #[inline]
    pub fn bits(self) -> u64 {
        self.0
    }

    /// A stamp of this site that is higher than `self`, and at least at `now_ms`.
    #[inline]
    pub fn next(self, now_ms: u64, site: u8) -> Stamp {
        let ticks = ((self.0 >> SITE_BITS) + 1).max(now_ms << (TIME_SHIFT - SITE_BITS));
        Stamp(ticks.min((1 << (Stamp::BITS - SITE_BITS)) - 1) << SITE_BITS | u64::from(site))
    }

    /// This stamp with a counter that is higher by a part of `random`, which is less than a millisecond.
    pub fn scattered(self, random: u64) -> Stamp {
        Stamp::from_bits(self.0 + (random << SITE_BITS) % (1 << TIME_SHIFT)).unwrap_or(self)
    }

    #[inline]
    pub fn unix_ms(self) -> u64 {
        self.0 >> TIME_SHIFT
    }

    #[inline]
    pub fn site(self) -> u8 {
        self.0 as u8 & Stamp::NO_SITE
    }
}

/// Identifies a value and the last shortening of its TTL. The higher version wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    pub stamp: Stamp,
    /// When the TTL was last shortened, in seconds after the stamp (27 bits), and by which site (5). 0 if never.
    pub revision: u32,
}

/// Leaves as many numbers for revisions that come later than that, or in the same second.
const REVISION_SECONDS_MAX: u32 = u32::MAX >> SITE_BITS >> 1;

impl Version {
    /// That of a value which no site has stamped yet.
    #[inline]
    pub fn provisional(now_ms: u64) -> Version {
        Version::of(Stamp::NONE.next(now_ms, Stamp::NO_SITE))
    }

    /// The version of a value that was written without a stamp. Every stamped write wins against it.
    pub const UNSTAMPED: Version = Version::of(Stamp(Stamp::NO_SITE as u64));

    /// The first version of a write.
    pub const fn of(stamp: Stamp) -> Version {
        Version { stamp, revision: 0 }
    }

    /// Higher than all revisions of this write, and lower than all later writes.
    pub fn end(self) -> Version {
        Version { revision: u32::MAX, ..self }
    }

    /// The version after the TTL was shortened.
    pub fn revised(self, now_ms: u64, site: u8) -> Version {
        let seconds = (now_ms.saturating_sub(self.stamp.unix_ms()) / 1000).min(REVISION_SECONDS_MAX.into()) as u32;
        let next = (self.revision >> SITE_BITS).max(seconds).min(2 * REVISION_SECONDS_MAX) + 1;
        Version { revision: next << SITE_BITS | u32::from(site), ..self }
    }

    /// The site in which this version arose.
    pub fn site(self) -> u8 {
        if self.revision > 0 { self.revision as u8 & Stamp::NO_SITE } else { self.stamp.site() }
    }

    /// When this version arose, as Unix time in milliseconds.
    pub fn unix_ms(self) -> u64 {
        self.stamp.unix_ms() + u64::from(self.revision >> SITE_BITS) * 1000
    }

    /// Reads the form that [`Version::text`] writes.
    pub fn parse(text: &[u8]) -> Option<Version> {
        let (stamp, revision) = str::from_utf8(text).ok()?.split_once('-')?;
        Some(Version { stamp: Stamp::from_bits(stamp.parse().ok()?)?, revision: revision.parse().ok()? })
    }

    /// The form for files and commands: `stamp-revision`.
    pub fn text(self) -> String {
        format!("{}-{}", self.stamp.0, self.revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamps_grow_while_the_clock_stands_or_goes_back() {
        let first = Stamp::NONE.next(5000, 9);
        let second = first.next(4000, 2);
        assert!(second > first);
        assert_eq!((second.unix_ms(), second.site()), (5000, 2));
        assert_eq!(second.next(6000, 2).unix_ms(), 6000);
    }

    #[test]
    fn no_revision_wins_against_a_later_write() {
        let written = Version::of(Stamp::NONE.next(5000, 1));
        let revised = written.revised(9000, 3).revised(9000, 3);
        assert!(written < revised && revised < written.end());
        assert!(written.end() < Version::of(Stamp::NONE.next(5000, 2)));
        assert_eq!(Version::parse(revised.text().as_bytes()), Some(revised));
        assert_eq!(Version::parse(b"4611686018427387904-0"), None);
    }
}
