//! Selects the requests that the statistics of keys and prefixes are made of.

use super::Call;
use larder_engine::cluster::SlotAccess;
use larder_engine::command_info::CommandInfo;
use larder_engine::row::{Flags, LockScope};
use larder_engine::session::Session;
use larder_store::event_sampler;
use larder_wire::slot;
use std::borrow::Cow;

impl Call<'_> {
    /// Samples the request if no other has to be skipped before. Only requests that may use keys count.
    #[inline]
    pub fn sample_if_due(
        &mut self,
        info: &CommandInfo,
        to_skip: usize,
        slot_access: Option<SlotAccess<'_>>,
        session: &Session,
    ) {
        if self.places.is_empty() && info.row.scope != LockScope::Transaction {
            return;
        }
        match to_skip {
            0 => self.sample(info, slot_access, session),
            _ => event_sampler::skip_requests(1),
        }
    }

    /// The keys of the request as the store knows them. That of a named query consists of its name and its arguments.
    pub fn accessed_keys(&self, info: &CommandInfo, db: usize) -> Vec<Cow<'_, [u8]>> {
        if !info.is_named_query() {
            return info.key_positions(self.words).into_iter().map(|at| Cow::Borrowed(self.words.get(at))).collect();
        }
        let words: Vec<&[u8]> = self.words.iter().collect();
        let (Some(loader), [_, name, args @ ..]) = (&self.engine.features.loader, &words[..]) else {
            return Vec::new();
        };
        let key = loader.key_of_query(db, name, args);
        key.into_iter().map(Cow::Owned).collect()
    }

    /// Adds the request to the measurement that `HOTKEYS START` has begun.
    #[cold]
    pub fn measure_keys(&self, info: &CommandInfo, db: usize, nanos: u64, reply_len: usize) {
        let keys = self.accessed_keys(info, db);
        let keys: Vec<&[u8]> = keys.iter().map(|key| &**key).collect();
        self.engine.hot_keys.measure(&keys, self.words, nanos, reply_len);
    }

    /// Counts the request for itself and for those that are not sampled.
    #[cold]
    fn sample(&mut self, info: &CommandInfo, slot_access: Option<SlotAccess<'_>>, session: &Session) {
        let weight = event_sampler::sample_request();
        if session.is_primary() {
            return;
        }
        self.context.sample_weight = weight;
        if info.row.flags.contains(Flags::INSPECTS_KEY) {
            return;
        }
        for key in self.accessed_keys(info, session.db) {
            if slot_access.is_none_or(|slot_access| slot_access.serves(slot::of(&key).number())) {
                let activity = &self.engine.store.activity;
                activity.count_requests(session.db, &key, weight.into(), self.context.now_ms);
            }
        }
    }
}
