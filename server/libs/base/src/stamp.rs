//! Stamps, which order the writes of a key across sites.

/// A reading of a hybrid logical clock: Unix time in milliseconds (43 bits), a counter (13), whether its write has
/// [replaced](Stamp::has_replaced) a value (1), and the site (5).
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

    /// For a stamp far ahead of the clock: the next one whose lowest ticks tell `now_ms`. So the successors of one stamp are
    /// in the order of time, whichever site makes them.
    pub fn paced(self, now_ms: u64) -> Stamp {
        const CYCLE: u64 = 1 << 28;
        let ticks = (2 * now_ms).wrapping_sub(self.0 >> SITE_BITS) % CYCLE;
        let has_just_passed = ticks > CYCLE - (CYCLE >> 10);
        Stamp::from_bits(self.0 + (ticks << SITE_BITS)).filter(|_| !has_just_passed).unwrap_or(self)
    }

    /// The lowest stamp from this one on with that answer to [`Stamp::has_replaced`].
    #[inline]
    pub fn replacing(self, has_replaced: bool) -> Stamp {
        Stamp::from_bits(self.0 + (u64::from(self.has_replaced() != has_replaced) << SITE_BITS)).unwrap_or(self)
    }

    /// Whether its write has replaced a value that another site may have.
    #[inline]
    pub fn has_replaced(self) -> bool {
        self.0 >> SITE_BITS & 1 == 1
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

/// Identifies a value. The higher version wins, so a change that only takes a new revision loses against any later stamp.
///
/// A **fragment** is a value that a partial write has made from nothing. It is added to an older value, and replaces none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    pub stamp: Stamp,
    /// Whether it is a completed fragment (1 bit), a count that grows with time (26), and the site (5), which a fragment lacks.
    pub revision: u32,
}

const COMPLETED: u32 = 1 << 31;
const COUNT_MAX: u32 = (COMPLETED >> SITE_BITS) - 1;

/// A count is at least the root of the age in milliseconds, shifted by this. It tells 15 ms apart after an hour, and 0.3 s
/// after two weeks.
const AGE_SHIFT: u32 = 16;

/// The count at 200 days. The higher ones are for revisions that outrun time.
const TIMED_COUNT_MAX: u64 = COUNT_MAX as u64 / 2;

impl Version {
    /// That of a value which no site has stamped yet.
    #[inline]
    pub fn provisional(now_ms: u64) -> Version {
        Version::of(Stamp::NONE.next(now_ms, Stamp::NO_SITE))
    }

    /// The version of a value that was written without a stamp. Every stamped write wins against it.
    pub const UNSTAMPED: Version = Version::of(Stamp(Stamp::NO_SITE as u64));

    /// That of a value which never leaves its site. No revision of another value is as high.
    pub fn local(now_ms: u64) -> Version {
        Version::provisional(now_ms).end()
    }

    #[inline]
    pub fn is_local(self) -> bool {
        self == self.end()
    }

    /// The first version of a write.
    pub const fn of(stamp: Stamp) -> Version {
        Version { stamp, revision: 0 }
    }

    /// Higher than all revisions of this write, and lower than all later writes.
    pub fn end(self) -> Version {
        Version { revision: u32::MAX, ..self }
    }

    /// The first version of a fragment.
    pub fn fragment(stamp: Stamp) -> Version {
        Version { stamp, revision: Stamp::NO_SITE.into() }
    }

    #[inline]
    pub fn is_fragment(self) -> bool {
        self.revision & (COMPLETED | u32::from(Stamp::NO_SITE)) == u32::from(Stamp::NO_SITE)
    }

    /// Whether it is a fragment, or a completed one.
    pub fn began_as_fragment(self) -> bool {
        self.is_fragment() || self.revision & COMPLETED != 0
    }

    /// The version of a fragment that a site has made whole. It is higher than all revisions of the fragment.
    pub fn completed(self, site: u8) -> Version {
        let revision = COMPLETED | self.count() << SITE_BITS | u32::from(site);
        if self.is_fragment() { Version { revision, ..self } } else { self }
    }

    /// As a bound, it covers all revisions of this value and nothing later.
    pub fn beyond_revisions(self) -> Version {
        Version { revision: if self.is_fragment() { !COMPLETED } else { u32::MAX - 1 }, ..self }
    }

    /// Whether a version is gone, if this is the bound of a deletion. That of a fragment spares other values.
    #[inline]
    pub fn covers(self, other: Version) -> bool {
        other < self && (!self.is_fragment() || other.stamp == self.stamp)
    }

    fn count(self) -> u32 {
        self.revision >> SITE_BITS & COUNT_MAX
    }

    pub fn is_revised(self) -> bool {
        self.count() > 0
    }

    /// The next revision. `None` after at least 33 million.
    pub fn revised(self, now_ms: u64, site: u8) -> Option<Version> {
        let timed = (now_ms.saturating_sub(self.stamp.unix_ms()) << AGE_SHIFT).isqrt().min(TIMED_COUNT_MAX) as u32;
        let count = self.count().max(timed) + 1;
        let site = if self.is_fragment() { Stamp::NO_SITE } else { site };
        let revision = self.revision & COMPLETED | count << SITE_BITS | u32::from(site);
        (count < COUNT_MAX).then_some(Version { revision, ..self })
    }

    /// The site in which this version arose.
    pub fn site(self) -> u8 {
        if self.revision > 0 { self.revision as u8 & Stamp::NO_SITE } else { self.stamp.site() }
    }

    /// When this version arose at the latest, as Unix time in milliseconds.
    pub fn unix_ms(self) -> u64 {
        match u64::from(self.count()) {
            TIMED_COUNT_MAX.. => u64::MAX,
            count => self.stamp.unix_ms() + (count.pow(2) >> AGE_SHIFT),
        }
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
    fn a_fragment_stays_one_until_it_is_completed() {
        let older = Version::of(Stamp::NONE.next(4000, 2));
        let first = Version::fragment(Stamp::NONE.next(5000, 1));
        let revised = first.revised(9000, 3).unwrap();
        assert!(revised.is_fragment() && !first.completed(2).is_fragment() && first.completed(2) > revised);
        let covered = [older, revised, first.completed(2)].map(|version| first.beyond_revisions().covers(version));
        assert_eq!(covered, [false, true, false]);
    }

    #[test]
    fn no_revision_wins_against_a_later_write() {
        let written = Version::of(Stamp::NONE.next(5000, 1));
        let revised = written.revised(9000, 3).unwrap().revised(9000, 3).unwrap();
        assert!((9000..9002).contains(&revised.unix_ms()));
        assert!(written < revised && revised < written.end());
        assert!(written.end() < Version::of(Stamp::NONE.next(5000, 2)));
        assert_eq!(Version::parse(revised.text().as_bytes()), Some(revised));
        assert_eq!(Version::parse(b"4611686018427387904-0"), None);
    }
}
