//! Generates the node lists for HAProxy, nginx and Prometheus, using `deploy/` as the templates.
//!
//! A `Roster` describes the cluster for a baker host, including each voter's address and ports.

use std::net::SocketAddr;

use crate::config::{Config, Times};
use crate::facts::{Roster, milliseconds};

/// The template for HAProxy. It starts with a title, and ends with its example servers.
pub const HAPROXY: &str = include_str!("../../../deploy/haproxy.cfg");
const NGINX: &str = include_str!("../../../deploy/nginx.conf");
/// The first node's address in the templates.
const EXAMPLE_NODE: &str = "10.0.0.1:6732";
/// The loopback address that represents the first node in the nginx template. Each node gets such
/// an alias, because nginx refuses to start if it can't resolve a host name in `upstream`.
const EXAMPLE_ALIAS: &str = "127.0.0.101";

/// Returns instructions for updating the node lists, assuming that all nodes use this node's ports.
/// `hosts` contains each node's name and host.
pub fn update_instructions(config: &Config, hosts: &[(String, &str)]) -> Vec<String> {
    new_lines(hosts, config.signer.listen, config.ops_listen)
}

/// Returns a complete HAProxy configuration that starts with `title` as a comment.
pub(super) fn haproxy_config(title: &str, roster: &Roster) -> String {
    let settings = haproxy_settings(HAPROXY, server_timeout_ms(roster.deadline_ms));
    let mut config = format!("# {title}\n{settings}");
    for node in &roster.nodes {
        config.push_str(&format!(
            "    server {} {} check port {}\n",
            node.name, node.signer, node.ops_port
        ));
    }
    config
}

/// HAProxy waits longer than the request deadline, so that the node's own reply gets through.
pub const fn server_timeout_ms(deadline_ms: u64) -> u64 {
    deadline_ms.saturating_add(500)
}

/// Returns everything between a template's title and its servers, with the given `timeout server`.
pub fn haproxy_settings(template: &str, timeout_ms: u64) -> String {
    let timeout = |ms: u64| format!("timeout server {ms}ms");
    let default_ms = server_timeout_ms(milliseconds(Times::default().deadline));

    template
        .replace(&timeout(default_ms), &timeout(timeout_ms))
        .split_inclusive('\n')
        .skip(1)
        .take_while(|line| !line.contains(EXAMPLE_NODE))
        .collect()
}

fn new_lines(hosts: &[(String, &str)], signer: SocketAddr, ops: SocketAddr) -> Vec<String> {
    let mut lines =
        vec!["Update the node list in your load balancer and in Prometheus.".to_owned()];

    for (heading, template, prefix) in [
        ("HAProxy, in `backend quorate`:", HAPROXY, "server"),
        ("or nginx, in `map`:", NGINX, EXAMPLE_ALIAS),
        ("and in `upstream quorate`:", NGINX, "server"),
        ("and in the second `server`:", NGINX, "listen"),
    ] {
        lines.push(heading.to_owned());

        // Repeat each of the template's lines for its first node, once per actual node.
        let examples = template
            .lines()
            .filter(|line| line.trim().starts_with(prefix))
            .filter(|line| line.contains(EXAMPLE_NODE) || line.contains(EXAMPLE_ALIAS));
        for example in examples {
            for (alias, (name, host)) in (101..).zip(hosts) {
                let line = example
                    .replace(" n1 ", &format!(" {name} "))
                    .replace(EXAMPLE_ALIAS, &format!("127.0.0.{alias}"))
                    .replace(EXAMPLE_NODE, &format!("{host}:{}", signer.port()))
                    .replace("port 7201", &format!("port {}", ops.port()));
                lines.push(line);
            }
        }
    }

    let targets: Vec<_> = hosts
        .iter()
        .map(|(_, host)| format!("\"{host}:{}\"", ops.port()))
        .collect();
    lines.push("Prometheus, in `scrape_configs`:".to_owned());
    lines.push(format!(
        "      static_configs: [{{ targets: [{}] }}]",
        targets.join(", ")
    ));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_lines_match_the_templates() {
        let port = |port| SocketAddr::from(([0, 0, 0, 0], port));
        let hosts = [("n1", "10.0.0.1"), ("n2", "10.0.0.2"), ("n3", "10.0.0.3")]
            .map(|(name, host)| (name.to_owned(), host));
        let lines = new_lines(&hosts, port(6732), port(7201));
        let examples = [HAPROXY, NGINX].concat();
        let examples: Vec<&str> = examples.lines().collect();
        let found = lines
            .iter()
            .filter(|line| examples.contains(&line.as_str()));
        let titles_and_prometheus = 7;
        assert_eq!(found.count() + titles_and_prometheus, lines.len());
        assert_eq!(lines.len(), 15 + titles_and_prometheus, "{lines:#?}");

        let moved = new_lines(&[("n4".to_owned(), "[fd00::4]")], port(1), port(2)).join("\n");
        for part in [" n4 [fd00::4]:1 check port 2", "[\"[fd00::4]:2\"]"] {
            assert!(moved.contains(part), "{part} is not in {moved}");
        }
    }
}
