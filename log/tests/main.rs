//! The log as a whole, on disks in memory. One binary for all of it: each costs half a minute to
//! compile, most of it for what they have in common.
#![allow(clippy::unwrap_used, reason = "a test fails where it unwraps")]

mod common;

mod ahead;
mod closing;
mod commons;
mod corruption;
mod crash;
mod crash_images;
mod crash_table;
mod cuts;
mod descriptors;
mod follower;
mod forgery;
mod growth;
mod inspect;
mod last_block;
mod next_write;
mod quarantine;
mod queue;
mod reads;
mod recycling;
mod removal;
mod repair;
mod sealing;
mod searches;
mod shards;
mod shortages;
mod start;
mod store;
mod torn_tail;
mod unreadable;
