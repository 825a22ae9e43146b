//! Disaster recovery: continues with a new cluster after the old one is lost.
//!
//! `guided` serves `quorate recover`, and `manual` serves `quorate cluster recover`. Both end in
//! `restore`, which commits the enrollments that [`crate::recovery`] computes.

pub(crate) mod guided;
pub(crate) mod manual;
pub(crate) mod restore;
mod threshold;
