//! Replication histories, and which replicas can continue with a partial resync (PSYNC2).
//!
//! A history has an id of 40 hexadecimal digits, and an offset that counts its bytes. A promoted node starts a new
//! history and remembers the old id, since both are identical up to that offset. It passes these fork points on to
//! its replicas as its [`Ancestry`]. So a replica knows them, too, when it is promoted itself.

/// The replication ids of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicationHistory {
    pub id: String,
    /// The history that the node followed before, and the offset up to which it has followed both (exclusive). They
    /// may be identical beyond it.
    pub previous: Option<(String, u64)>,
    pub ancestry: Ancestry,
}

/// Earlier histories, and the offsets (exclusive) up to which each is identical to the current
/// one. The most recent comes last.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ancestry(Vec<(String, u64)>);

/// The maximum number of histories to remember. A node that was away for more promotions cannot
/// tell which writes only it has.
const ANCESTORS_MAX: usize = 16;

/// What `INFO` shows if there is no previous history.
pub const NO_ID: &str = "0000000000000000000000000000000000000000";

impl ReplicationHistory {
    pub fn new(id: String) -> ReplicationHistory {
        ReplicationHistory { id, previous: None, ancestry: Ancestry::default() }
    }

    /// Starts a new history at an offset. Up to there it is identical to the current one.
    pub fn fork(&mut self, id: String, offset: u64) {
        let mut ancestry = std::mem::take(&mut self.ancestry);
        ancestry.0.push((self.id.clone(), offset));
        ancestry.0.drain(..ancestry.0.len().saturating_sub(ANCESTORS_MAX));
        self.follow(id, offset, ancestry);
    }

    /// Switches to the history of a primary, which is identical to the current one up to this offset. The primary
    /// provides the ancestry.
    pub fn follow(&mut self, id: String, offset: u64, ancestry: Ancestry) {
        if id != self.id {
            let old = std::mem::replace(&mut self.id, id);
            self.previous = Some((old, offset));
        }
        self.ancestry = ancestry;
    }

    /// Whether a replica that followed the history `id` up to `offset` has seen nothing that this history lacks.
    pub fn includes(&self, id: &str, offset: u64) -> bool {
        let before = self.previous.as_ref().filter(|(before, _)| before.eq_ignore_ascii_case(id));
        let until = before.map(|(_, until)| *until).or(self.ancestry.shared_until(id));
        self.id.eq_ignore_ascii_case(id) || until.is_some_and(|until| offset <= until)
    }
}

impl Ancestry {
    /// The offset up to which the history `id` is identical to this one, if it is known.
    pub fn shared_until(&self, id: &str) -> Option<u64> {
        let found = self.0.iter().rev().find(|(other, _)| other.eq_ignore_ascii_case(id));
        found.map(|(_, until)| *until)
    }

    /// Encodes the ancestry for the handshake: `id:offset`, separated by commas.
    pub fn encode(&self) -> String {
        self.0.iter().map(|(id, until)| format!("{id}:{until}")).collect::<Vec<_>>().join(",")
    }

    /// Parses the ancestry that a primary at `offset` has sent.
    ///
    /// # Errors
    ///
    /// [`AncestryError`].
    pub fn parse(word: &str, offset: u64) -> Result<Ancestry, AncestryError> {
        let parse_one = |part: &str| {
            let (id, until) =
                part.split_once(':').filter(|(id, _)| is_id(id)).ok_or_else(|| AncestryError::Id(part.to_owned()))?;
            let until = until.parse().map_err(|_| AncestryError::Offset(until.to_owned()))?;
            if until > offset {
                return Err(AncestryError::BeyondOffset(offset));
            }
            Ok((id.to_owned(), until))
        };
        let ancestry: Vec<_> = word.split(',').map(parse_one).collect::<Result<_, _>>()?;
        if ancestry.len() > ANCESTORS_MAX { Err(AncestryError::TooLong) } else { Ok(Ancestry(ancestry)) }
    }
}

/// Why the ancestry that a primary has sent is not valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AncestryError {
    /// This part does not begin with a replication id.
    #[error("\"{0}\" is not a replication id with an offset")]
    Id(String),
    /// This part is not an offset.
    #[error("\"{0}\" is not an offset")]
    Offset(String),
    /// A fork point is beyond the primary's offset, which is this.
    #[error("a fork point is beyond the current offset, {0}")]
    BeyondOffset(u64),
    #[error("there are more than {ANCESTORS_MAX} fork points")]
    TooLong,
}

/// Whether a text is a valid replication id.
pub fn is_id(id: &str) -> bool {
    id.len() == 40 && id.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sibling_continues_from_the_common_history() {
        let mut history = ReplicationHistory::new("a".repeat(40));
        assert!(history.includes(&"A".repeat(40), 900) && !history.includes(&"b".repeat(40), 0));
        history.fork("b".repeat(40), 500);
        assert!(history.includes(&"a".repeat(40), 500));
        assert!(!history.includes(&"a".repeat(40), 501));
        assert!(history.includes(&"b".repeat(40), 501));
        assert_eq!(history.ancestry.shared_until(&"A".repeat(40)), Some(500));
        assert_eq!(history.ancestry.shared_until(&"b".repeat(40)), None, "the whole history is its own");
        history.fork("c".repeat(40), 600);
        assert!(history.includes(&"a".repeat(40), 500) && !history.includes(&"a".repeat(40), 501));
        assert_eq!(history.ancestry.shared_until(&"b".repeat(40)), Some(600));
    }

    #[test]
    fn a_replica_learns_the_ancestry_of_its_primary() {
        let mut primary = ReplicationHistory::new("a".repeat(40));
        primary.fork("b".repeat(40), 500);
        let mut replica = ReplicationHistory::new("a".repeat(40));
        let ancestry = Ancestry::parse(&primary.ancestry.encode(), 700).unwrap();
        // The replica had seen less of the previous history than the primary.
        replica.follow("b".repeat(40), 480, ancestry);
        assert_eq!(replica.ancestry, primary.ancestry);
        assert_eq!(replica.previous, Some(("a".repeat(40), 480)));
        replica.fork("c".repeat(40), 900);
        assert_eq!(replica.ancestry.encode(), format!("{}:500,{}:900", "a".repeat(40), "b".repeat(40)));
    }

    #[test]
    fn only_the_latest_ancestors_are_kept() {
        let mut history = ReplicationHistory::new("0".repeat(40));
        (1..=100).for_each(|number| history.fork(format!("{number:040}"), number));
        assert_eq!(history.ancestry.0.len(), ANCESTORS_MAX);
        assert_eq!(history.ancestry.shared_until(&format!("{:040}", 99)), Some(100));
        assert_eq!(history.ancestry.shared_until(&"0".repeat(40)), None);
    }
}
