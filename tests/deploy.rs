//! Tests of the files in `deploy/`: systemd units, container manifests, load balancer settings and
//! the check for build prerequisites.

mod containers;
mod late_start;
mod load_balancers;
mod prerequisites;
mod systemd;
