//! What a policy does to a key, in sentences for people.

use super::{Duration, RulePolicy, SiteLocks, SiteMode, SiteWinner, duration_text, lease_wait, memory};

impl RulePolicy {
    /// Describes the policy in sentences.
    ///
    /// `has_guard` tells whether the guard exists.
    pub fn explain(&self, has_guard: bool) -> Vec<String> {
        let mut sentences = Vec::new();
        self.explain_loading(&mut sentences);
        self.explain_values(&mut sentences, has_guard);
        self.explain_load_limits(&mut sentences);
        self.explain_storage(&mut sentences);
        self.explain_sites(&mut sentences);
        self.explain_bounds(&mut sentences);
        sentences
    }

    /// Adds who loads the key, and what others get meanwhile.
    fn explain_loading(&self, sentences: &mut Vec<String>) {
        if self.lease {
            let others = match lease_wait(self) {
                Duration::ZERO => "others get nil, too, but are not expected to set it".to_owned(),
                wait if self.releases_gradually() => {
                    format!(
                        "others wait for up to {}, and some get nil earlier, at growing intervals",
                        duration_text::format(wait)
                    )
                }
                wait => format!("others wait for up to {}", duration_text::format(wait)),
            };
            let time = duration_text::format(self.lease_time);
            sentences.push(format!("If it is missing, one GET gets nil and has {time} to set it; {others}."));
        }
        if self.lease_mget {
            sentences.push("MGET gets leases and waits, as GET does.".to_owned());
        }
        if self.lease_blocking {
            sentences.push("Reads that arrive behind a waiting read on its connection wait too.".to_owned());
        }
        if let Some(soft) = self.soft_ttl {
            let until = if self.stale_time_max().is_zero() {
                ": then one GET gets nil, and others get the old value until its TTL ends"
            } else {
                ""
            };
            sentences.push(format!("It is fresh for at most {}{until}.", duration_text::format(soft)));
        }
        if self.stale_while_revalidate > Duration::ZERO {
            sentences.push(format!(
                "When it is stale, one GET gets nil, and others get the old value while that client loads, for up to {}.",
                duration_text::format(self.stale_while_revalidate)
            ));
        }
        if self.stale_if_error > Duration::ZERO {
            let time = duration_text::format(self.stale_if_error);
            sentences.push(format!("If loads fail, the old value is served for up to {time}."));
        }
        if !self.shorten_doubtful {
            sentences.push("A value stays even if the key was purged during its load.".to_owned());
        }
        if self.early_refresh > 0.0 {
            let beta = self.early_refresh;
            sentences
                .push(format!("Before it expires, one GET may get nil in order to reload it in time (beta {beta})."));
        }
    }

    /// Adds what happens to TTLs, and to keys that do not exist.
    fn explain_values(&self, sentences: &mut Vec<String>, has_guard: bool) {
        if self.ttl_jitter > 0 {
            sentences.push(format!("TTLs are shortened at random by up to {} %.", self.ttl_jitter));
        }
        if let (Some(value), Some(ttl)) = (&self.absent_value, self.negative_ttl) {
            sentences.push(format!(
                "The value {value} means that the key does not exist, and is kept for at most {}.",
                duration_text::format(ttl)
            ));
        }
        if let Some(guard) = self.guard.as_ref().filter(|_| !has_guard) {
            sentences.push(format!(
                "There is no guard '{guard}' for it on this node, or an incomplete one, so it counts as existing. \
                 CACHE.GUARD RESERVE creates guards, and CACHE.GUARD LOAD completes them."
            ));
        }
        if let Some(guard) = self.guard.as_ref().filter(|_| has_guard) {
            let answer = self.absent_value.as_ref().map_or("nil".into(), ToString::to_string);
            sentences.push(format!(
                "If the guard '{guard}' does not know it, a GET returns {answer} at once, and no client loads it. \
                 Keys that are set become known."
            ));
        }
    }

    /// Adds what holds back the loads of all keys of the rule.
    fn explain_load_limits(&self, sentences: &mut Vec<String>) {
        if let Some(most) = self.origin_concurrency {
            sentences.push(format!(
                "At most {most} keys of the rule load at the same time on this node; others have to wait."
            ));
        }
        if let Some(most) = self.circuit_breaker {
            let rest = duration_text::format(self.back_off);
            sentences.push(format!(
                "After {most} failed loads in a row of the rule's keys, clients get old values, and one GET loads \
                 every {rest}."
            ));
        }
    }

    /// Adds where and how the value is kept.
    fn explain_storage(&self, sentences: &mut Vec<String>) {
        if !self.warm {
            sentences.push("A starting node does not preload it from its list of the hottest keys.".to_owned());
        }
        if !self.compress {
            sentences.push("Its value is not compressed when memory is short.".to_owned());
        }
        match self.evict {
            Some(true) => sentences.push("It may be evicted, whatever its type and TTL.".to_owned()),
            Some(false) => {
                sentences.push("It is never evicted. A node that is full of such keys refuses writes.".to_owned());
            }
            None => {}
        }
        if self.hot_copies > Duration::ZERO {
            sentences.push(format!(
                "In a cluster, nodes without the slot may answer reads with data that is up to {} old.",
                duration_text::format(self.hot_copies)
            ));
        }
    }

    /// Adds what the other sites learn of the key.
    fn explain_sites(&self, sentences: &mut Vec<String>) {
        let mode = self.sites.map(|mode| match mode {
            SiteMode::Invalidate if self.only_deletions_cross => {
                "Deletions and invalidations remove it in the other sites; writes, expiry and eviction do not."
            }
            SiteMode::Invalidate => {
                "Writes, deletions and invalidations remove it in the other sites; fills, expiry and eviction do not."
            }
            SiteMode::Replicate => {
                "Its value, TTL and tags are copied to the other sites, and so is its deletion; the later write wins."
            }
        });
        let winner = self.site_winner.map(|winner| match winner {
            SiteWinner::Latest => "A later write in another site undoes its deletion, even with an unchanged value.",
            SiteWinner::Deletion => "Its deletion wins against concurrent changes in other sites, even later ones.",
        });
        let locks = self.site_locks.map(|locks| match locks {
            SiteLocks::Local => "If SET NX creates it, it stays in this site instead, and no other site can change it.",
            SiteLocks::Refuse => "Conditional writes such as SET NX get an error.",
        });
        sentences.extend([mode, winner, locks].into_iter().flatten().map(str::to_owned));
    }

    /// Adds the limits that apply to all keys of the rule together.
    fn explain_bounds(&self, sentences: &mut Vec<String>) {
        let room = [
            (self.entries_max > 0).then(|| format!("{} keys", self.entries_max)),
            (self.memory_max > 0).then(|| memory::rounded(self.memory_max)),
        ];
        let room: Vec<String> = room.into_iter().flatten().collect();
        if !room.is_empty() {
            let room = room.join(" and ");
            sentences.push(format!(
                "The keys of the rule are limited to {room} on this node; beyond that, its least valuable keys are \
                 evicted, and no others."
            ));
        }
        if self.rate_max > 0 {
            sentences.push(format!(
                "Commands may access {} keys of the rule per second on this node; others get an error.",
                self.rate_max
            ));
        }
        if self.connections_max > 0 {
            sentences.push(format!(
                "At most {} connections to this node may access keys of the rule; others get an error.",
                self.connections_max
            ));
        }
    }
}
