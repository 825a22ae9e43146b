//! Resolves host names, within the [`Resolver`]'s deadline.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::thread;

use node::resolver::Resolver;
use parking_lot::Mutex;
use reqwest::Url;

/// A host's addresses, each with port 0, or the reason why there are none.
type Lookup = Result<Vec<SocketAddr>, String>;

/// The result for each name so far. `None` until [`resolve_each_name_once`] is called.
static LOOKUPS: Mutex<Option<BTreeMap<String, Lookup>>> = Mutex::new(None);

/// Makes the rest of this process reuse the result of every lookup, including a failure.
///
/// A name server that is down takes seconds to fail, and a check asks about the same names many
/// times. A command that keeps running must not call this, because it would miss a new address.
pub(crate) fn resolve_each_name_once() {
    LOOKUPS.lock().get_or_insert_default();
}

pub(super) async fn look_up_host(host: &str) -> Lookup {
    let earlier = LOOKUPS
        .lock()
        .as_ref()
        .and_then(|lookups| lookups.get(host).cloned());
    if let Some(lookup) = earlier {
        return lookup;
    }

    let resolved = async { Resolver::shared(&format!("{host}:0"))?.resolve().await };
    let lookup = resolved.await.map_err(|error| error.to_string());
    if let Some(lookups) = &mut *LOOKUPS.lock() {
        lookups.insert(host.to_owned(), lookup.clone());
    }
    lookup
}

/// Resolves `HOST:PORT`. A failure yields no addresses.
pub(crate) async fn look_up(address: &str) -> Vec<SocketAddr> {
    let Some((host, port)) = address.rsplit_once(':') else {
        return Vec::new();
    };
    let Ok(port) = port.parse() else {
        return Vec::new();
    };

    let mut addresses = look_up_host(host).await.unwrap_or_default();
    for address in &mut addresses {
        address.set_port(port);
    }
    addresses
}

/// [Looks up](look_up) the host of a URL.
pub(crate) async fn look_up_url(url: &Url) -> Vec<SocketAddr> {
    let Some(host) = url.host_str() else {
        return Vec::new();
    };
    let port = url.port_or_known_default().unwrap_or_default();
    look_up(&format!("{host}:{port}")).await
}

/// Like [`look_up_url`], but blocks.
pub(crate) fn look_up_blocking(url: &Url) -> Vec<SocketAddr> {
    // The caller is usually inside a runtime, and a thread can't enter a second one.
    let lookup = || Some(super::runtime().ok()?.block_on(look_up_url(url)));
    thread::scope(|scope| scope.spawn(lookup).join().ok()?).unwrap_or_default()
}
