//! Any serde type in a compact format: [`Postcard`].

use crate::command::Words;
use crate::error::Error;
use crate::from_reply::FromReply;
use crate::resp::{Bytes, Reply};
use crate::to_args::ToArgs;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A value in the [Postcard] format. It is smaller and faster to parse than [`Json`](crate::Json), but only Rust can
/// read it. It does not store field names, so values cannot be read after the fields of their type change.
///
/// ```
/// use larder_client::{Postcard, cmd};
///
/// let set = cmd("SET").key("place").arg(Postcard((52.5_f32, 13.4_f32)));
/// // let Postcard((latitude, longitude)): Postcard<(f32, f32)> = client.run(cmd("GET").key("place")).await?;
/// ```
///
/// [Postcard]: https://postcard.jamesmunns.com
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Postcard<T>(pub T);

impl<T: Serialize> ToArgs for Postcard<T> {
    fn write_args(&self, words: &mut Words<'_>) {
        match postcard::to_vec(&self.0) {
            Ok(bytes) => words.push(&bytes),
            Err(_) => words.refuse("the value cannot be represented in Postcard: sequences need a known length"),
        }
    }
}

impl<T: DeserializeOwned> FromReply for Postcard<T> {
    fn from_reply(reply: Reply) -> Result<Self, Error> {
        let bytes = Bytes::from_reply(reply)?;
        let value = postcard::from_bytes(&bytes);
        value.map(Self).map_err(|_| Error::wrong_reply("Postcard of the requested type", &Reply::Bulk(bytes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_survive_a_round_trip() {
        let value = Postcard((7_u64, "name".to_owned(), Some(1.5)));
        let bytes = crate::cmd("X").arg(&value).words().nth(1).unwrap().to_vec();
        assert_eq!(bytes.len(), 1 + 5 + 9);
        assert_eq!(Postcard::from_reply(Reply::Bulk(bytes.into())), Ok(value));
        assert!(matches!(Postcard::<String>::from_reply(Reply::Bulk("\u{5}".into())), Err(Error::WrongReply { .. })));
    }
}
