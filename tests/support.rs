//! Fixtures and helpers shared by the end-to-end tests.

pub(crate) mod baker;
pub(crate) mod bakery;
pub(crate) mod builds;
pub(crate) mod ceremony;
pub(crate) mod certificate;
pub(crate) mod checker;
pub(crate) mod damage;
pub(crate) mod head_server;
pub(crate) mod load;
pub(crate) mod machine;
pub(crate) mod manual;
pub(crate) mod new_node;
pub(crate) mod ops_port;
pub(crate) mod piped;
pub(crate) mod playbook;
pub(crate) mod raw;
pub(crate) mod registration;
pub(crate) mod requests;
pub(crate) mod restart;
pub(crate) mod shimmed;
pub(crate) mod stopped_node;
pub(crate) mod terminal;
pub(crate) mod world;
