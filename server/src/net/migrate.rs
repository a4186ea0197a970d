//! Sends the keys of `MIGRATE` to another server.

use larder_engine::migration::{MigrationError, MigrationJob, MigrationResult};
use larder_link::Dialer;
use larder_wire::connection::{Connection, Error, Options};
use larder_wire::resp::Reply;
use std::io::ErrorKind;

/// Copies the keys, and returns the result for each.
pub fn run(job: MigrationJob) -> MigrationResult {
    send(&job).unwrap_or_else(|error| vec![Err(error); job.keys.len()])
}

fn send(job: &MigrationJob) -> Result<MigrationResult, MigrationError> {
    let timeout = Some(job.timeout);
    let options =
        Options { connect_timeout: timeout, read_timeout: timeout, write_timeout: timeout, ..Options::default() };
    let dialer = Dialer { source: job.source, tls: job.tls.clone() };
    let mut connection = dialer.connect_blocking((&job.host, job.port), options).map_err(|error| match error {
        // Redis notices this when it sends the first command.
        Error::Io(error) if error.kind() == ErrorKind::ConnectionRefused => MigrationError::Write,
        _ => MigrationError::Connect,
    })?;
    if !job.auth.is_empty() {
        call(&mut connection, &job.auth)?;
    }
    if job.db != 0 {
        call(&mut connection, &[b"SELECT".to_vec(), job.db.to_string().into_bytes()])?;
    }
    let mut results = MigrationResult::with_capacity(job.keys.len());
    for key in &job.keys {
        let mut words = match &key.value {
            Some((payload, ttl_ms)) => {
                let name = if job.is_asking { &b"RESTORE-ASKING"[..] } else { b"RESTORE" };
                vec![name.to_vec(), key.name.clone(), ttl_ms.to_string().into_bytes(), payload.clone()]
            }
            None => vec![b"DEL".to_vec(), key.name.clone()],
        };
        if key.value.is_some() && key.replaces {
            words.push(b"REPLACE".to_vec());
        }
        let result = call(&mut connection, &words);
        let is_broken = matches!(result, Err(MigrationError::Read | MigrationError::Write));
        results.push(result);
        if is_broken {
            results.resize(job.keys.len(), Err(MigrationError::Read));
            break;
        }
    }
    Ok(results)
}

fn call(connection: &mut Connection, words: &[Vec<u8>]) -> Result<(), MigrationError> {
    match connection.call(words) {
        Ok(Reply::Error(text)) => Err(MigrationError::Target(String::from_utf8_lossy(&text).into_owned())),
        Ok(_) => Ok(()),
        Err(Error::Io(_)) => Err(MigrationError::Write),
        Err(_) => Err(MigrationError::Read),
    }
}
