//! Tests of the files in `deploy/`: systemd units, container manifests and load balancer settings.

mod containers;
mod late_start;
mod load_balancers;
mod systemd;
