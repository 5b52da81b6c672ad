//! The monitor as a value: inputs in, outputs looked at.

#![allow(clippy::unwrap_used, reason = "a test fails by a panic")]

mod access;
mod balancer;
mod batches;
mod commands;
mod crashes;
mod devices;
mod failures;
mod fuzz;
mod harness;
mod health;
mod health_placement;
mod hosts;
mod keys;
mod logins;
mod mgr_modules;
mod osds;
mod placement;
mod pools;
mod restart;
mod sessions;
mod shapes;
