//! Works out the settings that an Octez program really uses, from its arguments, environment and
//! configuration file.
//!
//! The precedence is that of `parse_config_args` in Octez's `client_config.ml` and
//! `main_signer.ml`. Nothing here touches the machine: the caller supplies the file. For each
//! setting, the first source that is present wins:
//!
//! | Setting | Sources |
//! |---|---|
//! | Configuration file | `--config-file`, or `config` in the wallet that the other sources name |
//! | Wallet | `base_dir` in the file, `--base-dir`, `TEZOS_CLIENT_DIR`, `~/.tezos-client` |
//! | `octez-node` | `--endpoint`, `endpoint` in the file, the deprecated address, port and TLS settings |
//! | Default remote signer | `--remote-signer`, the `TEZOS_SIGNER_*` variables, `remote_signer` in the file |

use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::arguments::Arguments;
use super::command_line::{Environment, Invocation, Kind};

/// Octez says `localhost`, which can also resolve to an IPv6 address that its node doesn't use.
const DEFAULT_NODE_HOST: &str = "127.0.0.1";
const DEFAULT_NODE_PORT: u16 = 8732;

/// The effective settings of octez-baker, octez-client or octez-signer.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Settings {
    /// Its base directory, as the program sees it.
    pub(crate) wallet: PathBuf,
    /// The URL of its octez-node.
    pub(crate) endpoint: String,
    pub(crate) remote_signer: Option<RemoteSigner>,
    /// The aliases and addresses on a baker's command line. Without any, it uses the whole wallet.
    pub(crate) named_keys: Vec<String>,
}

/// The *default remote signer*, which Octez asks about any key whose secret isn't in the wallet.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RemoteSigner {
    pub(crate) url: String,
    /// Names the option, variable or file that sets it.
    pub(crate) source: String,
}

#[derive(Default, Deserialize)]
struct ConfigFile {
    base_dir: Option<PathBuf>,
    endpoint: Option<String>,
    node_addr: Option<String>,
    node_port: Option<u16>,
    tls: Option<bool>,
    remote_signer: Option<String>,
}

/// A way to reach a signer over the network.
struct Transport {
    scheme: &'static str,
    host_variable: &'static str,
    port_variable: &'static str,
    default_port: &'static str,
}

const TCP: Transport = Transport {
    scheme: "tcp",
    host_variable: "TEZOS_SIGNER_TCP_HOST",
    port_variable: "TEZOS_SIGNER_TCP_PORT",
    default_port: "7732",
};
const HTTP: Transport = Transport {
    scheme: "http",
    host_variable: "TEZOS_SIGNER_HTTP_HOST",
    port_variable: "TEZOS_SIGNER_HTTP_PORT",
    default_port: "6732",
};
const HTTPS: Transport = Transport {
    scheme: "https",
    host_variable: "TEZOS_SIGNER_HTTPS_HOST",
    port_variable: "TEZOS_SIGNER_HTTPS_PORT",
    default_port: "443",
};

/// Returns a program's settings, or why they can't be determined. `read` returns the text of a
/// file, or `None` if it doesn't exist.
pub(super) fn resolve(
    kind: Kind,
    invocation: &Invocation,
    read: impl FnOnce(&Path) -> Result<Option<String>, String>,
) -> Result<Settings, String> {
    let arguments = Arguments::new(&invocation.argv);
    let environment = &invocation.environment;
    let absolute =
        |path: &Path| -> PathBuf { invocation.working_dir.join(path).components().collect() };

    let base_dir = absolute(&initial_base_dir(kind, &arguments, environment));
    let named_file = arguments.global_option(["--config-file", "-c"]);
    let file = named_file.map_or_else(|| base_dir.join("config"), |file| absolute(file.as_ref()));
    let config = match kind {
        Kind::Baker if named_file.is_some() => parse_named_config(&file, read(&file)?.as_deref())?,
        Kind::Baker => parse_config(&file, read(&file)?.as_deref())?,
        // octez-signer has no configuration file.
        Kind::OctezSigner => ConfigFile::default(),
        Kind::OtherSigner => return Err("it is not an Octez program".to_owned()),
    };

    Ok(Settings {
        // The file overrides even `--base-dir`, so a copied wallet still leads to its original.
        wallet: config.base_dir.as_deref().map_or(base_dir, absolute),
        endpoint: endpoint(&arguments, &config),
        remote_signer: remote_signer(&arguments, environment, &config, &file),
        named_keys: arguments.named_keys(),
    })
}

/// Returns where a signer listens, in the format of `--old-signer`.
pub(super) fn signer_address(invocation: &Invocation, wallet: Option<&Path>) -> Option<String> {
    let arguments = Arguments::new(&invocation.argv);
    let Some(protocol) = arguments.signer_protocol() else {
        // TezSign has this option, whereas Signatory has its address in a file that we don't read.
        let address = arguments.global_option(["--listen", "-listen"])?;
        let host = if address.starts_with(':') {
            "localhost"
        } else {
            ""
        };
        return Some(format!("http://{host}{address}"));
    };

    let (transport, scheme) = match protocol {
        "local" => {
            let path = match arguments.command_option(["--socket", "-s"]) {
                Some(path) => invocation.working_dir.join(path),
                None => wallet?.join("socket"),
            };
            return Some(format!("unix:{}", path.display()));
        }
        // `http` also covers a socket signer, because the probe tries both protocols on a port.
        "socket" => (TCP, "http"),
        "https" => (HTTPS, "https"),
        _ => (HTTP, "http"),
    };

    let environment = &invocation.environment;
    let host = arguments
        .command_option(["--address", "-a"])
        .or_else(|| transport.host(environment))
        .unwrap_or("localhost");
    let port = arguments
        .command_option(["--port", "-p"])
        .unwrap_or_else(|| transport.port(environment));
    Some(url(scheme, host, port))
}

/// Returns the endpoint of a program that doesn't set one.
pub(crate) fn default_endpoint() -> String {
    endpoint(&Arguments::new(&[]), &ConfigFile::default())
}

/// Returns the base directory that applies until the configuration file has been read.
fn initial_base_dir(kind: Kind, arguments: &Arguments<'_>, environment: &Environment) -> PathBuf {
    if let Some(dir) = arguments.global_option(["--base-dir", "-d"]) {
        return dir.into();
    }

    let home = Path::new(environment.get("HOME").map_or("/root", String::as_str));
    if kind != Kind::Baker {
        return home.join(".tezos-signer");
    }
    match environment.get("TEZOS_CLIENT_DIR") {
        Some(dir) => dir.into(),
        None => home.join(".tezos-client"),
    }
}

/// Octez wouldn't start without this file and its `base_dir`, so neither has a default.
fn parse_named_config(file: &Path, text: Option<&str>) -> Result<ConfigFile, String> {
    if text.is_none() {
        return Err(format!("{} does not exist", file.display()));
    }

    let config = parse_config(file, text)?;
    if config.base_dir.is_none() {
        return Err(format!("{} has no `base_dir`", file.display()));
    }
    Ok(config)
}

fn parse_config(file: &Path, text: Option<&str>) -> Result<ConfigFile, String> {
    let Some(text) = text else {
        return Ok(ConfigFile::default());
    };

    // The parser's own message could quote a secret, because any process can name any file.
    serde_json::from_str(text).map_err(|error| {
        format!(
            "{} is not a valid Octez configuration (line {})",
            file.display(),
            error.line()
        )
    })
}

fn endpoint(arguments: &Arguments<'_>, config: &ConfigFile) -> String {
    let given = arguments.global_option(["--endpoint", "-E"]);
    if let Some(endpoint) = given.or(config.endpoint.as_deref()) {
        return endpoint.to_owned();
    }

    // These three settings are deprecated, but still work.
    let has_tls = arguments.has_global_switch(["--tls", "-S"]) || config.tls == Some(true);
    let host = arguments
        .global_option(["--addr", "-A"])
        .or(config.node_addr.as_deref())
        .unwrap_or(DEFAULT_NODE_HOST);
    let configured_port = config.node_port.unwrap_or(DEFAULT_NODE_PORT).to_string();
    let port = arguments
        .global_option(["--port", "-P"])
        .unwrap_or(&configured_port);
    url(if has_tls { "https" } else { "http" }, host, port)
}

fn remote_signer(
    arguments: &Arguments<'_>,
    environment: &Environment,
    config: &ConfigFile,
    file: &Path,
) -> Option<RemoteSigner> {
    const UNIX_VARIABLE: &str = "TEZOS_SIGNER_UNIX_PATH";

    if let Some(url) = arguments.global_option(["--remote-signer", "-R"]) {
        return Some(RemoteSigner {
            url: url.to_owned(),
            source: "the option `--remote-signer` (`-R`)".to_owned(),
        });
    }

    // The order of the variables doesn't matter, because Octez doesn't start with several.
    let from_variable = |name, url| RemoteSigner {
        url,
        source: format!("the environment variable `{name}`"),
    };
    if let Some(path) = environment.get(UNIX_VARIABLE) {
        return Some(from_variable(UNIX_VARIABLE, format!("unix:{path}")));
    }
    for transport in [TCP, HTTP, HTTPS] {
        if let Some(host) = transport.host(environment) {
            let url = url(transport.scheme, host, transport.port(environment));
            return Some(from_variable(transport.host_variable, url));
        }
    }

    Some(RemoteSigner {
        url: config.remote_signer.clone()?,
        source: format!("`remote_signer` in {}", file.display()),
    })
}

impl Transport {
    fn host<'a>(&self, environment: &'a Environment) -> Option<&'a str> {
        environment.get(self.host_variable).map(String::as_str)
    }

    fn port<'a>(&self, environment: &'a Environment) -> &'a str {
        environment
            .get(self.port_variable)
            .map_or(self.default_port, String::as_str)
    }
}

fn url(scheme: &str, host: &str, port: &str) -> String {
    let is_bare_ipv6 = host.contains(':') && !host.starts_with('[');
    if is_bare_ipv6 {
        return format!("{scheme}://[{host}]:{port}");
    }
    format!("{scheme}://{host}:{port}")
}
