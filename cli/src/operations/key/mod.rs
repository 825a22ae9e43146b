//! Stores secret keys on this node, and sets what the cluster may sign with them.

pub(crate) mod apply;
pub(crate) mod change;
pub(crate) mod check;
pub(crate) mod chosen_password;
pub(crate) mod copy;
pub(crate) mod delete;
pub(crate) mod enroll;
pub(crate) mod enrolled;
pub(crate) mod full_key;
pub(crate) mod keystore;
pub(crate) mod passwords;
pub(crate) mod seal;
pub(crate) mod secret;
pub(crate) mod secret_input;
pub(crate) mod secret_text;
pub(crate) mod share_import;
pub(crate) mod shares;
pub(crate) mod silence;
pub(crate) mod split;
pub(crate) mod token;
pub(crate) mod watermark_sources;
