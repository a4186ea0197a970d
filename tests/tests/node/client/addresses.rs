//! Addresses as other clients write them.

use larder_client::{Client, cmd};
use larder_tests::{Node, runtime};

#[cfg(unix)]
#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_server_is_reached_by_its_unix_socket() {
    let folder = std::env::temp_dir().join(format!("larder-test-socket-{}", std::process::id()));
    std::fs::create_dir_all(&folder).expect("a folder can be created");
    let path = folder.join("redis socket");
    let path = path.to_str().expect("temporary folders have plain names");
    let mut node = Node::reference(&[("--unixsocket", path)]);
    runtime::run(async {
        for scheme in ["unix", "redis+unix"] {
            let url = format!("{scheme}://{}?db=3&timeout=60s&connect-timeout=60s", path.replace(' ', "%20"));
            let client = Client::connect(&url).await.unwrap();
            client.run::<()>(cmd("SET").key("scheme").arg(scheme)).await.unwrap();
            node.check("SELECT 3", "OK");
            node.check("GET scheme", scheme);
        }
        let nowhere = Client::connect("unix:///nowhere/redis.sock").await.unwrap_err();
        assert!(nowhere.to_string().contains("/nowhere/redis.sock"), "{nowhere}");
    });
    std::fs::remove_dir_all(folder).expect("the folder is there");
}

#[test]
fn the_url_selects_the_protocol_version() {
    let node = Node::start();
    runtime::run(async {
        for (setting, version) in [("", "3"), ("&protocol=resp3", "3"), ("&protocol=3", "3"), ("&protocol=resp2", "2")]
        {
            let client =
                Client::connect(&format!("valkey://{}?timeout=60s&connect-timeout=60s{setting}", node.address()))
                    .await
                    .unwrap();
            let info: String = client.run(cmd("CLIENT INFO")).await.unwrap();
            assert!(info.contains(&format!(" resp={version}")), "{setting}: {info}");
        }
    });
}
