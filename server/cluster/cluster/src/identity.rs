//! The identity of a node: its id, its cluster and its number there. It is stored in a file beside the log.
//!
//! ```text
//! larder node 1
//! node 5f0c...        40 hexadecimal digits, drawn at the first start
//! cluster 91ab...     only once the node has joined a cluster
//! number 3
//! ```

use super::consensus::journal::Disk;
use super::id::Id;
use std::io;

const NAME: &str = "node";
const NEW: &str = "node.new";
const HEAD: &str = "larder node 1";

/// The id of a node and its membership in a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeIdentity {
    pub node: Id,
    /// The cluster and the number of this node in the cluster's log. `None` until the node has joined.
    pub membership: Option<(Id, u64)>,
}

/// Why the identity could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("the file `{NAME}` cannot be read or written: {0}")]
    Io(#[from] io::Error),
    #[error(
        "the file `{NAME}` is damaged or has an unsupported version: restore it, or empty the folder and let \
         the node join again as a new one"
    )]
    Damaged,
}

impl NodeIdentity {
    /// Loads the identity. Returns `None` if the node has never been started before.
    ///
    /// # Errors
    ///
    /// [`IdentityError`]
    pub fn load(disk: &impl Disk) -> Result<Option<NodeIdentity>, IdentityError> {
        if !disk.list()?.iter().any(|name| name == NAME) {
            return Ok(None);
        }
        let text = String::from_utf8(disk.read(NAME)?).map_err(|_| IdentityError::Damaged)?;
        parse(&text).map(Some).ok_or(IdentityError::Damaged)
    }

    /// Stores the identity atomically.
    ///
    /// # Errors
    ///
    /// The error of the disk. The previous identity is still there.
    pub fn save(&self, disk: &mut impl Disk) -> io::Result<()> {
        let mut text = format!("{HEAD}\nnode {}\n", self.node);
        if let Some((cluster, number)) = self.membership {
            text.push_str(&format!("cluster {cluster}\nnumber {number}\n"));
        }
        disk.create(NEW)?;
        disk.append(NEW, text.as_bytes())?;
        disk.sync(NEW)?;
        disk.rename(NEW, NAME)?;
        disk.sync_folder()
    }
}

fn parse(text: &str) -> Option<NodeIdentity> {
    let mut lines = text.lines();
    if lines.next() != Some(HEAD) || !text.ends_with('\n') {
        return None;
    }
    let node = lines.next()?.strip_prefix("node ")?.parse().ok()?;
    let Some(cluster) = lines.next() else { return Some(NodeIdentity { node, membership: None }) };
    let cluster = cluster.strip_prefix("cluster ")?.parse().ok()?;
    let number = lines.next()?.strip_prefix("number ")?.parse().ok().filter(|number| *number > 0)?;
    lines.next().is_none().then_some(NodeIdentity { node, membership: Some((cluster, number)) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::journal::simulated::SimulatedDisk;

    const NODE: Id = Id::new([7; 20]);

    #[test]
    fn a_node_loads_its_saved_identity() {
        let mut disk = SimulatedDisk::default();
        assert_eq!(NodeIdentity::load(&disk).unwrap(), None);
        for membership in [None, Some((Id::new([9; 20]), 12))] {
            let identity = NodeIdentity { node: NODE, membership };
            identity.save(&mut disk).unwrap();
            assert_eq!(NodeIdentity::load(&disk).unwrap(), Some(identity));
        }
    }

    #[test]
    fn an_incomplete_file_is_damaged() {
        let mut disk = SimulatedDisk::default();
        NodeIdentity { node: NODE, membership: Some((NODE, 3)) }.save(&mut disk).unwrap();
        let whole = disk.bytes(NAME).clone();
        for end in 0..whole.len() {
            *disk.bytes(NAME) = whole[..end].to_vec();
            let read = NodeIdentity::load(&disk);
            // A file that ends after the second line is valid: it belongs to a node that has not joined yet.
            let is_shorter = matches!(read, Ok(Some(NodeIdentity { node: NODE, membership: None })));
            assert!(is_shorter || matches!(read, Err(IdentityError::Damaged)), "{end}: {read:?}");
        }
    }
}
