//! Reads and edits the text of an HAProxy configuration, preserving the operator's changes.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::record::Node;
use crate::local::http::NODE_HEADER;

/// Every version recognizes its own file by this text, so the title must contain it.
pub(super) const MARK: &str = "`quorate connect`, ";

const OUR_FRONTEND: [&str; 2] = ["frontend", "baker"];
const OUR_BACKEND: [&str; 2] = ["backend", "quorate"];

/// The two forms of the line that switches the fast failover on or off.
const NEARBY_STANDBY: &str = "    acl has_nearby_standby nbsrv gt 1\n";
const NO_NEARBY_STANDBY: &str = "    acl has_nearby_standby always_false\n";

/// The keywords that start a section. HAProxy ignores indentation.
const SECTION_KEYWORDS: &[&str] = &[
    "acme",
    "backend",
    "cache",
    "crt-store",
    "defaults",
    "fcgi-app",
    "frontend",
    "global",
    "http-errors",
    "listen",
    "log-forward",
    "log-profile",
    "mailers",
    "peers",
    "program",
    "resolvers",
    "ring",
    "traces",
    "userlist",
];

#[derive(Clone, Eq, PartialEq)]
pub(crate) struct HaproxyConfig(String);

impl HaproxyConfig {
    pub(super) const fn new(text: String) -> Self {
        Self(text)
    }

    /// Returns `None` for a file that `quorate connect` didn't write.
    pub(super) fn recognize(text: String) -> Option<Self> {
        (text.contains(NODE_HEADER) && text.contains(MARK)).then_some(Self(text))
    }

    pub(super) fn text(&self) -> &str {
        &self.0
    }

    /// Returns whether the two files differ at most in their comments and spacing.
    pub(crate) fn has_same_settings(&self, other: &Self) -> bool {
        let [own, others] = [self, other].map(|config| {
            let lines = config.settings().into_iter().map(|setting| setting.words);
            lines.filter(|words| !words.is_empty())
        });
        own.eq(others)
    }

    /// Returns whether the two files differ at most in their nodes, and in how far away those are.
    pub(crate) fn differs_only_in_servers(&self, other: &Self) -> bool {
        let [own, others] =
            [self, other].map(|config| config.with_servers(&[]).with_nearby_standby(true));
        own.has_same_settings(&others)
    }

    /// Returns `false` only if the file says so.
    pub(crate) fn has_nearby_standby(&self) -> bool {
        !self.0.contains(NO_NEARBY_STANDBY)
    }

    /// Changes nothing if the operator has removed or rewritten that setting.
    pub(crate) fn with_nearby_standby(&self, is_nearby: bool) -> Self {
        let (old, new) = if is_nearby {
            (NO_NEARBY_STANDBY, NEARBY_STANDBY)
        } else {
            (NEARBY_STANDBY, NO_NEARBY_STANDBY)
        };
        Self(self.0.replacen(old, new, 1))
    }

    pub(super) fn starts_with_section(&self) -> bool {
        self.settings()
            .iter()
            .find_map(|setting| setting.words.first())
            .is_none_or(|keyword| SECTION_KEYWORDS.contains(keyword))
    }

    /// Returns the first `timeout server` that is in milliseconds.
    pub(super) fn server_timeout_ms(&self) -> Option<u64> {
        self.settings()
            .iter()
            .find_map(|setting| match *setting.words {
                ["timeout", "server", time] => time.strip_suffix("ms")?.parse().ok(),
                _ => None,
            })
    }

    /// Returns the `bind` lines of our frontend that consist of just a TCP address.
    pub(super) fn plain_bind_lines(&self) -> String {
        self.select_lines(
            OUR_FRONTEND,
            |words| matches!(*words, ["bind", address] if parse_bind(address).is_some()),
        )
    }

    /// Returns the `server` lines of our backend that have only our own options.
    pub(super) fn plain_server_lines(&self) -> String {
        self.select_lines(OUR_BACKEND, |mut words| {
            remove_initial_address(&mut words);
            matches!(
                *words,
                ["server", _name, _signer, "check", "port", _ops_port]
            )
        })
    }

    fn select_lines(&self, section: [&str; 2], is_wanted: fn(Vec<&str>) -> bool) -> String {
        let mut selected = String::new();
        for (line, setting) in self.0.split_inclusive('\n').zip(self.settings()) {
            if setting.section == section && setting.comment.is_none() && is_wanted(setting.words) {
                selected.push_str(line);
            }
        }
        selected
    }

    /// Returns the addresses of the frontends that lead to the cluster.
    pub(super) fn binds(&self) -> Vec<SocketAddr> {
        self.bind_lines()
            .into_iter()
            .flat_map(|bind| bind.addresses.split(','))
            .filter_map(parse_bind)
            .collect()
    }

    /// Returns every TCP address that HAProxy will listen on, including the operator's additions.
    pub(super) fn all_binds(&self) -> Vec<SocketAddr> {
        let mut binds = Vec::new();
        for setting in self.settings() {
            if let ["bind", addresses, ..] = *setting.words {
                binds.extend(addresses.split(',').filter_map(parse_bind));
            }
        }
        binds
    }

    /// Replaces the first address in [`Self::binds`].
    pub(super) fn with_listen(&self, listen: SocketAddr) -> Self {
        let mut lines = Vec::from_iter(self.0.lines().map(|line| format!("{line}\n")));
        if let Some(bind) = self.bind_lines().first()
            && let Some(line) = lines.get_mut(bind.index)
        {
            let first_address = bind.addresses.split(',').next().unwrap_or_default();
            *line = line.replacen(first_address, &listen.to_string(), 1);
        }
        Self(lines.concat())
    }

    /// Returns the nodes in the order in which HAProxy prefers them.
    pub(crate) fn servers(&self) -> Vec<Node> {
        self.settings()
            .iter()
            .filter_map(|setting| ServerLine::parse(setting)?.to_node())
            .collect()
    }

    pub(crate) fn with_servers(&self, nodes: &[Node]) -> Self {
        if self.servers() == nodes {
            return self.clone();
        }

        let mut lines = Vec::new();
        let mut backend_end = None;
        for (line, setting) in self.0.lines().zip(self.settings()) {
            let is_ours = setting.section == OUR_BACKEND;
            if !(is_ours && setting.words.first() == Some(&"server")) {
                lines.push(format!("{line}\n"));
            }
            if is_ours && !setting.words.is_empty() {
                backend_end = Some(lines.len());
            }
        }

        let servers = nodes.iter().map(|node| self.server_line(node)).collect();
        lines.insert(backend_end.unwrap_or(lines.len()), servers);
        Self(lines.concat())
    }

    /// Rearranges the lines of [`Self::servers`], and leaves everything else in place.
    pub(crate) fn with_order(&self, order: &[Node]) -> Self {
        let mut lines = Vec::from_iter(self.0.lines());
        let mut servers = Vec::new();
        let mut places = Vec::new();
        for (line, setting) in lines.iter_mut().zip(self.settings()) {
            if let Some(node) = ServerLine::parse(&setting).and_then(|server| server.to_node()) {
                servers.push((order.iter().position(|other| *other == node), *line));
                places.push(line);
            }
        }

        servers.sort_unstable();
        for (place, (_rank, line)) in places.into_iter().zip(servers) {
            *place = line;
        }
        Self(format!("{}\n", lines.join("\n")))
    }

    /// Sets the address that HAProxy uses for a named server until DNS responds. The current one
    /// stays while it is among `resolved`, or if the name didn't resolve.
    pub(super) fn with_initial_address(&self, server: &str, resolved: &[IpAddr]) -> Self {
        let Some(address) = resolved.first().map(ToString::to_string) else {
            return self.clone();
        };

        let mut text = String::new();
        for (
            line,
            Setting {
                section,
                mut words,
                comment,
            },
        ) in self.0.lines().zip(self.settings())
        {
            let is_server = section == OUR_BACKEND && words.starts_with(&["server", server]);
            let is_current =
                remove_initial_address(&mut words).is_some_and(|old| resolved.contains(&old));
            // Any other form of `init-addr` is the operator's.
            if !is_server || is_current || words.contains(&"init-addr") {
                text.push_str(&format!("{line}\n"));
                continue;
            }

            words.extend(["init-addr", &address]);
            words.extend(comment);
            text.push_str(&format!("    {}\n", words.join(" ")));
        }
        Self(text)
    }

    /// Returns a node's line, keeping any options that the operator has added to it.
    fn server_line(&self, node: &Node) -> String {
        let port = node.ops_port.to_string();
        let mut options = vec!["check", "port", &port];
        for old in self.settings().iter().filter_map(ServerLine::parse) {
            if *old.name != *node.name {
                continue;
            }
            options = old.options_before_port;
            options.extend(["port", port.as_str()]);
            options.extend(old.options_after_port);
            if *old.signer != *node.signer {
                remove_initial_address(&mut options);
            }
            options.extend(old.comment);
        }

        format!(
            "    server {} {} {}\n",
            node.name,
            node.signer,
            options.join(" ")
        )
    }

    /// Returns each `bind` that leads to the cluster.
    fn bind_lines(&self) -> Vec<BindLine<'_>> {
        let settings = self.settings();
        let routes = settings.iter().filter(|line| {
            matches!(
                *line.words,
                ["default_backend" | "use_backend", "quorate", ..]
            )
        });
        let frontends = Vec::from_iter(routes.map(|route| route.section));

        let mut lines = Vec::new();
        for (index, setting) in settings.iter().enumerate() {
            if let ["bind", addresses, ..] = *setting.words
                && frontends.contains(&setting.section)
            {
                lines.push(BindLine { index, addresses });
            }
        }
        lines
    }

    /// Returns one entry for each line of the file.
    fn settings(&self) -> Vec<Setting<'_>> {
        let mut section = ["", ""];
        let mut settings = Vec::new();
        for line in self.0.lines() {
            // Quotes could hide a `#`, but not in the parts of a line that we interpret.
            let (code, comment) = line.split_at(line.find('#').unwrap_or(line.len()));
            let words = Vec::from_iter(code.split_whitespace());
            if let [keyword, rest @ ..] = words.as_slice()
                && SECTION_KEYWORDS.contains(keyword)
            {
                section = [*keyword, rest.first().copied().unwrap_or_default()];
            }

            let comment = Some(comment).filter(|comment| !comment.is_empty());
            settings.push(Setting {
                section,
                words,
                comment,
            });
        }
        settings
    }
}

struct Setting<'a> {
    /// The keyword and name of the section that contains the line.
    section: [&'a str; 2],
    words: Vec<&'a str>,
    comment: Option<&'a str>,
}

struct BindLine<'a> {
    /// The line's position in the file.
    index: usize,
    /// Separated by commas.
    addresses: &'a str,
}

/// A line of the form `server NAME SIGNER [OPTIONS] port OPS_PORT [OPTIONS]` in our backend.
struct ServerLine<'a> {
    name: &'a str,
    signer: &'a str,
    options_before_port: Vec<&'a str>,
    ops_port: &'a str,
    options_after_port: Vec<&'a str>,
    comment: Option<&'a str>,
}

impl<'a> ServerLine<'a> {
    fn parse(setting: &Setting<'a>) -> Option<Self> {
        if setting.section != OUR_BACKEND {
            return None;
        }
        let ["server", name, signer, options @ ..] = setting.words.as_slice() else {
            return None;
        };

        let port_index = options.iter().position(|word| *word == "port")?;
        let (before, ["port", ops_port, after @ ..]) = options.split_at(port_index) else {
            return None;
        };
        Some(Self {
            name,
            signer,
            options_before_port: before.to_vec(),
            ops_port,
            options_after_port: after.to_vec(),
            comment: setting.comment,
        })
    }

    fn to_node(&self) -> Option<Node> {
        Some(Node {
            name: self.name.parse().ok()?,
            signer: self.signer.parse().ok()?,
            ops_port: self.ops_port.parse().ok()?,
            fingerprint: None,
        })
    }
}

/// Removes `init-addr IP` from a server's options, and returns that address.
fn remove_initial_address(words: &mut Vec<&str>) -> Option<IpAddr> {
    let option = words.iter().position(|word| *word == "init-addr")?;
    let value = option.checked_add(1)?;
    let address = words.get(value)?.parse().ok()?;
    words.drain(option..=value);
    Some(address)
}

fn parse_bind(text: &str) -> Option<SocketAddr> {
    let (host, port) = text
        .trim_start_matches("ipv4@")
        .trim_start_matches("ipv6@")
        .rsplit_once(':')?;
    let ip = match host {
        "" | "*" => Ipv4Addr::UNSPECIFIED.into(),
        "localhost" => Ipv4Addr::LOCALHOST.into(),
        _ => host.trim_matches(['[', ']']).parse().ok()?,
    };
    Some(SocketAddr::new(ip, port.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edited(bind: &str) -> HaproxyConfig {
        HaproxyConfig(format!(
            "frontend stats\n    bind 127.0.0.1:8404\n\
             frontend baker\n    bind {bind}\n    default_backend quorate\n\
             backend quorate\n    server n1 10.0.0.1:6732 backup check port 7201\n\
             backend mine\n    server a b:1 check port 2\n"
        ))
    }

    #[test]
    fn only_our_frontend_provides_the_listen_address() {
        for (bind, expected) in [
            ("*:6740", &["0.0.0.0:6740"][..]),
            (":::6740 v4v6", &["[::]:6740"]),
            ("localhost:1,172.17.0.1:2", &["127.0.0.1:1", "172.17.0.1:2"]),
            ("/run/baker.sock", &[]),
        ] {
            assert_eq!(
                Vec::from_iter(edited(bind).binds().iter().map(ToString::to_string)),
                expected
            );
        }
        assert_eq!(
            edited("*:1").with_listen("10.0.0.9:2".parse().unwrap()).0,
            edited("10.0.0.9:2").0
        );
    }

    #[test]
    fn comments_and_indentation_do_not_hide_our_servers() {
        let one = "    server n1 10.0.0.1:1 check port 2 # on port 3\n";
        let two = "    server n2 10.0.0.2:1 check port 2\n";

        for header in [
            "backend quorate  # signers",
            " backend\tquorate#",
            "backend quorate from base",
        ] {
            let file = |first, second| {
                format!(
                    "{header}\nretries 9\n{first}{second}\n# Mine\n  userlist admins\n\
                     backend mine\n    server a b:1 check port 2\n"
                )
            };
            let config = HaproxyConfig(file(one, two));
            let mut servers = config.servers();
            servers.reverse();
            assert_eq!(config.with_servers(&servers).0, file(two, one));
        }
    }

    #[test]
    fn a_moved_node_keeps_its_options() {
        let config = edited("*:1");
        let mut servers = config.servers();
        servers[0].signer = "10.0.0.9:6732".parse().unwrap();
        servers[0].ops_port = 9;
        assert!(
            config
                .with_servers(&servers)
                .0
                .contains("server n1 10.0.0.9:6732 backup check port 9\n")
        );
    }

    #[test]
    fn edited_server_lines_survive_while_the_nodes_are_unchanged() {
        let config = edited("*:1");
        assert_eq!(config.servers().len(), 1);
        assert_eq!(config.with_servers(&config.servers()).0, config.0);
    }

    #[test]
    fn a_named_server_starts_with_its_last_known_address() {
        let config = |options: &str| {
            HaproxyConfig(format!(
                "backend quorate\n    server n1 one:6732 check port 7201{options}\n"
            ))
        };
        let resolved = ["10.0.0.1", "10.0.0.2"].map(|ip| ip.parse().unwrap());

        for (before, after) in [
            ("", " init-addr 10.0.0.1"),
            (" # Paris", " init-addr 10.0.0.1 # Paris"),
            (" init-addr 10.0.0.9", " init-addr 10.0.0.1"),
            (" init-addr 10.0.0.2", " init-addr 10.0.0.2"),
            (" init-addr libc,none", " init-addr libc,none"),
        ] {
            let before = config(before);
            assert_eq!(
                before.with_initial_address("n1", &resolved).0,
                config(after).0
            );
            assert_eq!(before.with_initial_address("n1", &[]).0, before.0);
        }

        let old = config(" init-addr 10.0.0.1");
        let mut moved = old.servers();
        moved[0].signer = "two:6732".parse().unwrap();
        assert!(!old.with_servers(&moved).0.contains("init-addr"));
    }
}
