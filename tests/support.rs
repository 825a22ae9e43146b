//! Fixtures and helpers shared by the end-to-end tests.

pub(crate) mod ceremony;
pub(crate) mod checker;
pub(crate) mod machine;
pub(crate) mod manual;
pub(crate) mod new_node;
pub(crate) mod raw;
pub(crate) mod requests;
pub(crate) mod shimmed;
pub(crate) mod stopped_node;
pub(crate) mod world;
