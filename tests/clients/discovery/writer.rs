//! `sentinel-writer HOST:PORT,...`: the Rust client, as a writer of `main.py`.

use larder_client::{Client, cmd};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const INTERVAL: Duration = Duration::from_millis(50);

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let sentinels = std::env::args().nth(1).expect("the argument lists the Sentinels");
    let url = format!("redis+sentinel://{sentinels}/mymaster?timeout=1s");
    let client = Client::connect(&url).await.expect("the client connects");
    println!("writers larder-rust");
    for number in 0..u64::MAX {
        let outcome = client.run::<()>(cmd("SET").key(format!("larder-rust:{number}")).arg(1)).await;
        let millis = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970").as_millis();
        match outcome {
            Ok(()) => println!("write larder-rust {number} {millis} ok"),
            Err(error) => println!("write larder-rust {number} {millis} error {error}"),
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
