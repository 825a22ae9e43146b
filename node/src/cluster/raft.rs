//! This node's openraft instance, with its configuration and its errors.

pub(super) mod config;
pub(super) mod error;
pub(super) mod node;
