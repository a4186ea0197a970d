//! A client of memcached's protocols, and a memcached to compare with.

use crate::ports::free_address;
use crate::process::{Process, new_folder};
use crate::programs;
use crate::wait::{WAIT_MAX, wait_until};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

/// A running memcached. It stops when this is dropped.
#[derive(Debug)]
pub struct MemcachedServer(Process);

impl MemcachedServer {
    /// Starts the configured memcached, or the one on the PATH. Panics if there is none.
    pub fn start() -> Self {
        let address = free_address();
        let mut command = programs::MEMCACHED.command();
        // Without `-u`, it refuses to run as root.
        command.args(["-l", "127.0.0.1", "-U", "0", "-m", "64", "-u", "nobody", "-p", &address.port().to_string()]);
        let process = Process::run(command, new_folder(), address);
        wait_until("memcached answers", || TcpStream::connect(address).is_ok());
        Self(process)
    }

    pub fn address(&self) -> SocketAddr {
        self.0.address()
    }
}

/// A request or a response of the binary protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Packet {
    pub opcode: u8,
    pub status: u16,
    pub cas: u64,
    pub extras: Vec<u8>,
    pub key: Vec<u8>,
    pub value: Vec<u8>,
}

impl Packet {
    /// The bytes of a request.
    pub fn encode(&self) -> Vec<u8> {
        let body = [self.extras.as_slice(), self.key.as_slice(), self.value.as_slice()].concat();
        let mut bytes = vec![0x80, self.opcode];
        bytes.extend_from_slice(&(self.key.len() as u16).to_be_bytes());
        bytes.extend_from_slice(&[self.extras.len() as u8, 0, 0, 0]);
        bytes.extend_from_slice(&(body.len() as u32).to_be_bytes());
        bytes.extend_from_slice(&[0; 4]);
        bytes.extend_from_slice(&self.cas.to_be_bytes());
        bytes.extend_from_slice(&body);
        bytes
    }
}

/// A connection in one of memcached's protocols. Its first request decides which.
#[derive(Debug)]
pub struct MemcachedClient(TcpStream);

impl MemcachedClient {
    pub fn connect(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).unwrap_or_else(|error| panic!("no connection to {address}: {error}"));
        stream.set_read_timeout(Some(WAIT_MAX)).expect("the timeout is positive");
        stream.set_nodelay(true).expect("the connection is new");
        Self(stream)
    }

    pub fn send(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).expect("the server reads");
    }

    /// Sends commands, and returns all their replies.
    pub fn call(&mut self, commands: &[u8]) -> Vec<u8> {
        const END: &[u8] = b"MN\r\n";
        self.send(&[commands, b"mn\r\n"].concat());
        let (mut reply, mut chunk) = (Vec::new(), vec![0; 64 * 1024]);
        while !reply.ends_with(END) {
            let len = self.0.read(&mut chunk).expect("the server replies");
            assert!(len > 0, "the connection was closed after {}", reply.escape_ascii());
            reply.extend_from_slice(&chunk[..len]);
        }
        reply.truncate(reply.len() - END.len());
        reply
    }

    /// Sends one command, in which `|` stands for a line end, and checks the reply.
    #[track_caller]
    pub fn check(&mut self, command: &str, expected: &str) {
        let reply = self.call(format!("{command}|").replace('|', "\r\n").as_bytes());
        let reply = String::from_utf8_lossy(&reply).replace("\r\n", "|");
        assert_eq!(reply.trim_end_matches('|'), expected, "{command}");
    }

    /// Sends binary requests, and returns all their responses.
    pub fn exchange(&mut self, requests: &[Packet]) -> Vec<Packet> {
        const NOOP: u8 = 0x0a;
        let last = Packet { opcode: NOOP, ..Packet::default() };
        let bytes: Vec<u8> = requests.iter().chain([&last]).flat_map(Packet::encode).collect();
        self.send(&bytes);
        std::iter::repeat_with(|| self.read_packet()).take_while(|response| response.opcode != NOOP).collect()
    }

    /// Reads one binary response.
    pub fn read_packet(&mut self) -> Packet {
        let mut header = [0u8; 24];
        self.0.read_exact(&mut header).expect("the server responds");
        let number =
            |from: usize, to: usize| header[from..to].iter().fold(0u64, |sum, &byte| (sum << 8) | u64::from(byte));
        let mut extras = vec![0; number(8, 12) as usize];
        self.0.read_exact(&mut extras).expect("the server sends the body");
        let mut key = extras.split_off(usize::from(header[4]));
        let value = key.split_off(number(2, 4) as usize);
        Packet { opcode: header[1], status: number(6, 8) as u16, cas: number(16, 24), extras, key, value }
    }

    /// What the server sends until it closes the connection.
    pub fn read_to_end(&mut self) -> String {
        let mut text = String::new();
        self.0.read_to_string(&mut text).expect("the server closes the connection");
        text
    }
}
