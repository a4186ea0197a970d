//! S3 on loopback: a mock that fails on demand, and MinIO.

use crate::backup::{fails, larder, large_node, succeeds};
use larder_testing::certificates::Authority;
use larder_tests::{Node, free_address, programs, wait_long};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, thread};

const ID: &str = "tester";
const SECRET: &str = "only/for+tests";

const NO_SUCH_UPLOAD: &str = "<Error><Code>NoSuchUpload</Code><Message>Unknown.</Message></Error>";

pub fn larder_s3(words: &str, at: SocketAddr, endpoint: &str) -> Command {
    let mut command = larder(words, at, "s3://backups/daily/größe 1+1=2.rdb");
    command.envs([("AWS_ENDPOINT_URL", endpoint), ("AWS_ACCESS_KEY_ID", ID), ("AWS_SECRET_ACCESS_KEY", SECRET)]);
    command
}

fn with(mut command: Command, variable: &str, value: &str) -> Command {
    command.env(variable, value);
    command
}

type Event = Box<dyn FnOnce() + Send>;

/// A service with one object.
#[derive(Default)]
pub struct Mock {
    object: Vec<u8>,
    parts: Vec<Vec<u8>>,
    /// The method of each request so far.
    methods: Vec<String>,
    /// The status of an error response, by the index of the request. With 0, the connection is closed.
    faults: BTreeMap<usize, u16>,
    /// Other responses, by the index of the request: the status and the body.
    responses: BTreeMap<usize, (u16, &'static str)>,
    /// Whether the connection is closed in place of the response that completes the upload.
    loses_completion: bool,
    /// Whether the bucket must be in the host name.
    needs_host_style: bool,
    /// What happens while the next request with this method waits for its response.
    pub during: Option<(&'static str, Event)>,
}

impl Mock {
    pub fn start(faults: &[(usize, u16)]) -> (Arc<Mutex<Mock>>, String) {
        let mock = Arc::new(Mutex::new(Mock { faults: faults.iter().copied().collect(), ..Mock::default() }));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (served, endpoint) = (mock.clone(), format!("http://{}", listener.local_addr().unwrap()));
        thread::spawn(move || listener.incoming().for_each(|stream| served.lock().unwrap().serve(stream.unwrap())));
        (mock, endpoint)
    }

    fn serve(&mut self, mut stream: TcpStream) {
        let mut reader = BufReader::new(&stream);
        let head: Vec<String> = (&mut reader).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
        let header = |start| head.iter().find_map(|line| line.strip_prefix(start));
        let mut body = vec![0; header("content-length: ").map_or(0, |len| len.parse().unwrap())];
        reader.read_exact(&mut body).unwrap();
        let (method, fault) = (head[0].split(' ').next().unwrap(), self.faults.remove(&self.methods.len()));
        let mut response = self.responses.remove(&self.methods.len());
        if self.needs_host_style && !(header("host: backups.").is_some() && head[0].contains(" /daily/")) {
            response = Some((403, "<Error><Code>SecondLevelDomainForbidden</Code><Message>No.</Message></Error>"));
        }
        self.methods.push(method.to_owned());
        if let Some((_, event)) = self.during.take_if(|(awaited, _)| *awaited == method) {
            event();
        }
        let mut headers = "Connection: close\r\nETag: \"1\"".to_owned();
        let (status, content): (u16, &[u8]) = match (fault, method) {
            _ if response.is_some() => response.map(|(status, body)| (status, body.as_bytes())).unwrap(),
            (Some(0), _) => return,
            (Some(status), _) => (status, b"<Error><Code>Fault</Code><Message>Injected.</Message></Error>"),
            (_, "POST") if body.is_empty() => (200, b"<Result><UploadId>a+b</UploadId></Result>"),
            (_, "POST") if self.parts.is_empty() => (404, NO_SUCH_UPLOAD.as_bytes()),
            (_, "POST") => {
                self.object = std::mem::take(&mut self.parts).concat();
                if self.loses_completion {
                    return;
                }
                (200, b"<Result><ETag>1</ETag></Result>")
            }
            (_, "PUT") => {
                assert_eq!(header("content-md5: ").map(str::len), Some(24), "{head:?}");
                self.parts.push(body);
                assert!(head[0].contains(&format!("&partNumber={}&uploadId=a%2Bb&", self.parts.len())), "{head:?}");
                (200, b"")
            }
            (_, "GET") => {
                let (first, last) = header("range: bytes=").unwrap().split_once('-').unwrap();
                assert!(last == "0" || header("if-match: ") == Some("\"1\""), "{head:?}");
                headers += &format!("\r\nContent-Range: bytes {first}-{last}/{}", self.object.len());
                (206, &self.object[first.parse::<usize>().unwrap()..=last.parse().unwrap()])
            }
            _ => {
                self.parts.clear();
                (204, b"")
            }
        };
        let head = format!("HTTP/1.1 {status} Mock\r\n{headers}\r\nContent-Length: {}\r\n\r\n", content.len());
        stream.write_all(&[head.as_bytes(), content].concat()).unwrap();
    }
}

#[test]
fn parts_are_repeated_after_temporary_errors() {
    let (mut source, mut target) = (large_node(9), Node::start());
    let (mock, endpoint) = Mock::start(&[(1, 503), (3, 0), (5, 200), (9, 500)]);
    succeeds(larder_s3("backup", source.address(), &endpoint));
    assert_eq!(mock.lock().unwrap().methods.join(" "), "POST PUT PUT PUT PUT POST POST");
    succeeds(larder_s3("restore", target.address(), &endpoint));
    assert!(mock.lock().unwrap().faults.is_empty());
    assert_eq!(target.text("DEBUG DIGEST"), source.text("DEBUG DIGEST"));
}

#[test]
fn a_refused_upload_is_aborted() {
    let (node, (mock, endpoint)) = (Node::start(), Mock::start(&[(1, 403)]));
    let backup = || larder_s3("backup", node.address(), &endpoint);
    fails(with(backup(), "AWS_SECRET_ACCESS_KEY", ""), "needs the environment variable AWS_SECRET_ACCESS_KEY");
    fails(backup(), "status 403, Fault: Injected. Check AWS_ACCESS_KEY_ID");
    assert_eq!(mock.lock().unwrap().methods.join(" "), "POST PUT DELETE");
}

#[test]
fn timeouts_and_responses_without_a_result_are_repeated() {
    let (node, (mock, endpoint)) = (Node::start(), Mock::start(&[]));
    let timeout = "<Error><Code>RequestTimeout</Code><Message>Idle.</Message></Error>";
    mock.lock().unwrap().responses = BTreeMap::from([(1, (400, timeout)), (3, (200, "<?xml version='1.0'?>  \n "))]);
    succeeds(larder_s3("backup", node.address(), &endpoint));
    assert_eq!(mock.lock().unwrap().methods.join(" "), "POST PUT PUT POST POST");
}

#[test]
fn an_upload_whose_completion_was_not_confirmed_is_checked() {
    let (mut node, (mock, endpoint)) = (Node::start(), Mock::start(&[]));
    node.check("SET key first", "OK");
    mock.lock().unwrap().loses_completion = true;
    succeeds(larder_s3("backup", node.address(), &endpoint));
    assert_eq!(mock.lock().unwrap().methods.join(" "), "POST PUT POST POST GET GET");
    // The earlier backup has the same length, and must not pass for this one.
    node.check("SET key other", "OK");
    mock.lock().unwrap().responses.insert(8, (404, NO_SUCH_UPLOAD));
    fails(larder_s3("backup", node.address(), &endpoint), "The upload was aborted");
}

#[test]
fn the_bucket_can_be_in_the_host_name() {
    let (node, (mock, endpoint)) = (Node::start(), Mock::start(&[]));
    mock.lock().unwrap().needs_host_style = true;
    let command = |words: &str| larder_s3(words, node.address(), &endpoint.replace("127.0.0.1", "localhost"));
    fails(command("backup"), "No. To put the bucket in the host name, set AWS_S3_ADDRESSING_STYLE=virtual");
    succeeds(with(command("backup"), "AWS_S3_ADDRESSING_STYLE", "virtual"));
    succeeds(with(command("restore"), "AWS_S3_ADDRESSING_STYLE", "virtual"));
}

struct Minio(Child);

impl Drop for Minio {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
#[cfg_attr(missing = "minio", ignore = "needs minio")]
fn minio_accepts_the_requests_over_tls() {
    let (mut source, mut target, address) = (large_node(9), Node::start(), free_address());
    let folder = source.folder().join("minio");
    let [authority, other] = ["authority", "other"].map(|name| Authority::new(&folder.join("certs"), name));
    fs::rename(authority.issue("public", 2).key, folder.join("certs/private.key")).unwrap();
    fs::create_dir_all(folder.join("data/backups")).unwrap();
    let mut minio = programs::MINIO.command();
    minio.args(["server", "--address", &address.to_string(), "--certs-dir", "certs", "data"]).current_dir(&folder);
    minio.env_clear().env("HOME", &folder).envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")]);
    minio.envs([("MINIO_ROOT_USER", ID), ("MINIO_ROOT_PASSWORD", SECRET)]);
    let _minio = Minio(minio.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    let trusting = |authority: &Authority, words, node: &Node| {
        let command = larder_s3(words, node.address(), &format!("https://{address}"));
        with(command, "AWS_CA_BUNDLE", authority.certificate.to_str().unwrap())
    };
    wait_long(Duration::from_secs(120), "MinIO has the bucket, but no object", || {
        let error = String::from_utf8(trusting(&authority, "restore", &target).output().unwrap().stderr).unwrap();
        (error.contains("NoSuchKey"), error)
    });
    fails(trusting(&other, "backup", &source), "is not signed by a trusted CA");
    fails(with(trusting(&authority, "backup", &source), "AWS_SECRET_ACCESS_KEY", "wrong"), "SignatureDoesNotMatch");
    succeeds(trusting(&authority, "backup", &source));
    succeeds(trusting(&authority, "restore", &target));
    assert_eq!(target.text("DEBUG DIGEST"), source.text("DEBUG DIGEST"));
}
