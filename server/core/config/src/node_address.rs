//! Node addresses: `HOST:PORT` or `HOST:PORT@BUS-PORT`, separated by spaces or commas.

use std::fmt;

/// The distance between the client port and the default bus port, as in Redis.
pub const BUS_PORT_OFFSET: u16 = 10_000;

/// The address of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAddress {
    pub host: String,
    pub port: u16,
    pub bus_port: u16,
}

/// The text is not a node address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidNodeAddress(String);

impl fmt::Display for InvalidNodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "'{}' is not HOST:PORT or HOST:PORT@BUS-PORT; without one, the bus port is the port + 10000", self.0)
    }
}

/// Parses a list of node addresses.
///
/// # Errors
///
/// [`InvalidNodeAddress`], with the first invalid address.
pub fn parse_node_addresses(text: &str) -> Result<Vec<NodeAddress>, InvalidNodeAddress> {
    let words = text.split(|a: char| a.is_ascii_whitespace() || a == ',').filter(|word| !word.is_empty());
    words.map(|word| peer_of(word).ok_or_else(|| InvalidNodeAddress(word.to_owned()))).collect()
}

fn peer_of(text: &str) -> Option<NodeAddress> {
    let (address, bus) = text.split_once('@').map_or((text, None), |(address, bus)| (address, Some(bus)));
    let (host, port) = address.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let port: u16 = port.parse().ok().filter(|port| *port > 0)?;
    let bus_port = match bus {
        Some(bus) => bus.parse().ok().filter(|port| *port > 0)?,
        None => port.checked_add(BUS_PORT_OFFSET)?,
    };
    (!host.is_empty()).then(|| NodeAddress { host: host.to_owned(), port, bus_port })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(host: &str, port: u16, bus_port: u16) -> NodeAddress {
        NodeAddress { host: host.to_owned(), port, bus_port }
    }

    #[test]
    fn a_node_is_a_host_and_its_ports() {
        assert_eq!(
            parse_node_addresses("10.0.0.1:7001, cache-2:7002@9000  [::1]:7003"),
            Ok(vec![peer("10.0.0.1", 7001, 17001), peer("cache-2", 7002, 9000), peer("::1", 7003, 17003)])
        );
        assert_eq!(parse_node_addresses(" "), Ok(vec![]));
    }

    #[test]
    fn the_invalid_address_is_reported() {
        for invalid in ["7001", ":7001", "h:0", "h:x", "h:60000", "h:1@0", "h:1@x"] {
            let error = parse_node_addresses(&format!("h:1 {invalid}")).expect_err(invalid).to_string();
            assert!(error.starts_with(&format!("'{invalid}' is not HOST:PORT")), "{error}");
        }
        assert_eq!(parse_node_addresses("h:60000@1"), Ok(vec![peer("h", 60000, 1)]));
    }
}
