//! The files in `deploy/`.

mod containers;
mod late_start;
mod load_balancers;
mod systemd;
