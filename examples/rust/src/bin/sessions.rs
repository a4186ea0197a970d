//! Sessions of a web service. They expire half an hour after the last visit.
//!
//! ```sh
//! cargo run --bin sessions                                  # optionally with an address to listen on
//! curl --cookie jar --cookie-jar jar http://127.0.0.1:3000  # a few times
//! ```

use axum::extract::State;
use axum::http::header::{COOKIE, SET_COOKIE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{AppendHeaders, IntoResponse, Response};
use axum::{Router, routing};
use larder_client::commands::StringCommands;
use larder_client::{Client, Error, Json};
use uuid::Uuid;

const TTL_SECONDS: u64 = 30 * 60;

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct SessionData {
    visits: u64,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:3000".to_owned());
    let service = Router::new().route("/", routing::get(visit)).with_state(larder_examples::connect().await?);
    let listener = tokio::net::TcpListener::bind(address).await?;
    println!("listening on http://{}", listener.local_addr()?);
    axum::serve(listener, service).await?;
    Ok(())
}

async fn visit(State(client): State<Client>, headers: HeaderMap) -> Result<impl IntoResponse, AppError> {
    // Random ids cannot be guessed. An id that is not a UUID is replaced.
    let known = cookie(&headers).and_then(|id| Uuid::parse_str(id).ok());
    let id = known.unwrap_or_else(Uuid::new_v4);
    let key = format!("session:{id}");
    let found: Option<Json<SessionData>> = client.get(&key).await?;
    let Json(mut session) = found.unwrap_or_default();
    session.visits += 1;
    client.set::<()>(&key, Json(&session)).arg(("EX", TTL_SECONDS)).await?;
    let cookie = format!("session={id}; HttpOnly; SameSite=Lax; Max-Age={TTL_SECONDS}");
    Ok((AppendHeaders([(SET_COOKIE, cookie)]), format!("This is visit number {}.\n", session.visits)))
}

fn cookie(headers: &HeaderMap) -> Option<&str> {
    let cookies = headers.get(COOKIE)?.to_str().ok()?;
    cookies.split("; ").find_map(|cookie| cookie.strip_prefix("session="))
}

/// Sessions exist only in the cache, so an error there fails the request.
struct AppError(Error);

impl From<Error> for AppError {
    fn from(error: Error) -> Self {
        Self(error)
    }
}

impl IntoResponse for AppError {
    fn into_response(self) -> Response {
        eprintln!("{}", self.0);
        (StatusCode::SERVICE_UNAVAILABLE, "Please try again in a moment.\n").into_response()
    }
}
