//! One thread's share of a defragmentation round; [`super::resident`] decides when a round begins.
//!
//! Each page of the allocator belongs to one thread, and only that thread can free it. So every thread that writes
//! values walks over all stripes, and moves those blocks that are in its own sparse pages. They fill the gaps of its
//! other pages, so a round needs no additional memory.

use super::store::Store;
use super::stripe::relocation::RelocationPass;
use super::walk::StoreWalk;
use larder_base::allocator;
use larder_types::relocation::Relocation;
use std::time::{Duration, Instant};

/// Defragments the heap of the thread that owns it, in short steps.
#[derive(Default)]
pub struct Defragmenter {
    /// The number of workers, if this thread is one of them. A round ends when all workers have finished it.
    workers: Option<usize>,
    /// The latest round that this thread has begun.
    round: u64,
    phase: DefragmentationPhase,
}

#[derive(Default)]
enum DefragmentationPhase {
    #[default]
    Idle,
    /// Takes over the pages of threads that have ended, such as the one that loaded the data.
    Adopting { steps_left: usize },
    /// Moves the blocks, stripe by stripe.
    Walking(StoreWalk<RelocationPass>),
}

impl Defragmenter {
    /// For one of `workers` threads that each round waits for. [`Defragmenter::default`] is for any other thread.
    pub fn of_worker(workers: usize) -> Defragmenter {
        Defragmenter { workers: Some(workers), ..Defragmenter::default() }
    }

    /// Works for about `time` at most. Returns whether more is left to do. The caller holds no stripe.
    pub fn run_for(&mut self, store: &Store, time: Duration) -> bool {
        if matches!(self.phase, DefragmentationPhase::Idle) {
            let round = store.memory_limit.resident.round();
            if round == self.round {
                return false;
            }
            self.round = round;
            self.phase = DefragmentationPhase::Adopting { steps_left: allocator::ADOPTION_STEPS };
        }
        let began = Instant::now();
        loop {
            self.phase = match std::mem::take(&mut self.phase) {
                DefragmentationPhase::Idle => return false,
                DefragmentationPhase::Adopting { steps_left } => adopt(steps_left),
                DefragmentationPhase::Walking(walk) if walk.is_over() => self.finish(store),
                DefragmentationPhase::Walking(mut walk) => {
                    let mut relocation = Relocation::new(allocator::is_in_sparse_page);
                    walk.advance(store, |stripe, pass| stripe.relocate_some(pass, &mut relocation));
                    DefragmentationPhase::Walking(walk)
                }
            };
            if began.elapsed() >= time {
                return true;
            }
        }
    }

    fn finish(&self, store: &Store) -> DefragmentationPhase {
        allocator::purge();
        if let Some(workers) = self.workers {
            store.memory_limit.finish_round(workers);
        }
        DefragmentationPhase::Idle
    }
}

fn adopt(steps_left: usize) -> DefragmentationPhase {
    if steps_left > 0 {
        allocator::adopt_pages();
        return DefragmentationPhase::Adopting { steps_left: steps_left - 1 };
    }
    // Until a purge, blocks that other threads have freed count as used, and their pages look dense.
    allocator::purge();
    DefragmentationPhase::Walking(StoreWalk::all())
}
