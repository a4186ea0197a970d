//! Gives the driver a connection to PostgreSQL with our TLS and our login.
//!
//! The driver takes neither a socket nor a verifier. So it connects to a local listener that exists for this one
//! connection, and a task copies between the two sockets. A random password keeps other processes out.

use super::demands::Demands;
use super::login::{CLEARTEXT, log_in, read_body, send};
use super::socket::{self, ServerSocket};
use larder_base::secret::constant_time_eq;
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use std::io;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
#[cfg(not(target_os = "linux"))]
use tokio::net::TcpListener as Listener;
#[cfg(target_os = "linux")]
use tokio::net::UnixListener as Listener;

/// Connects to the server of `options`, and lets the driver `open` the other end.
pub(super) async fn connect<T, F>(
    options: &PgConnectOptions,
    demands: &Demands,
    open: &impl Fn(PgConnectOptions) -> F,
) -> sqlx::Result<T>
where
    F: Future<Output = sqlx::Result<T>>,
{
    let server = socket::open(options, demands).await?;
    let password = random_word()?;
    let (listener, local) = listen(options.clone().ssl_mode(PgSslMode::Disable).password(&password))?;
    let (opened, ()) = tokio::try_join!(open(local), serve(listener, &password, server, demands))?;
    Ok(opened)
}

fn random_word() -> io::Result<String> {
    let mut bytes = [0; 16];
    getrandom::getrandom(&mut bytes).map_err(|_| io::Error::other("the system provides no randomness"))?;
    Ok(format!("{:032x}", u128::from_le_bytes(bytes)))
}

/// Returns a listener, and the options that lead to it. An abstract socket needs no folder to write to.
#[cfg(target_os = "linux")]
fn listen(options: PgConnectOptions) -> io::Result<(Listener, PgConnectOptions)> {
    let folder = format!("\0larder-{}", random_word()?);
    let listener = Listener::bind(format!("{folder}/.s.PGSQL.{}", options.get_port()))?;
    Ok((listener, options.socket(folder)))
}

#[cfg(not(target_os = "linux"))]
fn listen(options: PgConnectOptions) -> io::Result<(Listener, PgConnectOptions)> {
    if options.get_socket().is_some() {
        return Err(io::Error::other("the security options of the URL need TCP on this system; name a host"));
    }
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    listener.set_nonblocking(true)?;
    let address = listener.local_addr()?;
    Ok((Listener::from_std(listener)?, options.host("localhost").hostaddr(address.ip()).port(address.port())))
}

/// Logs in with the driver's startup message, and starts the task. That ends when either side closes.
async fn serve(listener: Listener, password: &str, mut server: ServerSocket, demands: &Demands) -> sqlx::Result<()> {
    let (mut driver, _) = listener.accept().await?;
    #[cfg(not(target_os = "linux"))]
    driver.set_nodelay(true)?;
    let startup = read_body(&mut driver).await?;
    send(&mut driver, b"R", &CLEARTEXT.to_be_bytes()).await?;
    driver.read_u8().await?;
    let answer = read_body(&mut driver).await?;
    if !constant_time_eq(&answer, format!("{password}\0").as_bytes()) {
        return Err(io::Error::other("another process has connected in the place of the driver").into());
    }
    let verdict = log_in(&mut server, &startup, demands).await?;
    driver.write_all(&verdict).await?;
    let (mut from_server, mut to_server) = tokio::io::split(server.stream);
    let (mut from_driver, mut to_driver) = driver.into_split();
    tokio::spawn(async move {
        tokio::select! {
            _ = tokio::io::copy(&mut from_server, &mut to_driver) => {}
            _ = tokio::io::copy(&mut from_driver, &mut to_server) => {}
        }
    });
    Ok(())
}
