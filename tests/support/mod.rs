//! What the tests share. There is no test in here.

pub(crate) mod ceremony;
pub(crate) mod checker;
pub(crate) mod machine;
pub(crate) mod manual;
pub(crate) mod new_node;
pub(crate) mod raw;
pub(crate) mod shimmed;
pub(crate) mod stopped_node;
pub(crate) mod world;
