//! The field `listen-url`: a direct connection for notifications, where `url` leads to a pooler.

use super::fields::{Fields, Parsed};
use super::url_in;
use crate::origin::Origin;
use crate::sql::{DatabaseLogin, ListenAddress};
use crate::url::{dialect_of, password_in};
use larder_capture::Dialect;

const FIELD: &str = "listen-url";

/// Gives a PostgreSQL origin the address of its listener, if that has its own. `loads` is the login of its `url`.
/// A password in the URL takes precedence.
pub(super) fn with_address(mut origin: Origin, fields: &mut Fields<'_>, loads: &DatabaseLogin) -> Parsed<Origin> {
    let advice = "use only one of listen-url, listen-url-env and listen-url-file";
    let Some(url) = url_in(fields, FIELD, advice)? else { return Ok(origin) };
    if origin.channel.is_none() {
        return Err(fields.invalid(FIELD, "listen-url has no effect without a channel; add listen, or remove it"));
    }
    if dialect_of(&url) != Some(Dialect::Postgres) {
        return Err(fields.invalid(FIELD, "listen-url must have the form postgres://USER@HOST/DATABASE"));
    }
    let own_password = password_in(&url).filter(|text| !text.is_empty());
    origin.secrets.extend(own_password.map(str::to_owned));
    let password = loads.password.clone().filter(|_| own_password.is_none());
    let address = ListenAddress::parse(&origin.name, &DatabaseLogin { url, password, ..loads.clone() });
    origin.listen_address = Some(address.map_err(|problem| fields.error(FIELD, problem))?);
    Ok(origin)
}

#[cfg(test)]
mod tests {
    use crate::config::parse;
    use std::path::Path;

    #[test]
    fn mistakes_are_named() {
        for (fields, advice) in [
            ("listen-url = 'postgres://shop@localhost/shop'", "has no effect without a channel"),
            ("listen = 'c'\nlisten-url = 'mysql://shop@localhost/shop'", "must have the form postgres://"),
            ("listen = 'c'\nlisten-url = 'postgres://shop:secret@localhost/shop'", "passwords do not belong"),
        ] {
            let text = format!("[origin.shop]\nurl = 'postgres://shop@localhost/shop'\n{fields}\n");
            let error = parse(Path::new("origins.toml"), &text).err().unwrap().to_string();
            assert!(error.contains("listen-url") && error.contains(advice), "{error}");
        }
    }
}
