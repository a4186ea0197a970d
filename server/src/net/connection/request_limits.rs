//! How large the requests of a connection may be.

use super::INPUT_MAX;
use crate::net::parser::{BULK_MAX_BEFORE_LOGIN, RequestLimits};
use larder_engine::Engine;
use larder_engine::session::Session;

#[inline]
pub(super) fn of(session: &Session, engine: &Engine, awaits_login: bool) -> RequestLimits {
    if awaits_login && session.is_exempt_from_login(engine) {
        // Lettuce subscribes to more channels at once than a request may have words before a login. The small input buffer of
        // such a connection limits them instead.
        return RequestLimits { bulk_len_max: BULK_MAX_BEFORE_LOGIN, logged_in: true };
    }
    let bulk_len_max = if session.kind.is_relayed() { INPUT_MAX as usize } else { engine.tuning.bulk_len_max() };
    RequestLimits { bulk_len_max, logged_in: !awaits_login }
}
