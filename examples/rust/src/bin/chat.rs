//! A chat: everyone in the room receives each line. Newcomers get the last lines from a list.
//!
//! ```sh
//! cargo run --bin chat kitchen ada
//! ```

use larder_client::Event;
use larder_client::commands::{ChannelCommands, ListCommands};
use tokio::io::{AsyncBufReadExt, BufReader};

const HISTORY_LINES: i64 = 20;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut args = std::env::args().skip(1);
    let (Some(room), Some(name)) = (args.next(), args.next()) else {
        return Err("usage: chat ROOM NAME".into());
    };
    let client = larder_examples::connect().await?;
    let (channel, history) = (format!("example:chat:{room}"), format!("example:chat:{room}:past"));
    let mut messages = client.subscribe(&channel).await?;
    for line in client.lrange::<String>(&history, 0, -1).await? {
        println!("{line}");
    }
    let mut input = BufReader::new(tokio::io::stdin()).lines();
    loop {
        tokio::select! {
            event = messages.next() => match event {
                Event::Message { payload, .. } => println!("{}", String::from_utf8_lossy(&payload)),
                Event::Gap => println!("(the connection was lost, and messages may be missing here)"),
            },
            line = input.next_line() => {
                let Some(line) = line? else { return Ok(()) };
                let line = format!("{name}: {line}");
                client.rpush(&history, &line).await?;
                client.ltrim(&history, -HISTORY_LINES, -1).await?;
                client.publish(&channel, &line).await?;
            }
        }
    }
}
