//! Clusters, replication chains and sites whose nodes are killed, stopped and cut off.
//!
//! `cargo test --workspace --test faults` runs a test for each kind of fault, and those of single features. `tests/long`
//! adds the ignored ones: variations, random mixes of faults, and limits on durations.
//!
//! | Fault | Module | Start of the test's name |
//! |---|---|---|
//! | a primary is killed | `cluster::kills` | `a_killed_primary`, `no_write_acknowledged_at_quorum` |
//! | a primary is paused or suspended | `cluster::kills` | `a_paused_primary`, `a_primary_whose_machine` |
//! | a replica is paused | `cluster::quorum` | `a_quorum_write_waits` |
//! | a lease lapses | `cluster::quorum` | `a_primary_serves_nothing` |
//! | all nodes are killed | `cluster::append_only` | `with_always` |
//! | all nodes are paused | `cluster::availability` | `a_pause_of_all_nodes` |
//! | most voters are lost | `cluster::availability` | `an_untouched_shard` |
//! | a whole shard is lost | `cluster::abandonment` | `the_keys_of_a_dead_node` |
//! | a partition | `cluster::faults` | `a_primary_that_is_cut_off_is` |
//! | packet loss, jumps of clocks | `cluster::faults` | `quorum_writes_survive` |
//! | slow links | `cluster::availability` | `round_trips_of_300_ms` |
//! | slow disks | `cluster::availability` | `a_replica_that_restarts_while_syncs` |
//! | a full disk | `cluster::disks` | `writes_go_on_while_a_disk` |
//! | a lost folder | `cluster::emptied` | `a_node_that_returns` |
//! | a damaged log | `cluster::operator_errors` | `a_damaged_log` |
//! | a new address | `cluster::restarts` | `a_node_keeps_its_id` |
//! | an interrupted slot move | `cluster::steps` | `a_migration_whose_source_dies` |
//! | a standalone primary is killed | `replication::durability` | `no_acknowledged_write` |
//! | its replicas are paused | `replication::durability` | `a_quorum_write_needs` |
//! | a replica is killed | `replication::pauses_and_kills` | `a_replica_killed` |
//! | a replication link is cut or stalls | `replication::cuts` | `repeated_cuts`, `a_stalled_link` |
//! | sites are partitioned | `sites::replication` | `a_tombstone_rejects` |
//! | a site crashes | `sites::files` | `append_only_files_keep` |
//! | a site is paused or has a wrong clock | `sites::links` | `a_silent_site`, `a_wrong_clock` |
//! | the source of an import fails over, or its importer is killed | `import::clusters` | `three_shards_move` |
//! | a side of an import is unreachable | `import::outages` | `changes_during_an_outage` |

mod cluster;
mod import;
mod replication;
mod sites;
