//! Any serde type as JSON: [`Json`].

use crate::command::Words;
use crate::error::Error;
use crate::from_reply::FromReply;
use crate::resp::{Bytes, Reply};
use crate::to_args::ToArgs;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A value that is stored as JSON, which other languages can read as well.
///
/// ```
/// use larder_client::{Json, cmd};
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct User { name: String, visits: u32 }
///
/// let user = User { name: "Ada".to_owned(), visits: 7 };
/// let set = cmd("SET").key("user:1").arg(Json(&user));
/// assert_eq!(set.to_string(), r#"SET user:1 "{\"name\":\"Ada\",\"visits\":7}""#);
/// // let Json(user): Json<User> = client.run(cmd("GET").key("user:1")).await?;
/// ```
///
/// A value that JSON cannot represent, such as a map with keys that are not strings, makes the command fail with
/// [`Error::Unsendable`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Json<T>(pub T);

impl<T: Serialize> ToArgs for Json<T> {
    fn write_args(&self, words: &mut Words<'_>) {
        match serde_json::to_vec(&self.0) {
            Ok(text) => words.push(&text),
            Err(_) => {
                words.refuse("the value cannot be represented in JSON: map keys must be strings, numbers or units")
            }
        }
    }
}

impl<T: DeserializeOwned> FromReply for Json<T> {
    fn from_reply(reply: Reply) -> Result<Self, Error> {
        let text = Bytes::from_reply(reply)?;
        serde_json::from_slice(&text)
            .map(Self)
            .map_err(|_| Error::wrong_reply("JSON of the requested type", &Reply::Bulk(text)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashMap;

    #[test]
    fn values_survive_a_round_trip() {
        let value = Json(vec![(1, "a".to_owned()), (2, "b".to_owned())]);
        let text = crate::cmd("X").arg(&value).words().nth(1).unwrap().to_vec();
        assert_eq!(Json::from_reply(Reply::Bulk(text.into())), Ok(value));
        assert!(matches!(Json::<u8>::from_reply(Reply::Bulk("[]".into())), Err(Error::WrongReply { .. })));
    }

    #[test]
    fn values_that_json_cannot_represent_are_not_sent() {
        let odd = HashMap::from([(vec![1], 2)]);
        assert!(matches!(crate::cmd("X").arg(Json(odd)).check(), Err(Error::Unsendable(_))));
    }
}
