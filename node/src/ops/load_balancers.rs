//! The lines that name the nodes in a load balancer and in Prometheus. They must change when the nodes do.

use std::net::SocketAddr;

use crate::config::{Config, Times};

const HAPROXY: &str = include_str!("../../../deploy/haproxy.cfg");
const NGINX: &str = include_str!("../../../deploy/nginx.conf");
/// The first node in these files.
const EXAMPLE: &str = "10.0.0.1:6732";
/// An address of the load balancer itself that may stand for this node.
const EXAMPLE_STANDS_FOR: &str = "127.0.0.101";

/// Returns the new lines, with the ports of this node.
pub fn lines(config: &Config, hosts: &[(String, &str)]) -> Vec<String> {
    new_lines(hosts, config.signer.listen, config.ops_listen)
}

/// Returns the whole configuration of HAProxy. That for nodes with HTTPS would need their certificates.
pub(crate) fn haproxy(config: &Config, hosts: &[(String, &str)]) -> Option<String> {
    let is_server = |line: &&str| line.contains(" check port ");
    let lines = lines(config, hosts);
    let servers = lines.iter().map(String::as_str).filter(is_server);
    let limit = |times: &Times| format!("timeout server {}ms", times.deadline.as_millis().saturating_add(500));
    let file = HAPROXY.replace(&limit(&Times::default()), &limit(&config.times));
    let others = file.lines().skip(1).filter(|line| !is_server(line));
    let first = "# HAProxy in front of your Quorate nodes. Fetch this file again when they change.";
    let all: Vec<_> = [first].into_iter().chain(others).chain(servers).chain([""]).collect();
    (!hosts.is_empty() && config.signer.tls.is_none()).then(|| all.join("\n"))
}

fn new_lines(hosts: &[(String, &str)], signer: SocketAddr, ops: SocketAddr) -> Vec<String> {
    let (signer, ops) = (signer.port(), ops.port());
    let from = |file: &str, start: &str| -> Vec<String> {
        let first = file
            .lines()
            .filter(|line| line.trim().starts_with(start))
            .filter(|line| line.contains(EXAMPLE) || line.contains(EXAMPLE_STANDS_FOR));
        let of_nodes = first.flat_map(|line| {
            (101..).zip(hosts).map(move |(stands_for, (name, host))| {
                line.replace(" n1 ", &format!(" {name} "))
                    .replace(EXAMPLE_STANDS_FOR, &format!("127.0.0.{stands_for}"))
                    .replace(EXAMPLE, &format!("{host}:{signer}"))
                    .replace("port 7201", &format!("port {ops}"))
            })
        });
        of_nodes.collect()
    };
    let targets = hosts.iter().map(|(_, host)| format!("\"{host}:{ops}\""));
    let targets: Vec<String> = targets.collect();
    let prometheus = format!("      static_configs: [{{ targets: [{}] }}]", targets.join(", "));
    let title = |text: &str| vec![text.to_owned()];
    [
        title("now write the new nodes into your load balancer and Prometheus, instead of the old ones"),
        title("HAProxy, in `backend quorate`:"),
        from(HAPROXY, "server"),
        title("or nginx, in `map`:"),
        from(NGINX, EXAMPLE_STANDS_FOR),
        title("and in `upstream quorate`:"),
        from(NGINX, "server"),
        title("and in the second `server`:"),
        from(NGINX, "listen"),
        title("Prometheus, in `scrape_configs`:"),
        vec![prometheus],
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lines_are_like_those_of_the_examples() {
        let port = |port| SocketAddr::from(([0, 0, 0, 0], port));
        let hosts =
            [("n1", "10.0.0.1"), ("n2", "10.0.0.2"), ("n3", "10.0.0.3")].map(|(name, host)| (name.to_owned(), host));
        let lines = new_lines(&hosts, port(6732), port(7201));
        let examples = [HAPROXY, NGINX].concat();
        let examples: Vec<&str> = examples.lines().collect();
        let found = lines.iter().filter(|line| examples.contains(&line.as_str()));
        let titles_and_prometheus = 7;
        assert_eq!(found.count() + titles_and_prometheus, lines.len());
        assert_eq!(lines.len(), 15 + titles_and_prometheus, "{lines:#?}");

        let moved = new_lines(&[("n4".to_owned(), "[fd00::4]")], port(1), port(2)).join("\n");
        for part in [" n4 [fd00::4]:1 check port 2", "[\"[fd00::4]:2\"]"] {
            assert!(moved.contains(part), "{part} is not in {moved}");
        }
    }
}
