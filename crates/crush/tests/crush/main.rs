//! CRUSH against what `crushtool` 16.2.15 printed and wrote.

#![allow(clippy::unwrap_used, reason = "a test fails by a panic")]

mod edit;
mod encoding;
mod mapping;
mod support;
mod text;
mod trial;
mod weight_sets;
