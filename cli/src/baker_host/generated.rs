//! Renders `haproxy.cfg`, and recognizes one that any version has rendered.
//!
//! The operator's *additions* come from a separate file. We copy them to the end of `haproxy.cfg`,
//! so that HAProxy loads one file, which is validated and replaced as a whole.
//!
//! **Invariant:** a file counts as generated only if we can render it again byte for byte, apart from
//! its title. Replacing it therefore never loses an edit.

use std::net::SocketAddr;

use node::ops::load_balancers::{haproxy_settings, server_timeout_ms};
use tezos::Digest;

use super::frontend::DEFAULT_ADDRESS;
use super::haproxy_config::{HaproxyConfig, MARK};
use super::templates::{self, CURRENT, without_title};

/// These settings need root and a system user.
pub(super) const SWITCH_USER: &str = "    user haproxy\n    group haproxy\n";
/// HAProxy warns about this setting if the host has no `/etc/resolv.conf`.
pub(super) const SYSTEM_NAME_SERVERS: &str = "    parse-resolv-conf\n";

/// A digest follows, so that we notice an edit to the copy even if the original has changed too.
const ADDITIONS_HEADING: &str = "\n# The rest is a copy of your .local.cfg file. Its digest is ";

/// Everything in a generated configuration that doesn't come from the template.
pub(crate) struct GeneratedConfig {
    bind_lines: String,
    server_lines: String,
    server_timeout_ms: u64,
    has_nearby_standby: bool,
    /// The template's settings that don't suit this host.
    omitted: Vec<&'static str>,
    pub(super) additions: Additions,
}

/// Complete sections of an HAProxy configuration.
#[derive(Default)]
pub(super) struct Additions(String);

impl GeneratedConfig {
    /// Returns a configuration without servers.
    pub(super) fn new(listen: SocketAddr, deadline_ms: u64, omitted: Vec<&'static str>) -> Self {
        Self {
            bind_lines: bind_line(listen),
            server_lines: String::new(),
            server_timeout_ms: server_timeout_ms(deadline_ms),
            has_nearby_standby: true,
            omitted,
            additions: Additions::default(),
        }
    }

    /// Returns `None` if the operator has edited the file.
    pub(crate) fn recognize(config: &HaproxyConfig) -> Option<Self> {
        let text = config.text();
        let (ours, rest) = text.split_once(ADDITIONS_HEADING).unwrap_or((text, ""));
        let (_digest, additions) = rest.split_once('\n').unwrap_or_default();

        let generated = Self {
            bind_lines: config.plain_bind_lines(),
            server_lines: config.plain_server_lines(),
            server_timeout_ms: config.server_timeout_ms()?,
            has_nearby_standby: config.has_nearby_standby(),
            omitted: [SWITCH_USER, SYSTEM_NAME_SERVERS]
                .into_iter()
                .filter(|setting| !ours.contains(setting))
                .collect(),
            additions: Additions(additions.to_owned()),
        };
        templates::all()
            .any(|templates| generated.fill_in(templates.config) == without_title(text))
            .then_some(generated)
    }

    /// Returns the configuration with this version's settings.
    pub(crate) fn render(&self) -> HaproxyConfig {
        HaproxyConfig::new(format!(
            "# Written by {MARK}which updates these settings unless you edit them. Put additions \
             in a .local.cfg file.\n{}",
            self.fill_in(CURRENT.config)
        ))
    }

    /// Returns an address in the additions that overlaps one of ours. HAProxy accepts that, and
    /// divides the connections between the two.
    pub(super) fn shared_address(&self) -> Option<SocketAddr> {
        let [ours, added] = [&self.bind_lines, &self.additions.0]
            .map(|text| HaproxyConfig::new(text.clone()).all_binds());

        added.into_iter().find(|added| {
            ours.iter().any(|own| {
                let has_wildcard = own.ip().is_unspecified() || added.ip().is_unspecified();
                own == added || (own.port() == added.port() && has_wildcard)
            })
        })
    }

    fn fill_in(&self, template: &str) -> String {
        let template =
            HaproxyConfig::new(template.to_owned()).with_nearby_standby(self.has_nearby_standby);
        let mut text = haproxy_settings(template.text(), self.server_timeout_ms)
            .replace(&bind_line(DEFAULT_ADDRESS), &self.bind_lines);
        for setting in &self.omitted {
            text = text.replace(setting, "");
        }
        text.push_str(&self.server_lines);

        if !self.additions.is_empty() {
            let Additions(additions) = &self.additions;
            let digest = Digest::of(additions.as_bytes());
            text.push_str(&format!("{ADDITIONS_HEADING}{digest}.\n{additions}"));
        }
        text
    }
}

impl Additions {
    /// Returns `None` if a setting precedes the first section, because it would end up in ours.
    pub(super) fn parse(text: &str) -> Option<Self> {
        // Updating the servers normalizes every line ending, which must not change the digest.
        let lines = text.trim_start_matches('\u{feff}').trim_end().lines();
        let text: String = lines.map(|line| format!("{}\n", line.trim_end())).collect();

        HaproxyConfig::new(text.clone())
            .starts_with_section()
            .then_some(Self(text))
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Returns whether a configuration, edited or not, contains a copy of the additions.
pub(super) fn has_additions(config: &str) -> bool {
    config.contains(ADDITIONS_HEADING)
}

fn bind_line(address: SocketAddr) -> String {
    format!("    bind {address}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    const STATISTICS: &str = "listen stats\n    bind 127.0.0.1:8404\n    stats uri /\n";

    fn recognize(text: &str) -> Option<GeneratedConfig> {
        GeneratedConfig::recognize(&HaproxyConfig::new(text.to_owned()))
    }

    fn with_additions(additions: &str) -> HaproxyConfig {
        let mut generated = recognize(CURRENT.config).unwrap();
        generated.additions = Additions::parse(additions).unwrap();
        generated.render()
    }

    #[test]
    fn the_file_of_every_release_gets_the_current_settings_and_keeps_its_own_values() {
        let customize = |template: &str| {
            template
                .replace("127.0.0.1:6732\n", "[::1]:6733\n    bind 172.17.0.1:6733\n")
                .replace("server 2500ms", "server 4500ms")
                .replace(SWITCH_USER, "")
                .replace(
                    "10.0.0.1:6732 check port 7201",
                    "a:1 check port 2 init-addr 10.0.0.9",
                )
        };

        for templates in templates::all() {
            let updated = recognize(&customize(templates.config)).unwrap().render();
            assert_eq!(
                without_title(updated.text()),
                without_title(&customize(CURRENT.config))
            );
            assert!(HaproxyConfig::recognize(updated.text().to_owned()).is_some());
        }
    }

    #[test]
    fn an_edit_to_any_line_is_noticed() {
        let config = with_additions(STATISTICS);
        assert!(recognize(config.text()).is_some());

        for (line_end, _) in config.text().match_indices('\n').skip(1) {
            for edit in [" mine", " # mine", "\n    retries 9", "\n# Mine"] {
                let mut edited = config.text().to_owned();
                edited.insert_str(line_end, edit);
                assert!(recognize(&edited).is_none(), "{edited}");
            }
        }
    }

    #[test]
    fn following_the_cluster_is_not_an_edit() {
        let from_windows = format!("\u{feff}{}", STATISTICS.trim().replace('\n', "\r\n"));
        let config = with_additions(&from_windows);
        let mut servers = config.servers();
        servers.reverse();

        for changed in [
            config.with_order(&servers),
            config.with_nearby_standby(false),
            config.with_servers(&servers[1..]),
            config.with_initial_address("n1", &["10.0.0.9".parse().unwrap()]),
            config.with_listen("10.0.0.9:1".parse().unwrap()),
        ] {
            assert_ne!(changed.text(), config.text());
            assert_eq!(
                recognize(changed.text()).unwrap().render().text(),
                changed.text()
            );
            assert!(changed.text().ends_with(STATISTICS));
        }
    }

    #[test]
    fn additions_must_start_with_a_section() {
        assert!(Additions::parse("# Mine\n\nglobal\n    nbthread 1").is_some());
        assert!(Additions::parse("# Mine\n    retries 9\nglobal").is_none());
        assert!(Additions::parse(" \n").unwrap().is_empty());
    }
}
