//! Uses the packaged client against the server at the URL in its argument. `check` builds and runs it.

use futures_util::StreamExt;
use larder_client::{Cache, Client, Event, KeyEvent, cmd};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::connect(&std::env::args().nth(1).ok_or("the URL is missing")?).await?;

    let names: Cache<String> = client.cache("name:").build().await?;
    for in_database in ["Ada", "Grace"] {
        let load = move || async move { std::io::Result::Ok(Some(in_database.to_owned())) };
        assert_eq!(names.get_or_load(42, load).await?.as_deref(), Some("Ada"));
    }

    let news = client.subscribe("news").await?;
    client.run::<i64>(cmd("PUBLISH").arg(("news", "hello"))).await?;
    let hello = Event::Message { channel: "news".into(), payload: "hello".into(), pattern: None };
    assert_eq!(news.take(1).collect::<Vec<_>>().await, [hello]);
    assert_eq!(client.key_events(["del"]).take(1).collect::<Vec<_>>().await, [KeyEvent::Gap]);

    println!("the packaged client works");
    Ok(())
}
