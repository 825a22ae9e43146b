//! The lines that name the nodes in a load balancer and in Prometheus. They must change when the nodes do.

use std::net::SocketAddr;

use crate::config::{Config, Times};
use crate::facts::{Roster, Server, milliseconds};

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

/// Returns a new configuration of HAProxy, with this first line.
pub fn haproxy(title: &str, roster: &Roster) -> String {
    let limit = |deadline_ms: u64| format!("timeout server {}ms", deadline_ms.saturating_add(500));
    let file = HAPROXY.replace(
        &limit(milliseconds(Times::default().deadline)),
        &limit(roster.deadline_ms),
    );
    with_servers(
        &format!("# {title}\n{}", file.split_once('\n').unwrap_or_default().1),
        &roster.nodes,
    )
}

/// Returns a configuration of HAProxy with these nodes instead of the earlier ones. All other lines stay.
fn with_servers(file: &str, servers: &[Server]) -> String {
    let line = |server: &Server| {
        format!(
            "    server {} {} check port {}\n",
            server.name, server.signer, server.ops_port
        )
    };
    with_server_lines(file, servers.iter().map(line).collect())
}

/// Replaces the `server` lines of our backend with this text.
pub fn with_server_lines(file: &str, servers: String) -> String {
    let (mut lines, mut is_ours, mut end) = (Vec::new(), false, None);
    for line in file.lines() {
        if line.starts_with(char::is_alphabetic) {
            is_ours = line.trim() == "backend quorate";
        }
        if !(is_ours && line.trim().starts_with("server ")) {
            lines.push(format!("{line}\n"));
        }
        if is_ours {
            end = Some(lines.len());
        }
    }
    lines.insert(end.unwrap_or(lines.len()), servers);
    lines.concat()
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
    let prometheus = format!(
        "      static_configs: [{{ targets: [{}] }}]",
        targets.join(", ")
    );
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
    fn only_the_servers_of_quorate_are_replaced() {
        let file = |line| {
            format!(
                "backend quorate\n    retries 9\n{line}backend mine\n    server a b:1 check port 2\n"
            )
        };
        let server = Server {
            name: "n4".parse().unwrap(),
            signer: "n4:1".parse().unwrap(),
            ops_port: 2,
            answers: true,
            fingerprint: None,
        };
        let new = with_servers(&file("    server n1 n1:1 check port 2\n"), &[server]);
        assert_eq!(new, file("    server n4 n4:1 check port 2\n"));
    }

    #[test]
    fn the_lines_are_like_those_of_the_examples() {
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
